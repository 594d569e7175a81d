"""The one place where a prompt and an answer become token ids: SFT, sampling, training and benchmark all use it.

If the model has a chat template, that decides the format, including the generation prompt. The answer that SFT learns
is the part of the rendered conversation that follows the prompt. Without a template, the plain form is used:

    [system prompt, blank line]
    ### Task
    <prompt text>
    ### Answer
    <answer><EOS>

In the plain form an answer also ends at the stop string "\\n### Task", so that a base model which goes on to invent the
next task still stops. Sampled answers are not rendered here: they are trained on their sampled token ids, never on a
re-encoding of their text. A "thought" is a reasoning trace.
"""

from __future__ import annotations

import inspect
import json
import logging
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache, partial
from itertools import batched, takewhile
from pathlib import Path
from textwrap import indent
from typing import TYPE_CHECKING, Any, NamedTuple

from haloforge.config.blocks import TEMPLATE_TEXT_KEY
from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.gaps import find_gap
from haloforge.core.progress import log_progress
from haloforge.core.records import NO_TOOL_USE, Form, Task, ToolCall, ToolUse, Turn
from haloforge.judge.api.tasks import add_call_ids, format_messages, format_server_messages
from haloforge.model.infill import find_infill_format, find_infill_tokens, list_middle_ends
from haloforge.model.metadata import read_config, read_json_object
from haloforge.model.plain_format import PLAIN_STOP, PLAIN_TEMPLATE, PLAIN_TURNS, is_plain

if TYPE_CHECKING:
    from transformers import PreTrainedTokenizerBase

_BATCH_PROMPTS = 256
_PROBE = "haloforge-probe-7c1f"
"""A unique placeholder for a message, to find what a chat template writes around it."""
PROBE_CALL = Turn("assistant", "", (ToolCall("probe_7c1f", '{"key_7c1f": "value_7c1f"}', "call07c1f"),))
PROBE_RESULT = Turn("tool", "result_7c1f", tool_name="probe_7c1f", call_id="call07c1f")
"""A made-up call and its result, to find what a chat template does with them."""
_LONE_CHARACTER = "\U0010fffd"
"""A private-use character, which no token merges with the text after it."""
_OPEN_THOUGHT = re.compile(r"<think>\s*\Z")
"""Matches a prompt that ends with an open `<think>`."""
_EMPTY_THOUGHT = re.compile(r"(?:<think>\s*</think>|<\|channel>thought\s*<channel\|>)\s*\Z")
"""Matches a prompt that turns thinking off by ending with an empty thought."""
_THOUGHT = re.compile(r"\s*(?:<think>(.*?)|(.*?)^)</think>\s*", re.S | re.M)
"""Matches the thought at the start of an answer. Its `<think>` is absent if the prompt ended with that tag."""
_CHANNELS = {
    "<|channel|>analysis<|message|>": "<think>\n",
    "<|end|><|start|>assistant<|channel|>final<|message|>": "\n</think>\n\n",
    "<|channel|>final<|message|>": "",
    "<|channel>thought\n": "<think>\n",
    "<channel|>": "</think>\n\n",
}
"""Maps the thought markers of GPT-OSS and Gemma 4 to their replacements in an answer's text."""
_TAKES_THOUGHTS = re.compile(r"reasoning_content|[.'\"]thinking\b")
"""Matches a template that reads the thought from a separate field."""
_FINDS_THOUGHTS = re.compile(r"split\(\s*['\"]</think>")
"""Matches a template that splits the thought out of the answer's text."""

_TAKES_PARTS = re.compile(r"\bin \w+(?:\.content|\[['\"]content['\"]\])")
"""Matches a template that iterates over a message's parts: images and texts."""
_TAKES_TEXT = re.compile(r"\bis (?:not )?string\b")
"""Matches a template that accepts a plain string as well as a list of parts."""
_JOINS_ARGUMENTS = re.compile(r"\+\s*[\w.\[\]'\"]+arguments(?:['\"]\])?\s*\+")
"""Matches a template that adds a call's arguments to a text as they are, as DeepSeek's do."""

