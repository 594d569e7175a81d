"""Evaluates an exported model in its target runtime (vLLM, llama.cpp or onnxruntime), with the run's verifier."""

from __future__ import annotations

import asyncio
import importlib.util
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any

from haloforge.benchmark.job import judge_texts
from haloforge.core.cpus import count_cpus
from haloforge.core.errors import MissingTool, RunStopped
from haloforge.core.records import Sample, SampleRequest, Task, VerifiedSample
from haloforge.engine.settings import EngineSettings
from haloforge.evaluation.abstention import settle_abstentions
from haloforge.evaluation.verified import collect_outcomes
from haloforge.export import llama_cpp
from haloforge.export.full_model import read_dtype
from haloforge.export.source import ExportSource
from haloforge.jobs.preparation.lengths import check_lengths
from haloforge.judge.importers.guesses.messages import format_messages
from haloforge.judge.tasks.answers import RowAnswer
from haloforge.model.infill_cutting import cut_middle
from haloforge.model.rendering import (
    build_conversation,
    decode_answer,
    find_opened_thought,
    find_stop_strings,
    find_stop_token_ids,
    load_tokenizer,
    render_task,
)
from haloforge.model.trl_form import decode_as_trl
from haloforge.model.vision import count_max_images
from haloforge.run.folders.statistics import uses_trainers_form
from haloforge.stats.outcomes import Outcome

Answers = Mapping[str, str]
"""The text of each answer, by the task's id."""
PARALLEL_REQUESTS = 8


def judge_answers(source: ExportSource, answers: Answers) -> dict[str, Outcome]:
    """Return the outcome of each of the source's tasks whose answer could be verified."""
    rows = [RowAnswer(text, source.tasks[id_], id=id_) for id_, text in answers.items()]
    if any(row.task.is_scored for row in rows):
        model = source.config.model
        tokenizer = load_tokenizer(source.start.base_dir, model.trust_remote_code, model.template)
        rows = [_prepare_for_reward(tokenizer, source, row) for row in rows]
    results = judge_texts(source.config, rows)

    verified = []
    for row, result in zip(rows, results, strict=True):
        sample = Sample(
            id=row.id,
            prompt_id=row.task.id,
            cycle=0,
            index=0,
            text=row.text,
            prompt_token_ids=(),
            token_ids=(),
            finish_reason="stop",
            temperature=0.0,
        )
        verified.append(VerifiedSample(sample, result))
    if source.floor is not None:
        verified = settle_abstentions(verified, source.tasks, source.floor)
    return collect_outcomes(verified, source.tasks, source.groups)


def _prepare_for_reward(tokenizer: Any, source: ExportSource, answer: RowAnswer) -> RowAnswer:
    """Give an answer the form that the reward function got in training. Its tokens are recovered from its text."""
    prompt_ids = _render(tokenizer, source, answer.task)
    opened_thought = find_opened_thought(tokenizer, prompt_ids)
    ids = tokenizer.encode(answer.text.removeprefix(opened_thought), add_special_tokens=False)

    completion = None
    if source.run is None or uses_trainers_form(source.run.statistics):
        completion = decode_as_trl(tokenizer, prompt_ids, ids)
    text = opened_thought + decode_answer(tokenizer, ids)
    return replace(answer, text=text, token_ids=tuple(ids), trl_completion=completion)


def require_llama_cpp() -> None:
    if importlib.util.find_spec("xllamacpp") is None:
        raise MissingTool(
            f"the file cannot be measured, because this Python lacks a package: pip install {llama_cpp.PACKAGE}, or "
            "leave it out with --no-check"
        )


def start_llama_server(file: Path, max_tokens: int) -> Any:
    """Start llama.cpp's server for requests of up to `max_tokens`. It stops when the returned object is dropped."""
    import xllamacpp

    settings = xllamacpp.CommonParams()
    settings.model.path = str(file)
    settings.n_parallel = PARALLEL_REQUESTS
    settings.n_ctx = PARALLEL_REQUESTS * max_tokens
    settings.use_jinja = True
    settings.warmup = False
    settings.verbosity = -1
    settings.cpuparams.n_threads = settings.cpuparams_batch.n_threads = count_cpus()
    return xllamacpp.Server(settings)


def answer_by_llama_cpp(source: ExportSource, file: Path, model: Path) -> Answers:
    """Generate greedy answers from a GGUF file with llama.cpp.

    Args:
        model: the folder that the file was converted from. Its tokenizer renders the prompts that bypass the chat API.
    """
    tokenizer = load_tokenizer(model, template=source.config.model.template)
    generation = source.config.generation
    prompts = {id_: _render(tokenizer, source, task) for id_, task in source.tasks.items()}
    longest_prompt = max(map(len, prompts.values()))
    server = start_llama_server(file, longest_prompt + generation.max_new_tokens + 8)
    request_fields = {
        "temperature": 0,
        "max_tokens": generation.max_new_tokens,
        "chat_template_kwargs": source.config.model.chat_template_kwargs,
    }

    def answer(task: Task) -> str:
        # The chat route would take tool calls out of the answer's text, and the thought, which a reward may read.
        has_tools = task.tool_use.schemas or any(turn.calls for turn in task.conversation)
        if tokenizer.chat_template and not (task.place or task.form.prefill or has_tools or task.is_scored):
            messages = format_messages(build_conversation(task.text, generation.system_prompt, task.before))
            reply = server.handle_chat_completions({"messages": messages, **request_fields})
            return str(_take_choice(reply, file)["message"]["content"] or "")

        stop = [*find_stop_strings(tokenizer), *task.form.stop]
        limit = task.form.limit_tokens(generation.max_new_tokens)
        reply = server.handle_completions(
            {"prompt": prompts[task.id], "stop": stop, **request_fields, "max_tokens": limit}
        )
        return str(_take_choice(reply, file)["text"])

    return _answer_each(source, answer, PARALLEL_REQUESTS)


