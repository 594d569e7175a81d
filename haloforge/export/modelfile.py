"""The Modelfile with which Ollama runs an exported GGUF file.

Ollama's templates are Go templates. They are derived by filling in the model's own Jinja template with markers.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

from jinja2 import TemplateError

from haloforge.export.tool_template import convert_tool_template, quote_for_go
from haloforge.model.checkpoint import read_context_length
from haloforge.model.infill import InfillFormat, find_infill_format, find_infill_tokens
from haloforge.model.rendering import find_stop_token_ids, load_tokenizer

OLLAMA_CONTEXT = 16_384
"""Tokens of a conversation, where the model can hold so many. Ollama's default is 4096."""
_DATE = "haloforge-date"
"""Marks where a template has today's date, which Ollama fills in on the day of the question."""


def build_modelfile(model: Path, file: str, template: Mapping[str, Any]) -> str:
    """Return a Modelfile with the model's template, default system prompt and stop words, and a long context."""
    tokenizer = load_tokenizer(model, template=template)
    lines = [f"FROM ./{file}"]
    asked, system = convert_template(tokenizer) if tokenizer.chat_template else ("", "")
    if '"""' in system or system.endswith('"'):  # a Modelfile has no way to escape them
        asked = _put_default_into_template(asked, "{{ " + quote_for_go(system) + " }}")
        system = ""
    if infill := _find_suffix_format(tokenizer):
        # Ollama prefers a template with `.Suffix` to the one in the GGUF file, so this one must keep the tool calls.
        has_tools = "tools" in str(tokenizer.chat_template)
        if has_tools and (conversation := convert_tool_template(partial(_render, tokenizer))):
            asked = conversation.replace(_DATE, "{{ currentDate }}")
            system = ""
        elif has_tools and not find_infill_format(tokenizer):
            infill = None
    if infill:
        middle = infill.join("{{ .Prompt }}", "{{ .Suffix }}")
        asked = "{{ if .Suffix }}" + middle + "{{ else }}" + (asked or "{{ .Prompt }}") + "{{ end }}"
    if asked:
        lines.append(f'TEMPLATE """{asked}"""')
    if system:
        lines.append(f'SYSTEM """{system}"""')
    stops = [tokenizer.decode([token]) for token in find_stop_token_ids(tokenizer, model)]
    lines += [f'PARAMETER stop "{stop}"' for stop in stops if stop and '"' not in stop]
    lines.append(f"PARAMETER num_ctx {min(read_context_length(model) or OLLAMA_CONTEXT, OLLAMA_CONTEXT)}")
    return "\n".join(lines) + "\n"


def _find_suffix_format(tokenizer: Any) -> InfillFormat | None:
    """Return the format for an editor's requests with a `suffix`, also for a chat model that has the tokens for it.

    A reasoning model gets none, because Ollama would then no longer separate its reasoning from its answer.
    """
    return (find_infill_format if "think" in str(tokenizer.chat_template) else find_infill_tokens)(tokenizer)


def _render(tokenizer: Any, messages: list[dict[str, Any]], ask: bool = True, tools: Any = None) -> str:
    """Fill in the model's chat template, without the first token where llama.cpp adds that by itself."""
    options = {"tokenize": False, "add_generation_prompt": ask, "tools": tools, "strftime_now": lambda _: _DATE}
    first = tokenizer.bos_token if tokenizer.encode("a")[0] == tokenizer.bos_token_id else ""
    return str(tokenizer.apply_chat_template(messages, **options)).removeprefix(first)


def convert_template(tokenizer: Any) -> tuple[str, str]:
    """Return the chat template for one question as a Go template, and the model's default system prompt."""
    system = "haloforge-system"
    user = "haloforge-user"
    answer = "haloforge-answer"

    def render(*turns: tuple[str, str], ask: bool = True) -> str:
        messages = [{"role": role, "content": content} for role, content in turns]
        return _render(tokenizer, messages, ask).replace(_DATE, "{{ currentDate }}")

    plain = render(("user", user))
    asked = plain.replace(user, "{{ .Prompt }}")
    default = ""
    try:
        told = render(("system", system), ("user", user))
    except TemplateError:  # some templates refuse a system prompt
        told = ""
    before, found, behind = told.partition(system)
    if found and plain.startswith(before) and plain.endswith(behind) and len(plain) >= len(before + behind):
        default = plain[len(before) : len(plain) - len(behind)]
        asked = f"{before}{{{{ .System }}}}{behind}".replace(user, "{{ .Prompt }}")
    elif found and behind.endswith(plain):
        between = behind.removesuffix(plain)
        asked = f"{{{{ if .System }}}}{before}{{{{ .System }}}}{between}{{{{ end }}}}{asked}"
    if "{{ currentDate }}" in default:  # Ollama fills in nothing in a system prompt
        asked = _put_default_into_template(asked, default)
        default = ""
    end = render(("user", user), ("assistant", answer), ask=False).partition(answer)[2]
    return f"{asked}{{{{ .Response }}}}{end}", default


def _put_default_into_template(asked: str, default: str) -> str:
    return asked.replace("{{ .System }}", "{{ if .System }}{{ .System }}{{ else }}" + default + "{{ end }}")