_templates_with_tools: set[str] = set()
"""The chat templates that are known to write calls and results."""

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

    The pad token may be EOS, so labels must never be masked by token id: an EOS that ends an answer is trained on.

    Args:
        template: variables for the chat template, and optionally another template (`ModelBlock.template`).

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

    if tokenizer.chat_template is None:  # some vision models keep it in a separate file
        tokenizer.chat_template = read_json_object(Path(model_dir) / "chat_template.json").get("chat_template")
    if tokenizer.pad_token_id is None:
        tokenizer.pad_token = tokenizer.eos_token
    tokenizer.padding_side = "right"

    variables = dict(template or {})
    tokenizer.chat_template = variables.pop(TEMPLATE_TEXT_KEY, tokenizer.chat_template)
    if variables:
        reserved = {*inspect.signature(tokenizer.apply_chat_template).parameters} - {"tools", "documents"}
        if conflicts := sorted(reserved & {*variables}):
            raise BadInput(
                f"model.chat_template_kwargs has {', '.join(conflicts)}, which haloforge decides itself; expected "
                "variables of the model's chat template, such as enable_thinking"
            )
        tokenizer.apply_chat_template = partial(tokenizer.apply_chat_template, **variables)
    return tokenizer


def warn_of_unused_variables(tokenizer: PreTrainedTokenizerBase, names: Iterable[str]) -> None:
    """Warn about variables of model.chat_template_kwargs that the chat template does not use."""
    template = str(tokenizer.get_chat_template()) if tokenizer.chat_template else ""
    unused = [name for name in names if not re.search(rf"\b{re.escape(name)}\b", template)]
    if unused:
        log.warning(
            "model.chat_template_kwargs: %s has no effect, because the model's chat template %s",
            ", ".join(unused),
            "never mentions it" if template else "is missing",
        )


def _tokenizer_class(folder: Path) -> Any:
    """Return the tokenizer class from TOKENIZER_CLASSES if the folder's config agrees with it, else AutoTokenizer."""
    import transformers

    model_config = read_config(folder)
    tokenizer_config = read_json_object(folder / "tokenizer_config.json")
    model_type = str(model_config.get("model_type"))
    saved_class = str(tokenizer_config.get("tokenizer_class")).removesuffix("Fast")

    # SmolLM2 is a Llama with GPT-2's tokenizer.
    name = saved_class if (model_type, saved_class) == ("llama", "GPT2Tokenizer") else TOKENIZER_CLASSES.get(model_type)
    has_remote_code = "auto_map" in model_config or "auto_map" in tokenizer_config
    if name is None or has_remote_code or name not in (saved_class, "TokenizersBackend"):
        name = "AutoTokenizer"
    return getattr(transformers, name)


def render_prompt(
    tokenizer: PreTrainedTokenizerBase,
    text: str,
    system_prompt: str | None = None,
    before: Sequence[Turn] = (),
    form: Form | None = None,
    images: int = 0,
    tool_use: ToolUse = NO_TOOL_USE,
) -> list[int]:
    """Return the token ids of a prompt, up to where the model's output begins.

    Args:
        images: the number of images before the text; each is one token here.
        before: the earlier turns. A system message among them replaces `system_prompt`.
        form: a prompt form other than plain chat, such as a prefill or fill-in-the-middle.

    Raises:
        BadInput: the chat template does not take such a conversation.
    """
    # A gap uses fill-in-the-middle tokens if possible. Otherwise the code before it becomes a prefill.
    if form is not None and form.gap:
        infill = find_infill_tokens(tokenizer) if form.infills else None
        if infill:
            return _encode_opening(tokenizer, infill.join(form.gap.before, form.gap.after))
        form = Form(prefill=f"```{form.gap.language}\n{form.gap.before}")

    if form is not None and form.fills_gap:
        infill = find_infill_format(tokenizer)
        gap = find_gap(text) if infill else None
        if infill and gap:
            return _encode_opening(tokenizer, infill.join(gap.before, gap.after))
    if form is not None and form.continues:
        return _encode_opening(tokenizer, text + form.prefill)
    if form is not None and form.prefill:
        ids = render_prompt(tokenizer, text, system_prompt, before, images=images, tool_use=tool_use)
        return ids + encode_continuation(tokenizer, _find_answer_header(tokenizer) + form.prefill)

    turns = build_conversation(text, system_prompt, before, tool_use)
    if tokenizer.chat_template:
        return _encode(tokenizer, format_conversation(tokenizer, turns, images, tool_use.schemas))
    if images:
        raise BadInput("the model has no chat template, which would say where images go in a prompt")
    return _encode_opening(tokenizer, format_plain_prompt(turns))


