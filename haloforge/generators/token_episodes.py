"""Episodes with any generator that gives token ids. An episode is one sample, whose earlier turns never change."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.records import Form, Sample, SampleRequest, Turn
from haloforge.generators.base import Generator
from haloforge.generators.episodes import (
    ModelTurn,
    find_attempts_in_text,
    is_episode,
    make_unread_attempt,
    play_unspoiled,
    read_attempt,
)
from haloforge.judge.api.tasks import add_thought
from haloforge.judge.api.tools import Tools
from haloforge.model import rendering
from haloforge.model.tool_calls import CallParser
from haloforge.model.tool_results import ResultEncoder


class EpisodeGenerator:
    """A `Generator` whose samples are episodes. The weights must not change while one is under way."""

    def __init__(self, generator: Generator, tools: Tools | None, config: RaftConfig, model_dir: str) -> None:
        self.generator = generator
        self.parser = CallParser(model_dir, config.model)
        self.encoder = ResultEncoder(model_dir, config.model)
        self.config = config
        self._tools = tools

    async def sample(self, request: SampleRequest) -> Sample:
        if not is_episode(request.task, self._tools):
            return await self.generator.sample(request)

        max_calls = self.config.episodes.max_calls
        player, played = await play_unspoiled(lambda: _TokenPlayer(self, request), self._tools, request.task, max_calls)
        sample = player.build_sample()
        return replace(sample, text=played.answer, finish_reason=played.finish_reason, episode=played.episode)


class _TokenPlayer:
    """Each turn is a request that continues the tokens so far, as that of a partial rollout does."""

    def __init__(self, episodes: EpisodeGenerator, request: SampleRequest) -> None:
        self._episodes = episodes
        self._tokenizer = episodes.parser.tokenizer
        self._request = replace(request, form=Form())  # a prefill would leave the model no way to begin with a call
        self._ids: list[int] = []
        self._mask: list[int] = []
        self._logprobs: list[float | None] = []

    def begin(self, observation: str) -> None:
        """The engine's context was planned without the observation, so its tokens count towards the limit."""
        if not observation:
            return
        request = self._request
        task = replace(request.task, text=request.task.text + observation)
        system_prompt = self._episodes.config.generation.system_prompt
        before, after = (
            len(rendering.render_task(self._tokenizer, asked.with_few_shot, system_prompt))
            for asked in (request.task, task)
        )

        room = request.max_new_tokens - max(0, after - before)
        if room < 1:
            raise BadInput(
                f"the environment's reset returned {after - before} tokens for task {quote_text(task.id)}, and an "
                f"episode may have {request.max_new_tokens}: raise generation.max_new_tokens"
            )
        self._request = replace(request, task=task, max_new_tokens=room)

    async def take_turn(self) -> ModelTurn:
        start = len(self._ids)
        sample = await self._episodes.generator.sample(replace(self._request, begun=tuple(self._ids)))
        self._last_sample = sample
        new_ids = sample.token_ids[start:]
        context = (*sample.prompt_token_ids, *self._ids)

        turn, ids = self._read_turn(context, new_ids, sample.finish_reason)
        self._ids += ids
        self._mask += [1] * len(ids)
        self._logprobs += (sample.logprobs or ())[start:]
        return turn

    def _read_turn(
        self, context: Sequence[int], ids: Sequence[int], finish_reason: str
    ) -> tuple[ModelTurn, Sequence[int]]:
        """Return the turn, and the tokens that stand for it in the episode."""
        text = rendering.find_opened_thought(self._tokenizer, context) + rendering.decode_answer(self._tokenizer, ids)
        as_written = Turn("assistant", text)
        if finish_reason != "stop":
            return ModelTurn(as_written, finish_reason), ids

        try:
            turn, kept_ids = self._read_message(context, ids)
        except ValueError as e:
            return ModelTurn(as_written, finish_reason, [make_unread_attempt(str(e))]), ids

        if len(self._ids) + len(kept_ids) > self._request.max_new_tokens:
            return ModelTurn(as_written, "length"), ids
        if any(attempt.problem for attempt in turn.attempts):
            turn = turn._replace(message=replace(turn.message, text=text))
        return turn, kept_ids

    def _read_message(self, context: Sequence[int], ids: Sequence[int]) -> tuple[ModelTurn, Sequence[int]]:
        """Raises ValueError if the turn has a call that cannot be read."""
        parser = self._episodes.parser
        task = self._request.task
        message = parser.parse(context, ids, task.tool_use.schemas)
        thought = add_thought("", message.get("reasoning_content"))
        content = message["content"]

        attempts = [read_attempt(written) for written in message.get("tool_calls", ())]
        is_parsed = bool(attempts)
        attempts = attempts or find_attempts_in_text(content, task)
        calls = tuple(call for call, problem in attempts if not problem)

        # RAFT learns a call in plain JSON in the template's form, which is the only one that servers read. An objective
        # that needs the sampler's log-probabilities can only learn from the tokens that were sampled.
        if calls and not is_parsed and len(calls) == len(attempts):
            content = ""
            follows_result = bool(self._ids or task.tool_use.turns)
            written_ids = parser.write(thought, calls, task.tool_use.schemas, follows_result)
            ids = ids if self._request.wants_logprobs else written_ids
        return ModelTurn(Turn("assistant", thought + content, calls), "stop", attempts), ids

    def add_results(self, results: Sequence[Turn]) -> bool:
        """Results without room for a turn after them are left out, so the last token is always the model's."""
        ids = self._episodes.encoder.encode(results)
        if len(self._ids) + len(ids) >= self._request.max_new_tokens:
            return False

        self._ids += ids
        self._mask += [0] * len(ids)
        self._logprobs += [None] * len(ids)
        return True

    def build_sample(self) -> Sample:
        """The last turn's sample has only its own log-probabilities, and its turn as it was sampled."""
        logprobs = None if self._last_sample.logprobs is None else tuple(self._logprobs)
        return replace(self._last_sample, token_ids=tuple(self._ids), logprobs=logprobs, loss_mask=tuple(self._mask))
