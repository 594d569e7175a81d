"""The one place where a prompt and an answer become token ids: SFT, sampling, training and benchmark all use it.

With a chat template the template decides, generation prompt included: an answer that SFT learns is what the template's
text of the whole conversation has behind the prompt. Without a template the plain form is used:

    [system prompt, blank line]
    ### Task
    <prompt text>
    ### Answer
    <answer><EOS>

In the plain form an answer also ends at the stop string "\\n### Task", so that a base model which goes on
to invent the next task still stops. Not here: what a sampled answer is trained on. That is the sampled
token ids themselves, never a re-encoding.
"""

from __future__ import annotations

import inspect
import json
import logging
import re
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache, partial
from itertools import takewhile
from pathlib import Path
from textwrap import indent
from typing import TYPE_CHECKING, Any

from haloforge.config.blocks import TEMPLATE_TEXT_KEY
from haloforge.core.errors import BadInput
from haloforge.core.gaps import find_gap
from haloforge.core.records import Form, Task, Turn
from haloforge.judge.tasks.messages import format_messages
from haloforge.model.checkpoint import read_config, read_json_object
from haloforge.model.infill import find_infill_format, find_infill_tokens, list_middle_ends

if TYPE_CHECKING:
    from transformers import PreTrainedTokenizerBase

PLAIN_TASK = "### Task\n"
PLAIN_ANSWER = "\n### Answer\n"
PLAIN_STOP = "\n### Task"

_BATCH_PROMPTS = 256
_PROBE = "haloforge-probe-7c1f"
_LONE_CHARACTER = "\U0010fffd"
"""A character for private use, which no token joins to the text behind it."""
_OPENED = re.compile(r"<think>\s*\Z")
_THOUGHT = re.compile(r"\s*(?:<think>(.*?)|(.*?)^)</think>\s*", re.S | re.M)
"""The thought that an answer begins with; its first mark is absent where the prompt had it."""
_CHANNELS = {
    "<|channel|>analysis<|message|>": "<think>\n",
    "<|end|><|start|>assistant<|channel|>final<|message|>": "\n</think>\n\n",
    "<|channel|>final<|message|>": "",
    "<|channel>thought\n": "<think>\n",
    "<channel|>": "</think>\n\n",
}
"""Marks of GPT-OSS and Gemma 4, and what stands for them in an answer's text."""
_TAKES_THOUGHTS = re.compile(r"reasoning_content|[.'\"]thinking\b")
"""Matches a template that reads the thought from a separate field."""
_FINDS_THOUGHTS = re.compile(r"split\(\s*['\"]</think>")
"""Matches a template that splits the thought out of the answer's text."""

_TAKES_PARTS = re.compile(r"\bin \w+(?:\.content|\[['\"]content['\"]\])")
"""Matches a template that iterates over a message's parts: images and texts."""
_TAKES_TEXT = re.compile(r"\bis (?:not )?string\b")
"""Matches a template that accepts a plain string as well as a list of parts."""

log = logging.getLogger("haloforge")

TOKENIZER_CLASSES = {
    "gemma": "GemmaTokenizer",
    "gemma2": "GemmaTokenizer",
    "gemma3_text": "GemmaTokenizer",
    "gpt2": "GPT2Tokenizer",
    "granitemoehybrid": "TokenizersBackend",
    "qwen2": "Qwen2Tokenizer",
    "qwen2_moe": "Qwen2Tokenizer",
    "qwen3": "Qwen2Tokenizer",
    "qwen3_moe": "Qwen2Tokenizer",
    "starcoder2": "GPT2Tokenizer",
}
"""The class that AutoTokenizer chooses for each model type. Asking it would load torch, which takes seconds."""


