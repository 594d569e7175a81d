"""Generators for exported models: a GGUF file in llama.cpp, and a folder in onnxruntime-genai, both in this process.

Prompts are rendered, and answers end, as in haloforge's own engine.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

from haloforge.config import RaftConfig
from haloforge.core.cpus import count_cpus
from haloforge.core.errors import RunStopped
from haloforge.core.records import Form, Sample, SampleRequest
from haloforge.generators.base import make_sample
from haloforge.judge.api.tasks import format_messages, get_kind
from haloforge.model import rendering
from haloforge.model.infill_cutting import cut_middle

PARALLEL_REQUESTS = 8


class Completion(NamedTuple):
    """What a runtime has written. Both forms include the stop string, and only the tokens include an end token."""

    text: str
    ids: Sequence[int]
    is_cut_off: bool


class RuntimeGenerator(ABC):
    """Runs a runtime's blocking calls in `at_once` threads.

    Args:
        model: the folder whose tokenizer renders the prompts.
    """

    at_once = 1

    def __init__(self, model: Path, config: RaftConfig) -> None:
        self._config = config
        self._tokenizer = rendering.load_tokenizer(model, template=config.model.template)
        self._end_ids = rendering.find_stop_token_ids(self._tokenizer, model)
        self._threads = ThreadPoolExecutor(self.at_once)

    @abstractmethod
    def _complete(self, request: SampleRequest, prompt: list[int], limit: int, stop: Sequence[str]) -> Completion:
        """Write up to `limit` tokens after the prompt and the request's `begun` tokens."""

    def close(self) -> None:
        self._threads.shutdown(cancel_futures=True)

    async def sample(self, request: SampleRequest) -> Sample:
        generation = self._config.generation
        tokenizer = self._tokenizer
        form = request.form
        prompt = rendering.render_task(tokenizer, request.task, generation.system_prompt, form)
        limit = form.limit_tokens(request.max_new_tokens) - len(request.begun)
        users_stop = [*generation.stop, *request.stop]
        stop = [*rendering.find_stop_strings(tokenizer), *users_stop, *form.stop]

        loop = asyncio.get_running_loop()
        text, ids, is_cut_off = await loop.run_in_executor(self._threads, self._complete, request, prompt, limit, stop)
        # A runtime's text lacks special tokens, which may mark a thought. A reward gets the same text as in training.
        if ids and (get_kind(request.task).is_scored or rendering.has_thought_tokens(tokenizer)):
            text = rendering.decode_answer(tokenizer, ids, continues=bool(form.prefill))

        if form.gap:
            text = cut_middle(text, form.gap).format_answer(form.gap)
        else:
            text = form.prefill + cut_at_stop(text, stop, kept=stop if form.keeps_stop else users_stop)
            if ids:  # without tokens, the runtime has taken the thought out of the text
                text = rendering.find_opened_thought(tokenizer, prompt) + text
        return make_sample(request, text, "length" if is_cut_off else "stop", prompt, (*request.begun, *ids))


def cut_at_stop(text: str, stop: Sequence[str], kept: Sequence[str]) -> str:
    """Truncate the text at the first stop string, which stays if it is among `kept`."""
    found = [(text.index(string), string) for string in stop if string in text]
    if not found:
        return text
    start, string = min(found)
    return text[:start] + (string if string in kept else "")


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


class LlamaCppGenerator(RuntimeGenerator):
    """A plain chat goes through the file's own template and vocabulary, as a user's will. It gives no token ids.

    Args:
        model: the folder that the file was converted from.
        max_tokens: the most that a prompt and its answer have together.
    """

    at_once = PARALLEL_REQUESTS

    def __init__(self, file: Path, model: Path, config: RaftConfig, max_tokens: int) -> None:
        super().__init__(model, config)
        self._file = file
        self._server = start_llama_server(file, max_tokens + 8)

    def _complete(self, request: SampleRequest, prompt: list[int], limit: int, stop: Sequence[str]) -> Completion:
        fields = {"temperature": request.temperature, "top_p": request.top_p, "seed": request.seed, "max_tokens": limit}
        fields |= {"top_k": 0, "min_p": 0}  # llama.cpp's defaults would narrow the sampling

        if self._is_plain_chat(request):
            task = request.task
            turns = rendering.build_conversation(task.text, self._config.generation.system_prompt, task.before)
            chat = {"messages": format_messages(turns), "chat_template_kwargs": self._config.model.chat_template_kwargs}
            choice = self._check(self._server.handle_chat_completions(chat | fields))["choices"][0]
            return Completion(choice["message"]["content"] or "", (), choice["finish_reason"] == "length")

        # Only the verbose part of a reply has the tokens.
        completion = {"prompt": [*prompt, *request.begun], "stop": [*stop], "return_tokens": True, "verbose": True}
        reply = self._check(self._server.handle_completions(completion | fields))["__verbose"]
        return Completion(reply["content"] + reply["stopping_word"], reply["tokens"], reply["stop_type"] == "limit")

    def close(self) -> None:
        super().close()
        del self._server  # frees the weights before the next file is loaded

    def _is_plain_chat(self, request: SampleRequest) -> bool:
        """The chat route takes tool calls out of the answer's text, and the thought, which a reward may read."""
        task = request.task
        has_tools = task.tool_use.schemas or any(turn.calls for turn in task.conversation)
        has_form = get_kind(task).has_forms or request.form != Form()
        return bool(self._tokenizer.chat_template) and not (has_form or has_tools or get_kind(task).is_scored)

    def _check(self, reply: Any) -> Any:
        if "choices" not in reply:
            raise RunStopped(f"llama.cpp cannot answer with {self._file.name}: {reply}")
        return reply


class OnnxGenerator(RuntimeGenerator):
    """Prompts and answers go through the export's own vocabulary, as a user's will."""

    def __init__(self, folder: Path, config: RaftConfig) -> None:
        import onnxruntime_genai as genai

        super().__init__(folder, config)
        self._model = genai.Model(str(folder))
        self._own_tokenizer = genai.Tokenizer(self._model)

    def _complete(self, request: SampleRequest, prompt: list[int], limit: int, stop: Sequence[str]) -> Completion:
        import onnxruntime_genai as genai

        prompt_text = self._tokenizer.decode(prompt, clean_up_tokenization_spaces=False)
        context = [*map(int, self._own_tokenizer.encode(prompt_text)), *request.begun]

        settings = genai.GeneratorParams(self._model)
        settings.set_search_options(max_length=len(context) + limit, do_sample=False)
        if request.temperature:
            sampling = {"temperature": request.temperature, "top_p": request.top_p, "random_seed": request.seed}
            settings.set_search_options(do_sample=True, top_k=0, **sampling)
        generator = genai.Generator(self._model, settings)
        generator.append_tokens(context)

        ids: list[int] = []
        text = ""
        while not generator.is_done():
            generator.generate_next_token()
            ids.append(int(generator.get_next_tokens()[0]))
            if ids[-1] in self._end_ids:
                return Completion(text, ids, is_cut_off=False)
            text = self._own_tokenizer.decode(ids)
            if any(string in text for string in stop):
                return Completion(text, ids, is_cut_off=False)
        return Completion(text, ids, is_cut_off=len(ids) >= limit)
