"""Keeps converters from running Python code that comes with a model.

llama.cpp's converter passes `trust_remote_code=True` for some architectures, whatever the user has allowed.
"""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path
from typing import Any


def remove_model_code(model: Path) -> None:
    """Remove a model's Python files, and each `auto_map`, which may also name code on the hub.

    Args:
        model: a temporary copy of the model.
    """
    for file in model.rglob("*.py"):
        file.unlink()

    for file in model.rglob("*.json"):
        with suppress(ValueError):  # transformers cannot read it either
            text = file.read_bytes()
            without_code = json.loads(text, object_hook=_drop_auto_map)
            if without_code != json.loads(text):
                file.write_text(json.dumps(without_code, indent=2), encoding="utf-8")


def _drop_auto_map(config: dict[str, Any]) -> dict[str, Any]:
    if isinstance(config.get("auto_map"), dict | list):  # in a vocabulary, it is a token with its id
        del config["auto_map"]
    return config