def load_tokenizer(
    model_dir: str | Path, trust_remote_code: bool = False, template: Mapping[str, Any] | None = None
) -> PreTrainedTokenizerBase:
    """Load the tokenizer of a model or adapter folder, with right padding and a pad token (EOS if it has none).

    Where pad and EOS are the same id, nobody may mask labels by id: an EOS that belongs to an answer is trained.

    Args:
        template: variables that its chat template gets each time, and perhaps another template (`ModelBlock.template`).

    Raises:
        BadInput: the folder has no loadable tokenizer, or the tokenizer has no EOS token.
    """
    loader = _tokenizer_class(Path(model_dir))
    try:
        tokenizer: Any = loader.from_pretrained(str(model_dir), trust_remote_code=trust_remote_code)
    except (OSError, ValueError, KeyError) as e:
        raise BadInput(f"the tokenizer in {model_dir} does not load: {e}; put the model's tokenizer files there") from e
    if tokenizer.eos_token_id is None:
        raise BadInput(
            f"the tokenizer in {model_dir} has no EOS token, so no answer could end; "
            "set eos_token in its tokenizer_config.json"
        )
    if tokenizer.chat_template is None:  # some vision models have it beside their tokenizer
        tokenizer.chat_template = read_json_object(Path(model_dir) / "chat_template.json").get("chat_template")
    if tokenizer.pad_token_id is None:
        tokenizer.pad_token = tokenizer.eos_token
    tokenizer.padding_side = "right"

    variables = dict(template or {})
    tokenizer.chat_template = variables.pop(TEMPLATE_TEXT_KEY, tokenizer.chat_template)
    if variables:
        ours = {*inspect.signature(tokenizer.apply_chat_template).parameters} - {"tools", "documents"}
        if taken := sorted(ours & {*variables}):
            raise BadInput(
                f"model.chat_template_kwargs has {', '.join(taken)}, which haloforge decides itself; expected "
                "variables of the model's chat template, such as enable_thinking"
            )
        tokenizer.apply_chat_template = partial(tokenizer.apply_chat_template, **variables)
    return tokenizer


def warn_of_unused_variables(tokenizer: PreTrainedTokenizerBase, names: Iterable[str]) -> None:
    """Log a warning if the chat template has no use for variables of model.chat_template_kwargs."""
    template = str(tokenizer.get_chat_template()) if tokenizer.chat_template else ""
    if unread := [name for name in names if not re.search(rf"\b{re.escape(name)}\b", template)]:
        log.warning(
            "model.chat_template_kwargs: %s has no effect, because the model's chat template %s",
            ", ".join(unread),
            "never mentions it" if template else "is missing",
        )


def _tokenizer_class(folder: Path) -> Any:
    """Return the class that AutoTokenizer would choose, if the folder and our table agree; else AutoTokenizer."""
    import transformers

    model = read_config(folder)
    own = read_json_object(folder / "tokenizer_config.json")
    kind = str(model.get("model_type"))
    own_class = str(own.get("tokenizer_class")).removesuffix("Fast")
    name = own_class if (kind, own_class) == ("llama", "GPT2Tokenizer") else TOKENIZER_CLASSES.get(kind)  # SmolLM2
    brings_code = "auto_map" in model or "auto_map" in own
    if name is None or brings_code or name not in (own_class, "TokenizersBackend"):
        name = "AutoTokenizer"
    return getattr(transformers, name)


def render_prompt(
    tokenizer: PreTrainedTokenizerBase,
    text: str,
    system_prompt: str | None = None,
    before: Sequence[Turn] = (),
    form: Form | None = None,
    images: int = 0,
) -> list[int]:
    """Return the token ids of a prompt, up to where the model's output begins.

    Args:
        images: the number of images before the text; each is one token here.
        before: the conversation up to here. A system text in it takes the place of `system_prompt`.
        form: another way to ask than the usual one.

    Raises:
        BadInput: the chat template does not take such a conversation.
    """
    if form is not None and form.gap:
        if form.infills and (infill := find_infill_tokens(tokenizer)):
            return _encode_opening(tokenizer, infill.join(form.gap.before, form.gap.after))
        form = Form(prefill=f"```{form.gap.language}\n{form.gap.before}")

    if form is not None and form.fills_gap and (infill := find_infill_format(tokenizer)) and (gap := find_gap(text)):
        return _encode_opening(tokenizer, infill.join(gap.before, gap.after))
    if form is not None and form.continues:
        return _encode_opening(tokenizer, text + form.prefill)
    if form is not None and form.prefill:
        ids = render_prompt(tokenizer, text, system_prompt, before, images=images)
        return ids + _encode_continuation(tokenizer, _find_answer_header(tokenizer) + form.prefill)

    turns = build_conversation(text, system_prompt, before)
    if tokenizer.chat_template:
        return _encode(tokenizer, _apply_chat_template(tokenizer, turns, images))
    if images:
        raise BadInput("the model has no chat template, which would say where images go in a prompt")
    return _encode_opening(tokenizer, format_plain_prompt(turns))