def render_task(
    tokenizer: PreTrainedTokenizerBase, task: Task, system_prompt: str | None, form: Form | None = None
) -> list[int]:
    """Call `render_prompt` with the parts of a task."""
    return render_prompt(tokenizer, task.text, system_prompt, task.before, form, len(task.images), task.tool_use)


def _find_answer_header(tokenizer: PreTrainedTokenizerBase) -> str:
    """Return what the chat template puts between the prompt and an answer, such as a channel or an empty thought."""
    if not tokenizer.chat_template:
        return ""
    prompt_text = format_conversation(tokenizer, [Turn("user", "x")])
    conversation_text = format_conversation(tokenizer, [Turn("user", "x"), Turn("assistant", _PROBE)])
    try:
        return _cut_prompt(prompt_text, conversation_text, _PROBE).rpartition(_PROBE)[0]
    except BadInput:  # the template writes a finished conversation differently from its prompt
        return "\n</think>\n\n" if _OPEN_THOUGHT.search(prompt_text) else ""


def count_prompt_tokens(
    tokenizer: PreTrainedTokenizerBase,
    tasks: Sequence[Task],
    system_prompt: str | None,
    forms: Sequence[Form | None],
) -> list[int]:
    """Return the length of `render_prompt` for each task. Plain chat prompts are encoded in batches, for speed."""
    shown = log_progress(tasks, "counted the tokens of", "prompts")
    if not tokenizer.chat_template or any(forms):
        return [len(render_task(tokenizer, task, system_prompt, form)) for task, form in zip(shown, forms, strict=True)]

    def format_task(task: Task) -> str:
        turns = build_conversation(task.text, system_prompt, task.before, task.tool_use)
        return format_conversation(tokenizer, turns, len(task.images), task.tool_use.schemas)

    lengths: list[int] = []
    for batch in batched(shown, _BATCH_PROMPTS):
        texts = [format_task(task) for task in batch]
        lengths += map(len, tokenizer(texts, add_special_tokens=False, return_attention_mask=False)["input_ids"])
    return lengths


def build_conversation(
    text: str, system_prompt: str | None, before: Sequence[Turn], tool_use: ToolUse = NO_TOOL_USE
) -> list[Turn]:
    """Return the earlier turns and the prompt, with the system prompt first unless the task has its own."""
    turns = [*before, Turn("user", text), *tool_use.turns]
    return [Turn("system", system_prompt), *turns] if system_prompt and turns[0].role != "system" else turns


def find_opened_thought(tokenizer: PreTrainedTokenizerBase, prompt: Sequence[int]) -> str:
    """Return the `<think>` that ends the prompt, as in DeepSeek-R1's template, or "" if there is none."""
    ending = str(tokenizer.decode(list(prompt[-16:]), clean_up_tokenization_spaces=False))
    match = _OPEN_THOUGHT.search(normalise_thought_marks(ending))
    return match[0] if match else ""


def has_thought_tokens(tokenizer: PreTrainedTokenizerBase) -> bool:
    """Whether the model marks its thoughts with special tokens, which a decoder must not leave out."""
    return any(mark in str(tokenizer.chat_template) for mark in ("<|channel|>", "<|channel>"))


def decode_answer(tokenizer: PreTrainedTokenizerBase, ids: Sequence[int], continues: bool = False) -> str:
    """Decode sampled tokens. A thought is put between `<think>` and `</think>`, whatever markers the model uses.

    Args:
        continues: the tokens follow a prefill or code, so a leading space counts. SentencePiece would drop it.
    """
    skips_special = not has_thought_tokens(tokenizer)
    decode = partial(tokenizer.decode, skip_special_tokens=skips_special, clean_up_tokenization_spaces=False)
    leading_ids = _encode(tokenizer, "\n") if continues else []
    text = str(decode([*leading_ids, *ids])).removeprefix(str(decode(leading_ids)))
    return text if skips_special else normalise_thought_marks(text)


