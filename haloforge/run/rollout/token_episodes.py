"""Episodes in haloforge's own engine. An episode is one sample, whose token ids are only ever appended."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.records import Form, Sample, SampleRequest, Turn
from haloforge.judge.tasks.messages import THOUGHT_FIELDS, add_thought
from haloforge.judge.tools.runner import Tools
from haloforge.model import rendering
from haloforge.model.tool_calls import CallParser
from haloforge.model.tool_results import ResultEncoder
from haloforge.run.rollout.episodes import UNREAD_CALL, Attempt, ModelTurn, play_episode, read_attempt
from haloforge.run.rollout.sampling import Generator

MAX_PROBLEM_CHARACTERS = 200
"""The parser's message about a malformed call is cut here, because it may quote the whole call."""


class EpisodeGenerator:
    """A `Generator` whose samples are episodes. The weights must not change while one is under way."""

    def __init__(self, generator: Generator, tools: Tools, config: RaftConfig, model_dir: str) -> None:
        self.generator = generator
        self.parser = CallParser(model_dir, config.model)
        self.encoder = ResultEncoder(model_dir, config.model)
        self.config = config
        self._tools = tools

    async def sample(self, request: SampleRequest) -> Sample:
        player = _TokenPlayer(self, request)
        episode, answer, finish_reason = await play_episode(
            player, self._tools, request.task, self.config.episodes.max_calls
        )
        return replace(player.build_sample(), text=answer, finish_reason=finish_reason, episode=episode)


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

        self._ids += new_ids
        self._mask += [1] * len(new_ids)
        self._logprobs += (sample.logprobs or ())[start:]
        return self._read_turn(context, new_ids, sample.finish_reason)

    def _read_turn(self, context: Sequence[int], ids: Sequence[int], finish_reason: str) -> ModelTurn:
        text = rendering.find_opened_thought(self._tokenizer, context) + rendering.decode_answer(self._tokenizer, ids)
        if finish_reason != "stop":
            return ModelTurn(Turn("assistant", text), finish_reason)

        try:
            message = self._episodes.parser.parse(context, ids, self._request.task.tool_use.schemas)
        except ValueError as e:
            problem = f"the tool call cannot be read: {e}"[:MAX_PROBLEM_CHARACTERS]
            return ModelTurn(Turn("assistant", text), finish_reason, [Attempt(UNREAD_CALL, problem)])

        attempts = [read_attempt(written) for written in message.get("tool_calls") or ()]
        thought = next((message[name] for name in THOUGHT_FIELDS if message.get(name)), None)
        calls = tuple(call for call, problem in attempts if not problem)
        content = add_thought(message["content"], thought) if len(calls) == len(attempts) else text
        return ModelTurn(Turn("assistant", content, calls), finish_reason, attempts)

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
        """The last turn's sample has the tokens of all turns, but only its own log-probabilities."""
        logprobs = None if self._last_sample.logprobs is None else tuple(self._logprobs)
        return replace(self._last_sample, logprobs=logprobs, loss_mask=tuple(self._mask))