def _find_answer_header(tokenizer: PreTrainedTokenizerBase) -> str:
    """Return what the chat template puts between the prompt and an answer, such as a channel or an empty thought."""
    if not tokenizer.chat_template:
        return ""
    asked = _apply_chat_template(tokenizer, [Turn("user", "x")])
    whole = _apply_chat_template(tokenizer, [Turn("user", "x"), Turn("assistant", _PROBE)])
    try:
        return _cut_prompt(asked, whole, _PROBE).rpartition(_PROBE)[0]
    except BadInput:  # the template writes a finished conversation differently from its prompt
        return "\n</think>\n\n" if _OPENED.search(asked) else ""


def count_prompt_tokens(
    tokenizer: PreTrainedTokenizerBase,
    tasks: Sequence[Task],
    system_prompt: str | None,
    forms: Sequence[Form | None],
) -> list[int]:
    """Return the length of `render_prompt` for each task. Plain chat prompts are encoded in batches, for speed."""
    if not tokenizer.chat_template or any(forms):
        pairs = zip(tasks, forms, strict=True)
        return [
            len(render_prompt(tokenizer, p.text, system_prompt, p.before, form, len(p.images))) for p, form in pairs
        ]
    lengths: list[int] = []
    for at in range(0, len(tasks), _BATCH_PROMPTS):
        texts = [
            _apply_chat_template(tokenizer, build_conversation(p.text, system_prompt, p.before), len(p.images))
            for p in tasks[at : at + _BATCH_PROMPTS]
        ]
        lengths += map(len, tokenizer(texts, add_special_tokens=False, return_attention_mask=False)["input_ids"])
    return lengths


def build_conversation(text: str, system_prompt: str | None, before: Sequence[Turn]) -> list[Turn]:
    """Return the earlier turns and the prompt, with the system prompt first unless the task has its own."""
    turns = [*before, Turn("user", text)]
    return [Turn("system", system_prompt), *turns] if system_prompt and turns[0].role != "system" else turns


def find_opened_thought(tokenizer: PreTrainedTokenizerBase, prompt: Sequence[int]) -> str:
    """Return the mark with which the prompt opens a thought, as DeepSeek-R1's template does; usually ""."""
    found = _OPENED.search(str(tokenizer.decode(list(prompt[-16:]), clean_up_tokenization_spaces=False)))
    return found[0] if found else ""


def has_own_marks(tokenizer: PreTrainedTokenizerBase) -> bool:
    """Whether the model marks its thoughts with special tokens, which a decoder must not leave out."""
    return any(mark in str(tokenizer.chat_template) for mark in ("<|channel|>", "<|channel>"))


def decode_answer(tokenizer: PreTrainedTokenizerBase, ids: Sequence[int], continues: bool = False) -> str:
    """Decode sampled tokens. A thought stands between `<think>` and `</think>`, whatever marks the model has.

    Args: continues: they follow a prefill or code, so a space at their start counts. SentencePiece would drop it.
    """
    skips = not has_own_marks(tokenizer)
    decode = partial(tokenizer.decode, skip_special_tokens=skips, clean_up_tokenization_spaces=False)
    lead = _encode(tokenizer, "\n") if continues else []
    text = str(decode([*lead, *ids])).removeprefix(str(decode(lead)))
    return text if skips else normalise_thought_marks(text)