def normalise_thought_marks(text: str) -> str:
    """Replace the thought marks of GPT-OSS and Gemma 4 with `<think>` and `</think>`."""
    for mark, replacement in _CHANNELS.items():
        text = text.replace(mark, replacement)
    return text


def _encode_opening(tokenizer: PreTrainedTokenizerBase, text: str) -> list[int]:
    """Encode the start of a sequence: with the family's BOS token, but without the EOS that some families add."""
    ids = list(tokenizer.encode(text, add_special_tokens=True))
    return ids[:-1] if ids and ids[-1] == tokenizer.eos_token_id else ids


def format_plain_prompt(turns: Sequence[Turn]) -> str:
    """Format a conversation for a model without a chat template."""
    return "".join(map(_format_plain, turns))


def _format_plain(turn: Turn) -> str:
    if turn.calls:
        raise BadInput("the conversation has tool calls, which need a model with a chat template")
    before, after = PLAIN_TURNS.get(turn.role, PLAIN_TURNS["user"])
    return before + turn.text + after


def build_plain_template(tokenizer: PreTrainedTokenizerBase) -> str:
    """Return the plain form as a Jinja chat template, for runtimes that can only prompt through a template."""
    has_bos = _encode_opening(tokenizer, "x")[:1] == [tokenizer.bos_token_id]
    return "{{ bos_token }}" + PLAIN_TEMPLATE if has_bos else PLAIN_TEMPLATE


def render_text(tokenizer: PreTrainedTokenizerBase, text: str) -> list[int]:
    """Encode a text for SFT without a conversation. It gets the family's BOS and an end token, unless it has them."""
    ids = _encode(tokenizer, text.rstrip())
    end_ids = {*find_stop_token_ids(tokenizer), *list_middle_ends(tokenizer)}
    if not ids or ids[-1] not in end_ids:
        ids = [*_encode(tokenizer, text), find_end_token_id(tokenizer)]
    bos_ids = _encode_opening(tokenizer, "x")[: -len(_encode(tokenizer, "x"))]
    return ids if ids[: len(bos_ids)] == bos_ids else bos_ids + ids


def _render_rest(tokenizer: PreTrainedTokenizerBase, text: str) -> list[int]:
    """Encode the remainder of an answer, and append the end token."""
    return [*encode_continuation(tokenizer, text), find_end_token_id(tokenizer)]


