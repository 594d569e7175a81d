"""Rewrites an exported model's chat template, so that other runtimes prompt the model as it was trained."""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

from haloforge.model.prompt_format import TEMPLATE_FILE
from haloforge.model.rendering import build_plain_template, load_tokenizer


def embed_prompt_settings(
    model: Path, variables: Mapping[str, Any], system_prompt: str | None, trust_remote_code: bool = False
) -> None:
    """Build a run's prompt settings into the chat template, which vLLM, llama.cpp and Ollama 0.30+ all read.

    Template variables are hard-coded, because runtimes would otherwise set `enable_thinking` themselves. The system
    prompt is only a default, for conversations that have none.
    """
    tokenizer = load_tokenizer(model, trust_remote_code)
    if _reasons_only_if_asked(tokenizer):
        variables = {"enable_thinking": False, **variables}

    lines = [f"set {name} = {_quote(value)}" for name, value in variables.items() if name.isidentifier()]
    if system_prompt:
        turn = _quote({"role": "system", "content": system_prompt})
        lines += ["if messages[0]['role'] != 'system'", f"set messages = [{turn}] + messages", "endif"]

    template = tokenizer.chat_template
    if isinstance(template, Mapping):  # some models have a second one, for tools
        template = template.get("default")
    if system_prompt and not template:
        template = build_plain_template(tokenizer)

    if template and lines:
        preamble = "".join("{% " + line + " %}" for line in lines)
        (model / TEMPLATE_FILE).write_text(preamble + template, encoding="utf-8")
    if (model / TEMPLATE_FILE).exists():
        _drop_other_copy(model / "tokenizer_config.json")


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
    if config.pop("chat_template", None):
        file.write_text(json.dumps(config, indent=2, ensure_ascii=False) + "\n", encoding="utf-8")