def normalise_thought_marks(text: str) -> str:
    """Replace the thought marks of GPT-OSS and Gemma 4 with `<think>` and `</think>`."""
    for mark, ours in _CHANNELS.items():
        text = text.replace(mark, ours)
    return text


def _encode_opening(tokenizer: PreTrainedTokenizerBase, text: str) -> list[int]:
    """Encode the start of a sequence: with the family's BOS token, but without the EOS that some families add."""
    ids = list(tokenizer.encode(text, add_special_tokens=True))
    return ids[:-1] if ids and ids[-1] == tokenizer.eos_token_id else ids


def format_plain_prompt(turns: Sequence[Turn]) -> str:
    """Format a conversation for a model without a chat template."""
    return "".join(map(_format_plain, turns))


def _format_plain(turn: Turn) -> str:
    if turn.role == "system":
        return f"{turn.text}\n\n"
    return f"{turn.text}\n" if turn.role == "assistant" else PLAIN_TASK + turn.text + PLAIN_ANSWER


def build_plain_template(tokenizer: PreTrainedTokenizerBase) -> str:
    """Return the plain form as a Jinja chat template, for runtimes that can ask a model in no other way."""
    has_bos = _encode_opening(tokenizer, "x")[:1] == [tokenizer.bos_token_id]
    template = "{{ bos_token }}" if has_bos else ""
    template += "{% for message in messages %}"
    for role in ("system", "user", "assistant"):
        before, _, behind = _format_plain(Turn(role, _PROBE)).partition(_PROBE)
        text = f"{json.dumps(before)} + message['content'] + {json.dumps(behind)}"
        template += "{% if message['role'] == '" + role + "' %}{{ " + text + " }}{% endif %}"
    return template + "{% endfor %}"


def render_text(tokenizer: PreTrainedTokenizerBase, text: str) -> list[int]:
    """Encode a text for SFT without a conversation. It gets the family's BOS and an end token, unless it has them."""
    ids = _encode(tokenizer, text.rstrip())
    if not {*ids[-1:]} & {*find_stop_token_ids(tokenizer), *list_middle_ends(tokenizer)}:
        ids = [*_encode(tokenizer, text), find_end_token_id(tokenizer)]
    start = _encode_opening(tokenizer, "x")[: -len(_encode(tokenizer, "x"))]
    return ids if ids[: len(start)] == start else start + ids


def _render_rest(tokenizer: PreTrainedTokenizerBase, text: str) -> list[int]:
    return [*_encode_continuation(tokenizer, text), find_end_token_id(tokenizer)]


def render_example(
    tokenizer: PreTrainedTokenizerBase,
    text: str,
    answer: str,
    system_prompt: str | None = None,
    before: Sequence[Turn] = (),
    form: Form | None = None,
) -> tuple[list[int], list[int]]:
    """Return the token ids of a prompt, as it is sampled from, and of its answer, as SFT learns it.

    Args: form: how the model will be asked. The answer begins with its prefill, or is the code for its gap.

    Raises:
        BadInput: the chat template does not take such a conversation, or has no room for the answer's thought.
    """
    if form is not None and form.gap:
        asked_ids = render_prompt(tokenizer, text, system_prompt, before, form)
        if form.infills:
            return asked_ids, [*_encode(tokenizer, answer), list_middle_ends(tokenizer)[0]]
        return asked_ids, _encode(tokenizer, answer + "\n")  # an end token here would teach it to stop in mid-code

    prompt = render_prompt(tokenizer, text, system_prompt, before)
    if form is not None and form.prefill:
        opened = render_prompt(tokenizer, text, system_prompt, before, form)
        rest = answer.removeprefix(form.prefill)
        if form.fills_gap and find_infill_format(tokenizer) and (gap := find_gap(text)):
            middle = rest.removesuffix("\n```")
            if not middle.startswith(gap.margin):
                middle = indent(middle, gap.margin)
            return opened, [*_encode(tokenizer, middle), int(tokenizer.eos_token_id)]
        return prompt, opened[len(prompt) :] + _render_rest(tokenizer, rest)  # no token spans the opening's end
    if not tokenizer.chat_template:
        return prompt, _render_rest(tokenizer, answer)

    # The template decides how an answer is written, so it renders the conversation without the answer and with it.
    turns = build_conversation(text, system_prompt, before)
    asked = _apply_chat_template(tokenizer, turns)
    behind, end = _find_ending(tokenizer)
    end = [*end[:-1], find_end_token_id(tokenizer)]
    answered = _apply_chat_template(tokenizer, [*turns, Turn("assistant", answer)])
    reply = _cut_prompt(asked, answered, answer).removesuffix(behind)

    whole = _encode(tokenizer, asked + reply)
    if whole[: len(prompt)] == prompt:
        return prompt, whole[len(prompt) :] + end
    return prompt, _encode_continuation(tokenizer, reply) + end  # no sampled token spans the boundary


