"""Rewrites an exported model's chat template, so that other runtimes prompt the model as it was trained."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

from jinja2 import TemplateError

from haloforge.config import RaftConfig
from haloforge.model.prompt_format import TEMPLATE_FILE
from haloforge.model.rendering import build_plain_template, load_tokenizer
from haloforge.model.tool_results import ResultEncoder


def embed_prompt_settings(model: Path, config: RaftConfig, learnt_conversations: bool) -> None:
    """Build a run's prompt settings into the chat template, which vLLM, llama.cpp and Ollama 0.30+ all read.

    Template variables are hard-coded, because runtimes would otherwise set `enable_thinking` themselves. The system
    prompt is only a default, for conversations that have none.

    Args:
        learnt_conversations: if so, a model without a template gets the plain form as one.
    """
    tokenizer = load_tokenizer(model, config.model.trust_remote_code)
    variables = config.model.chat_template_kwargs
    if _reasons_only_if_asked(tokenizer):
        variables = {"enable_thinking": False, **variables}
    lines = [f"set {name} = {_quote(value)}" for name, value in variables.items() if name.isidentifier()]

    system_prompt = config.generation.system_prompt
    if system_prompt:
        lines += _write_default_system_prompt(tokenizer, system_prompt)

    own_template = tokenizer.chat_template
    if isinstance(own_template, Mapping):  # some models have a second one, for tools
        own_template = own_template.get("default")
    template = own_template
    if not template and (learnt_conversations or system_prompt):
        template = build_plain_template(tokenizer)
    elif config.episodes.has_tools:
        template = _find_episode_template(model, config) or template

    if template and (lines or template != own_template):
        preamble = "".join("{% " + line + " %}" for line in lines)
        (model / TEMPLATE_FILE).write_text(preamble + template, encoding="utf-8")
    if (model / TEMPLATE_FILE).exists():
        _drop_other_copy(model / "tokenizer_config.json")


def _write_default_system_prompt(tokenizer: Any, system_prompt: str) -> list[str]:
    """Return the Jinja statements that give a conversation the system prompt, unless it has one."""
    system_turn = {"role": "system", "content": system_prompt}
    lines = ["if messages[0]['role'] != 'system'", f"set messages = [{_quote(system_turn)}] + messages", "endif"]
    if not tokenizer.chat_template:
        return lines

    try:
        tokenizer.apply_chat_template([system_turn, {"role": "user", "content": "x"}], tokenize=False)
    except TemplateError:  # it refuses the role, so training put the text before the first message
        content = """messages[0]['content'] + "\\n\\n" + messages[1]['content']"""
        lines.append("set messages = [{'role': 'user', 'content': " + content + "}] + messages[2:]")
    return lines


def _find_episode_template(model: Path, config: RaftConfig) -> str | None:
    """Return TRL's variant of the template if the run's episodes needed it, because the model's own rewrites turns."""
    variant = ResultEncoder(str(model), config.model).training_template
    if variant is None:
        return None
    # Only transformers knows the tags that mark the assistant's tokens. Their whitespace control must stay.
    variant = re.sub(r"(\{%-?\s*)generation\b", r"\1if true", variant)
    return re.sub(r"(\{%-?\s*)endgeneration\b", r"\1endif", variant)


def _reasons_only_if_asked(tokenizer: Any) -> bool:
    """Whether the template has reasoning off by default, as in Gemma 4. llama.cpp would turn it on."""
    if "enable_thinking" not in str(tokenizer.chat_template):
        return False
    question = [{"role": "user", "content": "x"}]
    render = partial(tokenizer.apply_chat_template, question, tokenize=False, add_generation_prompt=True)
    return bool(render() == render(enable_thinking=False))


def _quote(value: Any) -> str:
    """Write the value as a Jinja literal."""
    if isinstance(value, Mapping):
        entries = [f"{_quote(key)}: {_quote(inner)}" for key, inner in value.items()]
        return "{" + ", ".join(entries) + "}"
    if isinstance(value, (list, tuple)):
        return f"[{', '.join(map(_quote, value))}]"
    return "none" if value is None else json.dumps(value, ensure_ascii=False, default=str)


def _drop_other_copy(file: Path) -> None:
    """Remove the chat template from this config file, because llama.cpp's converter would prefer that copy."""
    config = json.loads(file.read_text(encoding="utf-8"))
    if "chat_template" in config:  # even a null there hides the file
        del config["chat_template"]
        file.write_text(json.dumps(config, indent=2, ensure_ascii=False) + "\n", encoding="utf-8")
