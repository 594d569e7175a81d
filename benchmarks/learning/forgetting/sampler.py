"""Answers the folder's requests with one vLLM engine, each with its own adapter, until the process is ended.

haloforge's own engine serves one policy at a time. This one has the same arguments, but many adapters in a batch.
"""

from __future__ import annotations

import logging
import os
import tempfile
import time
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from benchmarks.learning.forgetting.folder import POLL_S, Folder, write_json
from benchmarks.learning.forgetting.requests import Request, read_requests
from haloforge.benchmark.forms import build_question
from haloforge.core.records import Form
from haloforge.engine.launch import build_engine_arguments, set_environment
from haloforge.engine.settings import EngineSettings
from haloforge.model.rendering import decode_answer, find_stop_token_ids, load_tokenizer, render_task
from haloforge.trainer.targets import find_linear_layers

log = logging.getLogger(__name__)

MAX_SEQUENCES = 1024
WAVE_SEQUENCES = 256
"""Prompts enter in waves of at least this many, because only a step without new prompts runs as a CUDA graph."""
ADAPTER_SLOTS = 12
KV_CACHE_BYTES = 12 * 10**9
"""With a given size, vLLM does not measure the free memory, which the other processes change meanwhile."""


class Prompt(NamedTuple):
    task_id: str
    token_ids: list[int]
    form: Form


@dataclass
class Job:
    """A request that the sampler has taken up."""

    request: Request
    prompts: list[Prompt]
    started: int = 0
    answers: dict[int, Any] = field(default_factory=dict)
    """vLLM's completions, by the index of their prompt."""


def serve(folder: Folder, model: str, is_eager: bool) -> None:
    settings = EngineSettings(
        model,
        max_num_seqs=MAX_SEQUENCES,
        lora_modules=find_linear_layers(model, trust_remote_code=False).names,
        # Beside a given cache size, this is only the share that must be free at the start.
        gpu_memory_utilization=0.1,
        kv_cache_memory_bytes=KV_CACHE_BYTES,
        max_num_batched_tokens=16384,
        enforce_eager=is_eager or None,
    )
    with tempfile.TemporaryDirectory() as scratch, set_environment(scratch, settings):
        sampler = Sampler(folder, model, start_engine(settings))
        log.info("the engine is ready")
        while True:
            sampler.step()


def start_engine(settings: EngineSettings) -> Any:
    # A process of its own would import vLLM a second time.
    os.environ["VLLM_ENABLE_V1_MULTIPROCESSING"] = "0"
    from vllm import LLM, ModelRegistry
    from vllm.model_executor.models.granitemoehybrid import GraniteMoeHybridForCausalLM

    # So would the process in which vLLM inspects a model's class that is not imported yet.
    ModelRegistry.register_model("GraniteMoeHybridForCausalLM", GraniteMoeHybridForCausalLM)

    arguments, is_cpu = build_engine_arguments(settings)
    arguments["max_loras"] = ADAPTER_SLOTS
    arguments["max_cpu_loras"] = 4 * ADAPTER_SLOTS
    if is_cpu:
        arguments["kv_cache_memory_bytes"] = KV_CACHE_BYTES // 20
    elif not settings.enforce_eager:
        # torch.compile would take longer than it saves in a few minutes. These graphs do without it.
        arguments["compilation_config"] = {
            "mode": 0,
            "cudagraph_mode": "FULL_DECODE_ONLY",
            "cudagraph_capture_sizes": [64, 256, 512, 768, 896, MAX_SEQUENCES],
        }

    engine = LLM(**arguments).llm_engine
    if is_cpu:  # vLLM's own CPU kernels would apply an adapter to the base's requests too
        engine.collective_rpc("haloforge_use_dense_lora")
    return engine