def _cut_prompt(asked: str, whole: str, answer: str) -> str:
    """Return what the template's text of a conversation has behind the prompt."""
    found = _THOUGHT.match(answer)
    thought = (found[1] or found[2] or "").strip() if found else ""
    opened = _OPENED.search(asked)

    reply = None
    if whole.startswith(asked):
        reply = whole[len(asked) :]
    elif opened and whole.startswith(asked[: opened.start()]):
        reply = whole[opened.start() :]
        if reply.startswith("<think>"):  # and closes it at once, without the prompt's line end
            reply = reply.removeprefix("<think>").lstrip()
        else:  # thoughts of the past are left out, but this one is to be learnt
            reply = f"{thought}\n</think>\n\n{reply.lstrip()}"
    elif not found and (before := whole.rpartition(answer.strip() or "\0")[0]) and asked.startswith(before):
        reply = whole[len(before) :]  # the prompt ends in an empty thought that past answers lack, as in Gemma 4

    if reply is None or thought not in reply:
        raise BadInput(
            f"the model's chat template has no place for the thought of the answer {answer[:40]!r} behind a prompt "
            f"that ends in {asked[-30:]!r}: set model.chat_template_kwargs.enable_thinking to true, if the template "
            "knows it, or take the thoughts out of the answers"
        )
    return reply


def find_end_token_id(tokenizer: PreTrainedTokenizerBase) -> int:
    """Return the token with which answers are trained to end: the chat template's end of a turn, or else EOS.

    Qwen's base models have a chat template, but were not trained on its end token. An adapter leaves the output head
    frozen and can hardly teach it to them, so they end with EOS.
    """
    is_chat_model = tokenizer.chat_template and not find_infill_format(tokenizer)
    return _find_ending(tokenizer)[1][-1] if is_chat_model else int(tokenizer.eos_token_id)


def _find_ending(tokenizer: PreTrainedTokenizerBase) -> tuple[str, list[int]]:
    """Return the text that the chat template puts after an answer, and its token ids up to the end token."""
    turns = [Turn("user", "x"), Turn("assistant", _PROBE)]
    behind = _apply_chat_template(tokenizer, turns).rpartition(_PROBE)[2]
    special = {id for id, token in tokenizer.added_tokens_decoder.items() if token.special}
    special.update(tokenizer.all_special_ids)
    ids = _encode(tokenizer, behind)
    text = list(takewhile(lambda id: id not in special, ids))
    if marks := list(takewhile(special.__contains__, ids[len(text) :])):
        eos = int(tokenizer.eos_token_id)
        return behind, text + marks[: marks.index(eos) + 1 if eos in marks else 1]
    # GLM's answers end where the next turn begins.
    following = _encode(tokenizer, _apply_chat_template(tokenizer, [*turns, turns[0]]).rpartition(_PROBE)[2])[:1]
    ends = following and following[0] in special and following[0] != tokenizer.bos_token_id
    return behind, following if ends else [int(tokenizer.eos_token_id)]


