"""Turns a request for a sample into vLLM's tokens and parameters, and vLLM's output into the sample."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache, partial
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.records import PAUSED, Form, Sample, SampleRequest, Seen, ToolUse, Turn
from haloforge.engine import vllm_internals
from haloforge.engine.seeds import derive_seed
from haloforge.engine.settings import EngineSettings
from haloforge.model import rendering
from haloforge.model.infill import list_middle_ends
from haloforge.model.infill_cutting import cut_middle
from haloforge.model.vision import find_image_token_ids

REPETITION = {"min_pattern_size": 24, "max_pattern_size": 96, "min_count": 4}
"""vLLM's rule for stopping an answer that repeats itself: a pattern of 24 to 96 tokens, four times in a row.

A shorter pattern is caught as a multiple of itself, so at least 96 tokens must repeat. A count of three would truncate
a correct regex for IP addresses. Each additional pattern size costs vLLM one more check per token.
"""
MAX_WITHHELD_TOKENS = 8
"""A partial rollout gives back fewer than this many tokens to avoid splitting a character or a stop string."""


@dataclass(frozen=True)
class TokenRequest:
    """A request whose prompt has been rendered."""

    request: SampleRequest
    prompt_ids: tuple[int, ...]
    prefill_ids: tuple[int, ...]
    """The tokens of the form's prefill, which count as part of the answer. Empty unless the sample is for training."""
    bare_prompt_ids: tuple[int, ...] | None
    """The prompt without its few-shot context, if it has one."""

    @property
    def begun_ids(self) -> tuple[int, ...]:
        """The tokens that earlier requests have generated for this answer."""
        return self.request.begun[len(self.prefill_ids) :]

    @property
    def context_ids(self) -> tuple[int, ...]:
        return self.prompt_ids + self.prefill_ids + self.begun_ids

    @property
    def tokens_left(self) -> int:
        allowed = self.request.form.limit_tokens(self.request.max_new_tokens - len(self.prefill_ids))
        return allowed - len(self.begun_ids)


