"""Writes a run's way of prompting into the exported model's own chat template.

vLLM, llama.cpp and Ollama from 0.30 on all read that template, and the Modelfile is derived from it. So whoever runs
the model gets the prompt that it was trained and measured with.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

from haloforge.model.rendering import load_tokenizer


def fix_prompt(
    model: Path, variables: Mapping[str, Any], system_prompt: str | None, trust_remote_code: bool = False
) -> None:
    """Variables are fixed, because runtimes set `enable_thinking` by themselves. The system prompt is a default."""
    tokenizer = load_tokenizer(model, trust_remote_code)
    variables = {"enable_thinking": False, **variables} if _reasons_only_if_asked(tokenizer) else variables
    lines = [f"set {name} = {_quote(value)}" for name, value in variables.items() if name.isidentifier()]
    if system_prompt:
        turn = _quote({"role": "system", "content": system_prompt})
        lines += ["if messages[0]['role'] != 'system'", f"set messages = [{turn}] + messages", "endif"]
    template = tokenizer.chat_template if lines else None
    if isinstance(template, Mapping):  # some models have a second one, for tools
        template = template.get("default")
    if template:
        preamble = "".join("{% " + line + " %}" for line in lines)
        (model / "chat_template.jinja").write_text(preamble + template, encoding="utf-8")
        _drop_other_copy(model / "tokenizer_config.json")


def _reasons_only_if_asked(tokenizer: Any) -> bool:
    """Tell whether the template has reasoning off by default, as Gemma 4's has. llama.cpp would turn it on."""
    if "enable_thinking" not in str(tokenizer.chat_template):
        return False
    question = [{"role": "user", "content": "x"}]
    render = partial(tokenizer.apply_chat_template, question, tokenize=False, add_generation_prompt=True)
    return bool(render() == render(enable_thinking=False))


def _quote(value: Any) -> str:
    """Write the value as a Jinja literal."""
    if isinstance(value, Mapping):
        return "{" + ", ".join(f"{_quote(key)}: {_quote(one)}" for key, one in value.items()) + "}"
    if isinstance(value, (list, tuple)):
        return f"[{', '.join(map(_quote, value))}]"
    return "none" if value is None else json.dumps(value, ensure_ascii=False, default=str)


def _drop_other_copy(file: Path) -> None:
    """Remove the chat template from this config file, because llama.cpp's converter would prefer that copy."""
    config = json.loads(file.read_text(encoding="utf-8"))
    if config.pop("chat_template", None):
        file.write_text(json.dumps(config, indent=2, ensure_ascii=False) + "\n", encoding="utf-8")