class Sampler:
    def __init__(self, folder: Folder, model: str, engine: Any) -> None:
        self._folder = folder
        self._engine = engine
        self._tokenizer = load_tokenizer(model)
        self._stop_ids = find_stop_token_ids(self._tokenizer, model)
        self._prompts: dict[str, list[Prompt]] = {}
        self._adapter_ids: dict[str, int] = {}
        self._jobs: dict[str, Job] = {}
        self._running = 0
        self._next_look = 0.0

    def step(self) -> None:
        has_room = self._running <= MAX_SEQUENCES - WAVE_SEQUENCES
        if has_room and time.monotonic() >= self._next_look:
            self._start_wave()
            self._next_look = time.monotonic() + POLL_S
        if not self._running:
            time.sleep(POLL_S)
            return

        for output in self._engine.step():
            if output.finished:
                self._collect(output)

    def _start_wave(self) -> None:
        """Fill the batch. The rest waits outside the engine, where a more urgent request can overtake it."""
        for request in sorted(read_requests(self._folder), key=lambda request: request.priority):
            if self._running == MAX_SEQUENCES:
                return
            if request.name not in self._jobs:
                self._jobs[request.name] = Job(request, self._select_prompts(request))

            job = self._jobs[request.name]
            while job.started < len(job.prompts) and self._running < MAX_SEQUENCES:
                self._start_answer(job)

    def _select_prompts(self, request: Request) -> list[Prompt]:
        if request.tasks not in self._prompts:
            self._prompts[request.tasks] = self._render(request.tasks)
        prompts = self._prompts[request.tasks]
        count = request.count or len(prompts)
        return [prompts[(request.start + offset) % len(prompts)] for offset in range(count)]

    def _render(self, set_name: str) -> list[Prompt]:
        prompts = []
        for task in self._folder.read_tasks(set_name):
            question, form = build_question(set_name, task, chat=True)
            prompts.append(Prompt(task.id, render_task(self._tokenizer, question, None, form), form))
        return prompts

    def _start_answer(self, job: Job) -> None:
        from vllm.sampling_params import RequestOutputKind, SamplingParams

        request = job.request
        prompt = job.prompts[job.started]
        parameters = SamplingParams(
            temperature=request.temperature,
            max_tokens=request.max_tokens,
            stop=list(prompt.form.stop),
            stop_token_ids=self._stop_ids,
            detokenize=bool(prompt.form.stop),  # only stop strings need the text of each step
            output_kind=RequestOutputKind.FINAL_ONLY,
        )
        tokens = {"type": "token", "prompt_token_ids": prompt.token_ids}
        adapter = self._describe_adapter(request.adapter) if request.adapter else None
        self._engine.add_request(f"{request.name}/{job.started}", tokens, parameters, lora_request=adapter)
        job.started += 1
        self._running += 1

    def _describe_adapter(self, name: str) -> Any:
        from vllm.lora.request import LoRARequest

        number = self._adapter_ids.setdefault(name, len(self._adapter_ids) + 1)
        return LoRARequest(name, number, str(self._folder.adapters / name))

    def _collect(self, output: Any) -> None:
        name, _, index = output.request_id.rpartition("/")
        job = self._jobs[name]
        job.answers[int(index)] = output.outputs[0]
        self._running -= 1
        if len(job.answers) < len(job.prompts):
            return

        write_json(job.request.locate_answers(self._folder), self._format_answers(job))
        # The request stays until now, so that a sampler which replaces this one finds it.
        (self._folder.requests / f"{name}.json").unlink()
        del self._jobs[name]
        tokens = sum(len(answer.token_ids) for answer in job.answers.values())
        log.info("answered %s: %d prompts, %d tokens", name, len(job.prompts), tokens)

    def _format_answers(self, job: Job) -> Any:
        texts = {}
        rows = []
        for index, prompt in enumerate(job.prompts):
            answer = job.answers[index]
            token_ids = list(answer.token_ids)
            if job.request.is_judged:
                prefill = prompt.form.prefill
                texts[prompt.task_id] = prefill + decode_answer(self._tokenizer, token_ids, continues=bool(prefill))
            else:
                rows.append({"prompt": prompt.token_ids, "answer": token_ids, "ended": answer.finish_reason == "stop"})
        return texts if job.request.is_judged else rows