def _take_choice(reply: Any, file: Path) -> Any:
    if "choices" not in reply:
        raise RunStopped(f"llama.cpp cannot answer with {file.name}: {reply}")
    return reply["choices"][0]


def _render(tokenizer: Any, source: ExportSource, task: Task) -> list[int]:
    return render_task(tokenizer, task, source.config.generation.system_prompt, task.form)


def answer_by_onnxruntime(source: ExportSource, folder: Path) -> Answers:
    import onnxruntime_genai as genai

    hf_tokenizer = load_tokenizer(folder, template=source.config.model.template)
    stop_token_ids = {*find_stop_token_ids(hf_tokenizer, folder)}
    model = genai.Model(str(folder))
    tokenizer = genai.Tokenizer(model)

    def answer(task: Task) -> str:
        prompt = hf_tokenizer.decode(_render(hf_tokenizer, source, task), clean_up_tokenization_spaces=False)
        ids = tokenizer.encode(prompt)

        settings = genai.GeneratorParams(model)
        limit = task.form.limit_tokens(source.config.generation.max_new_tokens)
        settings.set_search_options(max_length=len(ids) + limit, do_sample=False)
        generator = genai.Generator(model, settings)
        generator.append_tokens(ids)
        while not generator.is_done():
            generator.generate_next_token()

        generated = [int(token) for token in generator.get_sequence(0)[len(ids) :]]
        if generated and generated[-1] in stop_token_ids:
            generated.pop()
        return str(tokenizer.decode(generated))

    return _answer_each(source, answer, at_once=1)


def answer_by_vllm(source: ExportSource, folder: Path) -> Answers:
    from haloforge.engine.local import make_local_engine

    config = source.config
    tasks = list(source.tasks.values())
    longest_prompt = check_lengths(config, str(folder), tasks, [task.form for task in tasks]).longest_tokens
    settings = EngineSettings(
        model_dir=str(folder),
        max_model_len=longest_prompt + config.generation.max_new_tokens + 1,
        max_num_seqs=4 * PARALLEL_REQUESTS,
        trust_remote_code=config.model.trust_remote_code,
        system_prompt=config.generation.system_prompt,
        stop=tuple(config.generation.stop),
        template=config.model.template,
        images=count_max_images(source.tasks.values()),
        max_pixels=config.model.max_pixels,
    )

    max_new_tokens = config.generation.max_new_tokens
    requests = [
        SampleRequest(
            id_, task, cycle=0, index=0, seed=0, temperature=0.0, max_new_tokens=max_new_tokens, form=task.form
        )
        for id_, task in source.tasks.items()
    ]
    # If the export was widened to float32 to preserve a small update, the engine must not round it back.
    is_widened = read_dtype(folder) == "float32" and read_dtype(Path(source.start.base_dir)) != "float32"

    async def generate() -> Answers:
        engine = make_local_engine(settings, is_widened)
        await engine.start()
        try:
            samples = await asyncio.gather(*map(engine.sample, requests))
        finally:
            await engine.close()
        if not tasks[0].is_scored:
            return {sample.prompt_id: sample.text for sample in samples}

        # A reward's form is made from the tokens, so special ones stay in the text.
        tokenizer = load_tokenizer(folder, config.model.trust_remote_code)
        return {sample.prompt_id: tokenizer.decode(list(sample.token_ids)) for sample in samples}

    return asyncio.run(generate())


def _answer_each(source: ExportSource, answer: Callable[[Task], str], at_once: int) -> Answers:
    tasks: Sequence[Task] = [replace(task, id=id_) for id_, task in source.tasks.items()]
    stop = source.config.generation.stop
    with ThreadPoolExecutor(at_once) as threads:
        replies = zip(tasks, threads.map(answer, tasks), strict=True)
        return {task.id: _finish_answer(task, text, stop) for task, text in replies}


def _finish_answer(task: Task, text: str, stop: Sequence[str]) -> str:
    if gap := task.form.gap:
        return cut_middle(text, gap).format_answer(gap)
    return task.form.prefill + cut_at_stop(text, [*stop, *task.form.stop])


def cut_at_stop(text: str, stop: Sequence[str]) -> str:
    """Truncate the text after the first stop string. The stop string is kept, as in the run's engine."""
    cut_positions = [text.index(stop_string) + len(stop_string) for stop_string in stop if stop_string in text]
    return text[: min(cut_positions, default=None)]
