"""The backend `local`, for a teacher that needs no server."""

from __future__ import annotations

import itertools
from typing import Self

from haloforge.core.errors import BadInput
from haloforge.core.records import SampleRequest, Task, Turn
from haloforge.engine.local import make_local_engine
from haloforge.engine.settings import EngineSettings
from haloforge.hardware.packages import require_packages
from haloforge.model.checkpoint import find_model, resolve_start_point
from haloforge.model.metadata import read_context_length
from haloforge.model.server.replies import CUT_OFF, EMPTY, TOO_LONG, Reply

CONTEXT_TOKENS = 4096
REPLY_TOKENS = 1024
AFTER_CODE = ("\n```\n",)


class LocalBackend:
    """A teacher on this machine, in haloforge's own engine. It decodes greedily."""

    at_once = 32
    location = "this machine"

    def __init__(self, model: str | None, stop: tuple[str, ...] = AFTER_CODE) -> None:
        """Check the model and the packages without loading anything. Raises BadInput or MissingTool.

        Args:
            stop: the texts that end a reply.
        """
        if not model:
            raise BadInput("backend local needs a model: --model FOLDER, or a hub id")
        require_packages("torch", "transformers", "vllm")
        self.model = model
        self._start = resolve_start_point(find_model(model))
        if self._start.adapter_dir:
            raise BadInput(f"{model} is an adapter: make a full model of it with `haloforge export`")

        context = min(CONTEXT_TOKENS, read_context_length(self._start.base_dir) or CONTEXT_TOKENS)
        self._reply_tokens = min(REPLY_TOKENS, context // 2)
        self._numbers = itertools.count()
        self._engine = make_local_engine(
            EngineSettings(self._start.base_dir, max_model_len=context, max_num_seqs=self.at_once, stop=stop)
        )

    async def __aenter__(self) -> Self:
        self._start.fetch_weights()
        await self._engine.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._engine.close()

    async def ask(self, system: str, question: str) -> Reply:
        name = str(next(self._numbers))
        task = Task(name, question, before=(Turn("system", system),))
        request = SampleRequest(
            name, task, cycle=0, index=0, seed=0, temperature=0.0, max_new_tokens=self._reply_tokens
        )
        try:
            sample = await self._engine.sample(request)
        except BadInput:  # the question leaves no room for a reply
            return Reply("", tokens_in=0, tokens_out=0, error=TOO_LONG)

        error = None
        if sample.finish_reason == "length":
            error = CUT_OFF
        elif not sample.text.strip():
            error = EMPTY
        return Reply(sample.text, len(sample.prompt_token_ids), len(sample.token_ids), error)
