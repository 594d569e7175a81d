"""Builds the Modelfile with which Ollama asks an exported model as it was trained, or warns that it cannot."""

from __future__ import annotations

import logging
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.records import Turn
from haloforge.export import go_template
from haloforge.export.llama_cpp import RELEASE
from haloforge.export.transitions import MARK, TOOL, find_transitions, mark_date
from haloforge.model.infill import InfillFormat, find_infill_format, find_infill_tokens
from haloforge.model.metadata import read_config, read_context_length, read_text_config
from haloforge.model.rendering import find_stop_strings, find_stop_token_ids, format_conversation, load_tokenizer

log = logging.getLogger("haloforge")

OLLAMA_CONTEXT = 16_384
"""The context length to set, if the model supports it. Ollama's default is only 4096 tokens."""
_QUESTION = [Turn("user", "x")]
_TAKES_THOUGHTS = re.compile(r"reasoning_content|\bthinking\b")


@dataclass
class _Chat:
    """How Ollama holds a conversation with a model."""

    template: str = ""
    system: str = ""
    """The default system prompt."""
    renderer: str = ""
    parser: str = ""
    """The names of Ollama's own code for a family, where a template cannot write its prompts or read its answers."""
    limits: list[str] = field(default_factory=list)
    """What it cannot do as in training."""


def build_modelfile(model: Path, file: str, template: Mapping[str, Any], stop: Sequence[str] = ()) -> str:
    """Return a Modelfile with the model's template, default system prompt and stop words, and a long context.

    Args:
        template: the variables of the chat template.
        stop: the stop strings of the training.
    """
    variables = {**template, "strftime_now": mark_date}
    tokenizer = load_tokenizer(model, template=variables)
    chat = _convert_chat(model, tokenizer, variables) if tokenizer.chat_template else _Chat()
    _warn_of_limits(model, chat)

    infill = _find_suffix_format(tokenizer, chat)
    if infill:
        infill_template = infill.join("{{ .Prompt }}", "{{ .Suffix }}")
        chat_template = chat.template or "{{ .Prompt }}"
        chat.template = "{{ if .Suffix }}" + infill_template + "{{ else }}" + chat_template + "{{ end }}"

    lines = [f"FROM ./{file}"]
    if chat.template:
        lines.append(f'TEMPLATE """{chat.template}{go_template.write_definitions(chat.template)}"""')
    if chat.system:
        lines.append(f'SYSTEM """{chat.system}"""')
    if chat.renderer:
        lines.append(f"RENDERER {chat.renderer}")
    if chat.parser:
        lines.append(f"PARSER {chat.parser}")

    stop_tokens = [tokenizer.decode([token]) for token in find_stop_token_ids(tokenizer, model)]
    for text in filter(_can_quote, [*stop_tokens, *find_stop_strings(tokenizer), *stop]):
        quotes = '"""' if "\n" in text or '"' in text else '"'
        lines.append(f"PARAMETER stop {quotes}{text}{quotes}")
    # Ollama's default of 1.1 holds back names that stand in the prompt, which code and calls must repeat.
    lines.append("PARAMETER repeat_penalty 1")
    context = read_context_length(model) or OLLAMA_CONTEXT
    lines.append(f"PARAMETER num_ctx {min(context, OLLAMA_CONTEXT)}")
    return "\n".join(lines) + "\n"