class RequestCodec:
    """Holds the model's tokenizer, and the tokens and strings that end its answers."""

    def __init__(self, settings: EngineSettings) -> None:
        self._settings = settings
        self.tokenizer: Any = rendering.load_tokenizer(
            settings.model_dir, settings.trust_remote_code, settings.template
        )
        self._render = lru_cache(maxsize=4096)(self._render_uncached)

        self.stop_token_ids = rendering.find_stop_token_ids(self.tokenizer, settings.model_dir)
        self.stop_strings = rendering.find_stop_strings(self.tokenizer)
        self._end_id = rendering.find_end_token_id(self.tokenizer)

        # An image token in an answer would have no image.
        self._banned_tokens: dict[int, float] | None = None
        if settings.images:
            self._banned_tokens = dict.fromkeys(find_image_token_ids(settings.model_dir), -100.0)

    def _render_uncached(
        self, text: str, before: tuple[Turn, ...], tool_use: ToolUse, form: Form, images: int
    ) -> tuple[int, ...]:
        system_prompt = self._settings.system_prompt
        return tuple(rendering.render_prompt(self.tokenizer, text, system_prompt, before, form, images, tool_use))

    def encode(self, request: SampleRequest) -> TokenRequest:
        """Render the prompt. Raises BadInput if it and `max_new_tokens` do not fit `max_model_len`."""
        task = request.task
        image_count = len(task.images)
        # In training, a prefill counts among the answer's tokens, so that the model learns to write it.
        prompt_form = replace(request.form, prefill="") if request.for_training else request.form

        bare_ids = None
        if request.for_training and task.few_shot:
            bare_ids = self._render(task.text, task.before, task.tool_use, prompt_form, images=0)
            task = task.with_few_shot

        prompt_ids = self._render(task.text, task.before, task.tool_use, prompt_form, images=image_count)
        prefilled_ids = self._render(task.text, task.before, task.tool_use, request.form, images=image_count)
        prefill_ids = prefilled_ids[len(prompt_ids) :]
        if len(prefill_ids) >= request.max_new_tokens:  # the prefill leaves no room to generate
            return self.encode(replace(request, form=prompt_form))

        room = self._settings.max_model_len - 1
        if len(prompt_ids) + request.max_new_tokens > room:
            raise BadInput(
                f"prompt {request.task.id} has {len(prompt_ids)} tokens and asks for {request.max_new_tokens} new "
                f"ones, but max_model_len {self._settings.max_model_len} has room for {room} in all: shorten the "
                "prompt, lower max_new_tokens or raise max_model_len"
            )
        return TokenRequest(request, prompt_ids, prefill_ids, bare_ids)

    def build_params(self, encoded: TokenRequest) -> Any:
        """Return vLLM's SamplingParams."""
        from vllm.sampling_params import RepetitionDetectionParams, RequestOutputKind, SamplingParams

        request = encoded.request
        form = request.form
        is_greedy = request.temperature == 0
        stop = self._list_stop_strings(request)

        max_tokens = encoded.tokens_left
        if request.budget and not form.gap:
            max_tokens = min(max_tokens, request.budget)

        # A continued answer gets a new seed, or it would draw the same random numbers again.
        seed = derive_seed(request.seed, len(encoded.begun_ids)) if encoded.begun_ids else request.seed

        return SamplingParams(
            temperature=request.temperature,
            top_p=1.0 if is_greedy else request.top_p,
            seed=None if is_greedy else seed,
            max_tokens=max_tokens,
            logprobs=0 if request.wants_logprobs else None,
            stop_token_ids=self._list_end_ids(form),
            stop=stop,
            repetition_detection=RepetitionDetectionParams(**REPETITION) if self._settings.stop_repetition else None,
            include_stop_str_in_output=form.keeps_stop,
            logit_bias=self._banned_tokens,
            # Only a stop string needs the text token by token; otherwise it is decoded once, at the end.
            detokenize=bool(stop),
            skip_special_tokens=not self._keeps_thought_tokens(form),
            output_kind=RequestOutputKind.FINAL_ONLY,
        )

    def decode(self, encoded: TokenRequest, params: Any, output: Any) -> Sample:
        """Turn vLLM's final output into a sample. It is a partial rollout if the request's token budget ran out."""
        request = encoded.request
        form = request.form
        completion = output.outputs[0]
        prefill_ids = encoded.prefill_ids
        token_ids = encoded.begun_ids + self._drop_tokens_after_stop(completion, params)

        finish_reason = completion.finish_reason
        is_out_of_budget = finish_reason == "length" and params.max_tokens < encoded.tokens_left
        if is_out_of_budget:
            # vLLM has looked for repetition in this request's tokens only, not in the whole answer.
            repetition = params.repetition_detection
            if not (repetition and vllm_internals.is_repetitive(token_ids, repetition)):
                return self._pause(encoded, token_ids)
            finish_reason = "repetition"

        text = self._read_text(encoded, completion, token_ids)

        # A user's stop string stays in the text, and an end token follows it if there is room.
        if completion.stop_reason in (*self._settings.stop, *request.stop):
            if not form.keeps_stop:
                text += completion.stop_reason
            if len(prefill_ids + token_ids) < request.max_new_tokens:
                token_ids += (self._end_id,)

        prompt_ids = encoded.prompt_ids
        images = request.task.images
        if images:  # vLLM has replaced each image's placeholder with many tokens
            prompt_length = len(output.prompt_token_ids) - len(encoded.begun_ids)
            prompt_ids = tuple(output.prompt_token_ids[:prompt_length])

        sample = Sample(
            id=request.id,
            prompt_id=request.task.id,
            cycle=request.cycle,
            index=request.index,
            text=rendering.find_opened_thought(self.tokenizer, prompt_ids + prefill_ids) + form.prefill + text,
            prompt_token_ids=prompt_ids,
            token_ids=prefill_ids + token_ids,
            finish_reason=finish_reason,
            seed=request.seed,
            temperature=request.temperature,
            seen=Seen(images, encoded.prompt_ids) if images else None,
            bare_prompt_token_ids=encoded.bare_prompt_ids,
        )
        if form.gap:
            sample = cut_sample(sample, form, self.tokenizer, self._list_end_ids(form))
        if request.wants_logprobs:
            sample = _add_logprobs(sample, completion, given=len(prefill_ids + encoded.begun_ids))
            if self._settings.tempered_logprobs and request.temperature:
                sample = replace(sample, logprobs_temperature=request.temperature)
        return sample

    def _drop_tokens_after_stop(self, completion: Any, params: Any) -> tuple[int, ...]:
        """Return the new tokens up to the end of a stop string. vLLM keeps the rest of a draft that passed it."""
        token_ids = tuple(completion.token_ids)
        stop = completion.stop_reason
        if not isinstance(stop, str):
            return token_ids

        decode = partial(
            self.tokenizer.decode, skip_special_tokens=params.skip_special_tokens, clean_up_tokenization_spaces=False
        )
        while stop in decode(token_ids[:-1]):
            token_ids = token_ids[:-1]
        return token_ids

    def _pause(self, encoded: TokenRequest, token_ids: tuple[int, ...]) -> Sample:
        """Return the partial rollout that a later request continues."""
        request = encoded.request
        keep_count = find_pause(token_ids, self._list_stop_strings(request), partial(self._detokenize, request.form))
        keep_count = max(keep_count, len(encoded.begun_ids) + 1)  # every request must make progress
        return Sample(
            id=request.id,
            prompt_id=request.task.id,
            cycle=request.cycle,
            index=request.index,
            text="",
            prompt_token_ids=(),
            token_ids=encoded.prefill_ids + token_ids[:keep_count],
            finish_reason=PAUSED,
        )

    def _read_text(self, encoded: TokenRequest, completion: Any, token_ids: tuple[int, ...]) -> str:
        """Return the text of the answer after its prefill. vLLM has decoded it only if there are stop strings."""
        form = encoded.request.form
        if not self._list_stop_strings(encoded.request):
            has_end_token = token_ids and token_ids[-1] in self.stop_token_ids
            return self._detokenize(form, token_ids[:-1] if has_end_token else token_ids)

        text = completion.text
        if encoded.begun_ids:
            text = self._detokenize(form, encoded.begun_ids) + text
        if self._keeps_thought_tokens(form):
            text = rendering.normalise_thought_marks(text)
        return text

    def _detokenize(self, form: Form, token_ids: Sequence[int]) -> str:
        return rendering.decode_answer(self.tokenizer, token_ids, continues=bool(form.prefill) or form.continues)

    def _list_stop_strings(self, request: SampleRequest) -> list[str]:
        return [*self.stop_strings, *self._settings.stop, *request.stop, *request.form.stop]

    def _list_end_ids(self, form: Form) -> list[int]:
        end_ids = list(self.stop_token_ids)
        if form.infills:
            end_ids += list_middle_ends(self.tokenizer)
        return end_ids

    def _keeps_thought_tokens(self, form: Form) -> bool:
        return rendering.has_thought_tokens(self.tokenizer) and not form.continues