def render_example(
    tokenizer: PreTrainedTokenizerBase,
    text: str,
    answer: str,
    system_prompt: str | None = None,
    before: Sequence[Turn] = (),
    form: Form | None = None,
    tool_use: ToolUse = NO_TOOL_USE,
    calls: tuple[ToolCall, ...] = (),
) -> tuple[list[int], list[int]]:
    """Return the token ids of a prompt, exactly as for sampling, and those of its answer, as SFT learns it.

    Args:
        form: how the model will be prompted. The answer begins with the form's prefill, or is the code for its gap.
        calls: the tool calls that follow the answer's text.

    Raises:
        BadInput: the chat template does not take such a conversation, or has no room for the answer's thought.
    """
    if form is not None and form.gap:
        gap_prompt = render_prompt(tokenizer, text, system_prompt, before, form)
        if form.infills:
            return gap_prompt, [*_encode(tokenizer, answer), list_middle_ends(tokenizer)[0]]
        return gap_prompt, _encode(tokenizer, answer + "\n")  # an end token would teach stopping in mid-code

    prompt = render_prompt(tokenizer, text, system_prompt, before, tool_use=tool_use)
    if form is not None and form.prefill:
        prefilled_prompt = render_prompt(tokenizer, text, system_prompt, before, form, tool_use=tool_use)
        rest = answer.removeprefix(form.prefill)
        uses_infill = form.fills_gap and find_infill_format(tokenizer)
        gap = find_gap(text) if uses_infill else None
        if gap:
            middle = rest.removesuffix("\n```")
            if not middle.startswith(gap.margin):
                middle = indent(middle, gap.margin)
            return prefilled_prompt, [*_encode(tokenizer, middle), int(tokenizer.eos_token_id)]
        # The prefill and the rest are encoded separately, as in sampling, so no token spans the boundary.
        return prompt, prefilled_prompt[len(prompt) :] + _render_rest(tokenizer, rest)
    if calls:
        require_tool_turns(tokenizer)
    if not tokenizer.chat_template:
        return prompt, _render_rest(tokenizer, answer)

    # The template decides how an answer is written, so it renders the conversation without the answer and with it.
    turns = build_conversation(text, system_prompt, before, tool_use)
    prompt_text = format_conversation(tokenizer, turns, schemas=tool_use.schemas)
    closing_text, end_ids = _find_ending(tokenizer)
    end_ids = [*end_ids[:-1], find_end_token_id(tokenizer)]
    answered = [*turns, Turn("assistant", answer, calls)]
    conversation_text = format_conversation(tokenizer, answered, schemas=tool_use.schemas)
    reply = _cut_prompt(prompt_text, conversation_text, answer)
    if calls and not reply.endswith(closing_text):  # GPT-OSS and others end a call with a token of its own
        reply = reply.rstrip()
        end_ids = []
    elif calls and not closing_text:  # GLM ends a turn with the token that opens the next one, here a result
        with_result = format_conversation(tokenizer, [*answered, PROBE_RESULT], schemas=tool_use.schemas)
        opening_ids = _encode(tokenizer, with_result.removeprefix(conversation_text))[:1]
        if with_result.startswith(conversation_text) and opening_ids[0] in tokenizer.added_tokens_decoder:
            end_ids = opening_ids
    reply = reply.removesuffix(closing_text)

    all_ids = _encode(tokenizer, prompt_text + reply)
    if all_ids[: len(prompt)] == prompt:
        return prompt, all_ids[len(prompt) :] + end_ids
    # A token spans the boundary between prompt and answer, which cannot happen in sampling: encode them separately.
    return prompt, encode_continuation(tokenizer, reply) + end_ids


def _cut_prompt(prompt: str, conversation: str, answer: str) -> str:
    """Return the part of the rendered conversation that follows the rendered prompt.

    Raises:
        BadInput: the template drops the answer's thought, or the conversation does not continue the prompt.
    """
    thought_match = _THOUGHT.match(answer)
    thought = _extract_thought(thought_match) if thought_match else ""
    open_tag = _OPEN_THOUGHT.search(prompt)

    reply = None
    if conversation.startswith(prompt):
        reply = conversation[len(prompt) :]
    elif open_tag and conversation.startswith(prompt[: open_tag.start()]):
        reply = conversation[open_tag.start() :]
        if reply.startswith("<think>"):  # the template opens the thought too, but with other whitespace
            reply = reply.removeprefix("<think>").lstrip()
        else:  # the template drops past thoughts, but this one must be learnt
            reply = f"{thought}\n</think>\n\n{reply.removeprefix('</think>').lstrip()}"
    elif not thought_match:
        # The prompt may end in an empty thought that past answers lack, as in Gemma 4.
        before_answer = conversation.rpartition(answer.strip())[0] if answer.strip() else _EMPTY_THOUGHT.sub("", prompt)
        if before_answer and prompt.startswith(before_answer) and conversation.startswith(before_answer):
            reply = conversation[len(before_answer) :]

    if reply is None or thought not in reply:
        raise BadInput(
            f"the model's chat template has no place for the thought of the answer {quote_text(answer[:40])} behind a "
            f"prompt that ends in {quote_text(prompt[-30:])}: set model.chat_template_kwargs.enable_thinking to true, "
            "if the template knows it, or take the thoughts out of the answers"
        )
    return reply


def _extract_thought(match: re.Match[str]) -> str:
    """Return the thought in a match of `_THOUGHT`, with or without its opening tag."""
    return (match[1] or match[2] or "").strip()