def find_stop_token_ids(tokenizer: PreTrainedTokenizerBase, model_dir: str | Path | None = None) -> list[int]:
    """Return the sorted stop token ids: EOS, the template's end-of-turn token, those of generation_config.json, and
    those that end a filled-in middle."""
    end_of_turn = _find_ending(tokenizer)[1][-1:] if tokenizer.chat_template else []
    middle_ends = list_middle_ends(tokenizer)[1:] if find_infill_format(tokenizer) else ()  # of a base model
    ids = {int(tokenizer.eos_token_id), *end_of_turn, *middle_ends}

    file = Path(model_dir) / "generation_config.json" if model_dir is not None else None
    if file is not None and file.is_file():
        try:
            eos = json.loads(file.read_text(encoding="utf-8")).get("eos_token_id")
        except (ValueError, AttributeError) as e:
            raise BadInput(f"{file} is not a JSON object: {e}; repair or remove it") from e
        if isinstance(eos, list):
            ids.update(eos)
        elif eos is not None:
            ids.add(eos)
    return sorted(ids)


def find_stop_strings(tokenizer: PreTrainedTokenizerBase) -> list[str]:
    """Return the plain form's stop string, or none if the tokenizer has a chat template."""
    return [] if tokenizer.chat_template else [PLAIN_STOP]


def _encode(tokenizer: PreTrainedTokenizerBase, text: str) -> list[int]:
    return list(tokenizer.encode(text, add_special_tokens=False))


def _encode_continuation(tokenizer: PreTrainedTokenizerBase, text: str) -> list[int]:
    """Encode a text that follows other tokens, without the space that SentencePiece puts before a first word."""
    if len(_encode(tokenizer, "\n")) == 1:
        return _encode(tokenizer, text)
    return _encode(tokenizer, _LONE_CHARACTER + text)[len(_encode(tokenizer, _LONE_CHARACTER)) :]


def _apply_chat_template(tokenizer: PreTrainedTokenizerBase, turns: Sequence[Turn], images: int = 0) -> str:
    """Return the chat template's text of a conversation, up to where the model speaks if its turn is next.

    Args: images: the number of images that the last turn begins with.
    """
    from jinja2 import TemplateError

    messages: list[dict[str, Any]] = list(format_messages(turns))
    wants_thoughts, wants_parts = _examine_template(str(tokenizer.get_chat_template()))
    if wants_thoughts:
        messages = [_add_thought_keys(message) if message["role"] == "assistant" else message for message in messages]
    if images or wants_parts:
        messages = [{**message, "content": [{"type": "text", "text": message["content"]}]} for message in messages]
        messages[-1]["content"][:0] = [{"type": "image"}] * images
    try:
        return str(
            tokenizer.apply_chat_template(messages, tokenize=False, add_generation_prompt=turns[-1].role != "assistant")
        )
    except TemplateError as e:
        if turns[0].role != "system":
            raise BadInput(f"the model's chat template does not take this conversation: {e}") from e
    first, *others = turns[1:]  # some families (Gemma's first) refuse the system role
    return _apply_chat_template(tokenizer, [Turn(first.role, f"{turns[0].text}\n\n{first.text}"), *others], images)


@lru_cache(8)
def _examine_template(template: str) -> tuple[bool, bool]:
    """Return whether the template wants thoughts in separate fields, and whether it wants messages in parts."""
    return (
        bool(_TAKES_THOUGHTS.search(template) and not _FINDS_THOUGHTS.search(template)),
        bool(_TAKES_PARTS.search(template) and not _TAKES_TEXT.search(template)),
    )


def _add_thought_keys(message: dict[str, Any]) -> dict[str, Any]:
    """Return a message with its thought under the names that templates have for it."""
    found = _THOUGHT.match(message["content"])
    if not found:
        return message
    thought = (found[1] or found[2] or "").strip()
    reply = message["content"][found.end() :]
    return {**message, "content": reply, "reasoning_content": thought, "thinking": thought}