def _convert_chat(model: Path, tokenizer: Any, variables: Mapping[str, Any]) -> _Chat:
    jinja = str(tokenizer.get_chat_template())
    prompt = format_conversation(tokenizer, _QUESTION)
    thinks = "think>" in jinja and not prompt.rstrip().endswith("</think>")
    transitions = find_transitions(tokenizer, thinks)
    chat = _Chat(go_template.write_conversation(transitions), transitions.find_default_system_prompt())

    # A request with `think: false` gets the prompt that turns reasoning off, if the template has one.
    if thinks and "enable_thinking" in jinja:
        without_thoughts = load_tokenizer(model, template={**variables, "enable_thinking": False})
        other = find_transitions(without_thoughts, thinks)
        if other.texts != transitions.texts:
            other_template = go_template.write_conversation(other)
            chat.template = go_template.choose("and .IsThinkSet (not .Think)", other_template, chat.template)
        if other.find_default_system_prompt() != chat.system:
            chat.system = ""
    chat.template = go_template.declare_tags(transitions, thinks) + chat.template

    # The template has the default system prompt too, so it needs no line of its own that might garble it.
    is_system_lost = bool(chat.system) and (MARK in chat.system or not _can_quote(chat.system))
    if is_system_lost:
        chat.system = ""
    if transitions.has_xml_calls:
        chat.parser = "qwen3.5" if thinks else "qwen3-coder"

    prompt_with_tools = _format_with_tools(tokenizer)
    if "<|turn>model\n" in prompt:
        chat.renderer = "gemma4-large" if prompt.endswith("<channel|>") else "gemma4-small"
        chat.parser = "gemma4" if "<|think|>" in prompt else "gemma4-no-thinking"
    elif "<tools>\n<function>\n<name>" in prompt_with_tools and "think>" not in jinja:
        chat.renderer = "qwen3-coder"
        chat.parser = "qwen3-coder"
    if chat.renderer:
        chat.limits.append("write prompts with tools exactly as in training")
        if is_system_lost:
            log.warning("a Modelfile cannot hold the quotes in this system prompt: send it to Ollama with each request")
        return chat

    if not transitions.covers_chats:
        chat.limits.append("write a conversation as in training")
    if prompt_with_tools != prompt and not transitions.call:
        chat.limits.append("offer it tools")
    is_harmony = "<|channel|>" in jinja  # Ollama knows this format of gpt-oss
    if _TAKES_THOUGHTS.search(jinja) and "think>" not in jinja and not is_harmony:
        chat.limits.append("separate its thought from its answer")
    return chat


def _format_with_tools(tokenizer: Any) -> str:
    try:
        return format_conversation(tokenizer, _QUESTION, schemas=[TOOL])
    except (BadInput, TypeError):  # the template expects more of a schema
        return ""


def _warn_of_limits(model: Path, chat: _Chat) -> None:
    model_type = str(read_config(model).get("model_type"))
    if model_type.startswith("qwen3_5") and read_text_config(model).get("mtp_num_hidden_layers"):
        log.warning("Ollama 0.24 cannot load this model's layer for multi-token prediction: use Ollama 0.30 or later")
    if model_type.startswith("qwen4_exp"):
        log.warning("Ollama 0.24 cannot load this architecture: use the server of llama.cpp %s or later", RELEASE)

    if model_type == "gemma4":
        differing = "prompts with tools" if chat.renderer else "all prompts"
        log.warning(
            "every version of Ollama asks a Gemma 4 in its own way, so %s may differ from training's. llama.cpp's "
            "server reads the template in the GGUF file",
            differing,
        )
    elif chat.limits:
        log.warning(
            "with this model's chat template, Ollama before 0.30 cannot %s. Use llama.cpp's server, or Ollama 0.30 or "
            "later with only the Modelfile's FROM and PARAMETER lines: both then read the template in the GGUF file",
            " or ".join(chat.limits),
        )


def _find_suffix_format(tokenizer: Any, chat: _Chat) -> InfillFormat | None:
    """Return the fill-in-the-middle format for requests with a `suffix`, even for a chat model with the FIM tokens.

    A chat model gets none if Ollama would parse the code as an answer. Nor does it if our template has limits, because
    Ollama 0.30 prefers a template with `.Suffix` to the one in the GGUF file.
    """
    is_reasoning_model = "think" in str(tokenizer.chat_template)
    if is_reasoning_model or chat.parser or chat.limits:
        return find_infill_format(tokenizer)
    return find_infill_tokens(tokenizer)


def _can_quote(text: str) -> bool:
    """Whether a Modelfile can hold this text, since it has no way to escape quotes."""
    return bool(text) and '"""' not in text and not text.startswith('"') and not text.endswith('"')
