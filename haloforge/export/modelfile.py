"""Builds the Modelfile that Ollama needs to run an exported GGUF file.

Ollama uses Go templates. We derive one by rendering the model's Jinja template with marker strings, and replacing the
markers with Go placeholders.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

from jinja2 import TemplateError

from haloforge.export.tool_template import convert_tool_template, quote_for_go
from haloforge.model.infill import InfillFormat, find_infill_format, find_infill_tokens
from haloforge.model.metadata import read_context_length
from haloforge.model.rendering import find_stop_token_ids, load_tokenizer

OLLAMA_CONTEXT = 16_384
"""The context length to set, if the model supports it. Ollama's default is only 4096 tokens."""
_DATE = "haloforge-date"
"""A marker for today's date in a rendered template. It becomes Ollama's `{{ currentDate }}`."""


def build_modelfile(model: Path, file: str, template: Mapping[str, Any]) -> str:
    """Return a Modelfile with the model's template, default system prompt and stop words, and a long context."""
    tokenizer = load_tokenizer(model, template=template)
    lines = [f"FROM ./{file}"]
    go_template, system = convert_template(tokenizer) if tokenizer.chat_template else ("", "")
    if '"""' in system or system.endswith('"'):  # these quotes cannot be escaped in a Modelfile
        go_template = _put_default_into_template(go_template, "{{ " + quote_for_go(system) + " }}")
        system = ""

    if infill := _find_suffix_format(tokenizer):
        # Ollama prefers a template with `.Suffix` to the one in the GGUF file, so this one must keep the tool calls.
        has_tools = "tools" in str(tokenizer.chat_template)
        tool_template = convert_tool_template(partial(_render, tokenizer)) if has_tools else None
        if tool_template:
            go_template = tool_template.replace(_DATE, "{{ currentDate }}")
            system = ""
        elif has_tools and not find_infill_format(tokenizer):
            infill = None
    if infill:
        infill_template = infill.join("{{ .Prompt }}", "{{ .Suffix }}")
        chat_template = go_template or "{{ .Prompt }}"
        go_template = "{{ if .Suffix }}" + infill_template + "{{ else }}" + chat_template + "{{ end }}"

    if go_template:
        lines.append(f'TEMPLATE """{go_template}"""')
    if system:
        lines.append(f'SYSTEM """{system}"""')
    stops = [tokenizer.decode([token]) for token in find_stop_token_ids(tokenizer, model)]
    lines += [f'PARAMETER stop "{stop}"' for stop in stops if stop and '"' not in stop]
    context = read_context_length(model) or OLLAMA_CONTEXT
    lines.append(f"PARAMETER num_ctx {min(context, OLLAMA_CONTEXT)}")
    return "\n".join(lines) + "\n"


def _find_suffix_format(tokenizer: Any) -> InfillFormat | None:
    """Return the fill-in-the-middle format for requests with a `suffix`, even for a chat model with the FIM tokens.

    A reasoning model gets none, because Ollama would then no longer separate its reasoning from its answer.
    """
    is_reasoning_model = "think" in str(tokenizer.chat_template)
    return find_infill_format(tokenizer) if is_reasoning_model else find_infill_tokens(tokenizer)


def _render(tokenizer: Any, messages: list[dict[str, Any]], ask: bool = True, tools: Any = None) -> str:
    """Render the model's chat template, without the BOS token if llama.cpp will add that itself."""
    options = {"tokenize": False, "add_generation_prompt": ask, "tools": tools, "strftime_now": lambda _: _DATE}
    bos_token = tokenizer.bos_token if tokenizer.encode("a")[0] == tokenizer.bos_token_id else ""
    return str(tokenizer.apply_chat_template(messages, **options)).removeprefix(bos_token)


def convert_template(tokenizer: Any) -> tuple[str, str]:
    """Return the chat template for one question as a Go template, and the model's default system prompt."""
    system = "haloforge-system"
    user = "haloforge-user"
    answer = "haloforge-answer"

    def render(*turns: tuple[str, str], ask: bool = True) -> str:
        messages = [{"role": role, "content": content} for role, content in turns]
        return _render(tokenizer, messages, ask).replace(_DATE, "{{ currentDate }}")

    without_system = render(("user", user))
    go_template = without_system.replace(user, "{{ .Prompt }}")
    default_system = ""
    try:
        with_system = render(("system", system), ("user", user))
    except TemplateError:  # some templates refuse a system prompt
        with_system = ""

    # Comparing the two renderings shows what the template does without a system prompt.
    before, marker, after = with_system.partition(system)
    inserts_default = without_system.startswith(before) and without_system.removeprefix(before).endswith(after)
    omits_system_turn = after.endswith(without_system)
    if marker and inserts_default:
        default_system = without_system[len(before) : len(without_system) - len(after)]
        go_template = f"{before}{{{{ .System }}}}{after}".replace(user, "{{ .Prompt }}")
    elif marker and omits_system_turn:
        between = after.removesuffix(without_system)
        go_template = f"{{{{ if .System }}}}{before}{{{{ .System }}}}{between}{{{{ end }}}}{go_template}"
    if "{{ currentDate }}" in default_system:  # Ollama does not expand placeholders in a SYSTEM line
        go_template = _put_default_into_template(go_template, default_system)
        default_system = ""

    answer_end = render(("user", user), ("assistant", answer), ask=False).partition(answer)[2]
    return f"{go_template}{{{{ .Response }}}}{answer_end}", default_system


def _put_default_into_template(go_template: str, default: str) -> str:
    return go_template.replace("{{ .System }}", "{{ if .System }}{{ .System }}{{ else }}" + default + "{{ end }}")