def _add_logprobs(sample: Sample, completion: Any, given: int) -> Sample:
    """Attach the sampler's log-probabilities, with None for tokens that were not sampled.

    Those are the first `given` tokens, and an end token that was appended or that replaced a cut-off tail.
    """
    logprobs_by_position = dict(enumerate(completion.logprobs, start=given))
    logprobs = []
    for position, token in enumerate(sample.token_ids):
        entry = logprobs_by_position.get(position, {}).get(token)
        logprobs.append(None if entry is None else entry.logprob)
    return replace(sample, logprobs=tuple(logprobs))


def find_pause(token_ids: Sequence[int], stop: Sequence[str], decode: Callable[[Sequence[int]], str]) -> int:
    """Return how many tokens a partial rollout keeps, so that neither a character nor a stop string is split.

    The engine looks for stop strings only within one request's output, so it would miss one that spans two requests.
    """
    incomplete_endings = ["\ufffd"]  # an incomplete UTF-8 character decodes to this
    for text in stop:
        incomplete_endings += [text[:length] for length in range(1, len(text))]

    for withheld in range(min(len(token_ids), MAX_WITHHELD_TOKENS)):
        count = len(token_ids) - withheld
        if not decode(token_ids[:count]).endswith(tuple(incomplete_endings)):
            return count
    return len(token_ids)


def cut_sample(sample: Sample, form: Form, tokenizer: Any, end_ids: list[int]) -> Sample:
    """Truncate a sample to the code that fills the gap, so that training never learns from unverified code.

    With a fill-in-the-middle prompt, a complete middle gets the end-of-middle token appended.
    """
    assert form.gap is not None
    ids = sample.token_ids
    if ids and ids[-1] in end_ids:
        ids = ids[:-1]

    def decode(count: int) -> str:
        text = tokenizer.decode([*sample.prompt_token_ids[-1:], *ids[:count]], clean_up_tokenization_spaces=False)
        return str(text).replace("\r\n", "\n")

    text_start = len(decode(0))  # without a token before them, some tokenizers drop the first space
    middle = cut_middle(decode(len(ids))[text_start:], form.gap)
    is_whole = middle.is_whole or sample.finish_reason == "stop"

    # Keep the fewest tokens whose text has all of the middle.
    count = bisect_left(range(len(ids)), True, key=lambda count: decode(count).startswith(middle.code, text_start))
    end_token = list_middle_ends(tokenizer)[:1] if is_whole and form.infills else ()
    return replace(
        sample,
        text=middle.format_answer(form.gap),
        token_ids=ids[:count] + end_token,
        finish_reason="stop" if is_whole else sample.finish_reason,
    )