def find_end_token_id(tokenizer: PreTrainedTokenizerBase) -> int:
    """Return the token with which answers are trained to end: the chat template's end of a turn, or else EOS.

    Qwen's base models have a chat template, but were not trained on its end token. An adapter leaves the output head
    frozen and can hardly teach them that token, so they end with EOS.
    """
    is_chat_model = tokenizer.chat_template and not find_infill_format(tokenizer)
    return _find_ending(tokenizer).token_ids[-1] if is_chat_model else int(tokenizer.eos_token_id)


class _Ending(NamedTuple):
    """What a chat template puts after an answer."""

    text: str
    token_ids: list[int]
    """The tokens up to and including the end token."""


def _find_ending(tokenizer: PreTrainedTokenizerBase) -> _Ending:
    turns = [Turn("user", "x"), Turn("assistant", _PROBE)]
    closing_text = format_conversation(tokenizer, turns).rpartition(_PROBE)[2]
    all_special_ids = {id for id, token in tokenizer.added_tokens_decoder.items() if token.special}
    all_special_ids.update(tokenizer.all_special_ids)

    # Keep the plain tokens, and then the special ones up to EOS, or only the first if EOS is not among them.
    ids = _encode(tokenizer, closing_text)
    text_ids = list(takewhile(lambda id: id not in all_special_ids, ids))
    special_ids = list(takewhile(lambda id: id in all_special_ids, ids[len(text_ids) :]))
    if special_ids:
        eos = int(tokenizer.eos_token_id)
        count = special_ids.index(eos) + 1 if eos in special_ids else 1
        return _Ending(closing_text, text_ids + special_ids[:count])

    # GLM's answers end where the next turn begins.
    next_turn_text = format_conversation(tokenizer, [*turns, turns[0]]).rpartition(_PROBE)[2]
    next_turn_ids = _encode(tokenizer, next_turn_text)[:1]
    is_end_token = next_turn_ids and next_turn_ids[0] in all_special_ids and next_turn_ids[0] != tokenizer.bos_token_id
    return _Ending(closing_text, next_turn_ids if is_end_token else [int(tokenizer.eos_token_id)])


def find_stop_token_ids(tokenizer: PreTrainedTokenizerBase, model_dir: str | Path | None = None) -> list[int]:
    """Return the sorted ids of all stop tokens.

    They are EOS, the template's end-of-turn token, those in generation_config.json, and the end-of-middle tokens.
    """
    end_of_turn = _find_ending(tokenizer).token_ids[-1:] if tokenizer.chat_template else []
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
    """Return the plain form's stop string, or none if the tokenizer has a chat template of its own."""
    return [PLAIN_STOP] if is_plain(tokenizer.chat_template) else []


def _encode(tokenizer: PreTrainedTokenizerBase, text: str) -> list[int]:
    return list(tokenizer.encode(text, add_special_tokens=False))


def encode_continuation(tokenizer: PreTrainedTokenizerBase, text: str) -> list[int]:
    """Encode a text that follows other tokens, without the space that SentencePiece puts before a first word."""
    if len(_encode(tokenizer, "\n")) == 1:
        return _encode(tokenizer, text)
    return _encode(tokenizer, _LONE_CHARACTER + text)[len(_encode(tokenizer, _LONE_CHARACTER)) :]


def require_tool_turns(tokenizer: PreTrainedTokenizerBase) -> None:
    """Raise BadInput unless the chat template writes tool calls and their results. Many drop them without an error.

    TRL's `supports_tool_calling` would load torch, and does not say which of the two is lost.
    """
    remedy = "use a model that was made for tools, or set model.chat_template"
    if not tokenizer.chat_template:
        raise BadInput(f"{tokenizer.name_or_path} has no chat template, which tool calls need; {remedy}")
    template = str(tokenizer.get_chat_template())
    if template in _templates_with_tools:
        return

    subject = f"the chat template of {tokenizer.name_or_path}"
    try:
        text = _apply_template(tokenizer, [Turn("user", "x"), PROBE_CALL, PROBE_RESULT])
    except (BadInput, TypeError) as e:
        raise BadInput(f"{subject} refuses tool calls or their results ({e.__cause__ or e}); {remedy}") from e

    marks = {"tool calls": "value_7c1f", "the results of tools": PROBE_RESULT.text}
    dropped = [name for name, mark in marks.items() if mark not in text]
    if dropped:
        raise BadInput(f"{subject} drops {' and '.join(dropped)}; {remedy}")
    _templates_with_tools.add(template)


def shows_schemas(tokenizer: PreTrainedTokenizerBase, schemas: Sequence[str]) -> bool:
    """Whether the chat template tells the model of these functions."""
    question = [Turn("user", "x")]
    if not tokenizer.chat_template:
        return False
    return format_conversation(tokenizer, question, schemas=schemas) != format_conversation(tokenizer, question)


def warn_of_unshown_schemas(tokenizer: PreTrainedTokenizerBase, tool_uses: Iterable[ToolUse]) -> None:
    schemas = next((tool_use.schemas for tool_use in tool_uses if tool_use.schemas), ())
    if schemas and not shows_schemas(tokenizer, schemas):
        log.warning('the model does not see the functions in "tools", because no chat template of it shows them')


def format_conversation(
    tokenizer: PreTrainedTokenizerBase, turns: Sequence[Turn], images: int = 0, schemas: Sequence[str] = ()
) -> str:
    """Render a conversation with the chat template, adding the generation prompt unless the assistant spoke last.

    Args:
        images: the number of images that the user's last message begins with.
        schemas: see `ToolUse.schemas`.
    """
    if any(turn.calls for turn in turns):
        require_tool_turns(tokenizer)
    return _apply_template(tokenizer, turns, images, schemas)


def _apply_template(
    tokenizer: PreTrainedTokenizerBase, turns: Sequence[Turn], images: int = 0, schemas: Sequence[str] = ()
) -> str:
    from jinja2 import TemplateError

    wants_thoughts, wants_parts, wants_json_text = _examine_template(str(tokenizer.get_chat_template()))
    messages = format_server_messages(turns) if wants_json_text else format_messages(add_call_ids(turns))
    if wants_thoughts:
        messages = [_add_thought_keys(message) if message["role"] == "assistant" else message for message in messages]
    if images or wants_parts:
        messages = [{**message, "content": [{"type": "text", "text": message["content"]}]} for message in messages]
        question = next(message for message in reversed(messages) if message["role"] == "user")
        question["content"][:0] = [{"type": "image"}] * images

    # Without schemas, `tools` may still come from model.chat_template_kwargs.
    options: dict[str, Any] = {"tools": [json.loads(schema) for schema in schemas]} if schemas else {}
    is_prompt = turns[-1].role != "assistant"
    try:
        return str(tokenizer.apply_chat_template(messages, tokenize=False, add_generation_prompt=is_prompt, **options))
    except TemplateError as e:
        if turns[0].role != "system":
            raise BadInput(f"the model's chat template does not take this conversation: {e}") from e

    # Some families, such as the first Gemma, refuse the system role: prepend its text to the first message.
    first, *others = turns[1:]
    merged = replace(first, text=f"{turns[0].text}\n\n{first.text}")
    return _apply_template(tokenizer, [merged, *others], images, schemas)


@lru_cache(8)
def _examine_template(template: str) -> tuple[bool, bool, bool]:
    """Return whether the template wants thoughts in separate fields, messages in parts, and arguments as a text."""
    wants_thoughts = bool(_TAKES_THOUGHTS.search(template) and not _FINDS_THOUGHTS.search(template))
    wants_parts = bool(_TAKES_PARTS.search(template) and not _TAKES_TEXT.search(template))
    wants_json_text = bool(_JOINS_ARGUMENTS.search(template) and not _TAKES_TEXT.search(template))
    return wants_thoughts, wants_parts, wants_json_text


def _add_thought_keys(message: dict[str, Any]) -> dict[str, Any]:
    """Move a message's thought into the separate fields that chat templates read."""
    match = _THOUGHT.match(message["content"])
    if not match:
        return message
    thought = _extract_thought(match)
    reply = message["content"][match.end() :]
    return {**message, "content": reply, "reasoning_content": thought, "thinking": thought}
