"""docs/reference/config.md, made from the schemas. `make reference` writes it."""

from __future__ import annotations

import datetime
import json
import re
import types
from typing import Annotated, Any, Literal, Union, get_args, get_origin

from pydantic import BaseModel
from pydantic.fields import FieldInfo
from pydantic_core import PydanticUndefined

from haloforge.config.raft import CHANGEABLE_KEYS, IDENTITY_KEYS, RaftConfig
from haloforge.config.sft import SFT_CHANGEABLE_BLOCKS, SFT_CHANGEABLE_KEYS, SftConfig

DOCS_PATH = re.compile(r"docs/([\w/-]+\.md(?:#[\w-]+)?)")
PAGE_HEAD = """\
# Settings

<!-- Generated from the schemas by `make reference`. -->

A config is a YAML file (`--config`). Any key can also be typed: `--set training.learning_rate=2e-5`. Typed values
override the file, the file overrides what the run folder was started with, and that overrides the defaults. An unknown
key is refused, with the nearest known one, and a warning names a setting that has no effect beside the others.

[`haloforge config show`](cli.md#haloforge-config-show) prints the values that a run would have in this shell and
folder, each with its source, which may also be an environment variable. To leave out an existing run's values, add
`--set output_dir=new`. `config validate` looks at the file alone.

Keys marked * cannot change when a run is resumed; `--fresh` moves the old folder aside.

## RAFT: `haloforge raft train`

`model: NAME`, `verifier: NAME` and `placement: NAME` are short for `model.name`, `verifier.type` and `placement.mode`.

"""
SFT_HEAD = """
## SFT: `haloforge sft train`

On resuming, the content of model and data counts, not their paths. These keys are as in RAFT: {shared}.

"""


def build_reference() -> str:
    """The whole page. A row that RAFT and SFT share stands once."""
    raft, sft = list_rows(RaftConfig, "", is_starred), list_rows(SftConfig, "", is_starred_in_sft)
    shared = ", ".join(f"`{row.split('`')[1]}`" for row in sft if row in raft)
    own = [row for row in sft if row not in raft]
    return PAGE_HEAD + format_table(raft) + SFT_HEAD.format(shared=shared) + format_table(own)


def format_table(rows: list[str]) -> str:
    return "\n".join(["| key | type | default | what it does |", "|---|---|---|---|", *rows]) + "\n"


def list_rows(kind: type[BaseModel], prefix: str, star: Any) -> list[str]:
    lines = []
    for name, field in kind.model_fields.items():
        key, inside = prefix + name, field.annotation
        if isinstance(inside, type) and issubclass(inside, BaseModel):
            lines += list_rows(inside, f"{key}.", star)
        else:
            text = " ".join((field.description or "").split()).replace("|", "\\|")
            text = DOCS_PATH.sub(r"[docs](../\1)", text)
            lines.append(f"| `{key}`{' *' if star(key) else ''} | {_type(field)} | {_default(field)} | {text} |")
    return lines


def is_starred(key: str) -> bool:
    block, _, leaf = key.partition(".")
    return block in IDENTITY_KEYS and (block, leaf) not in CHANGEABLE_KEYS


def is_starred_in_sft(key: str) -> bool:
    block, _, leaf = key.partition(".")
    return block not in SFT_CHANGEABLE_BLOCKS and (block, leaf) not in SFT_CHANGEABLE_KEYS


def _default(field: FieldInfo) -> str:
    value = field.get_default(call_default_factory=True)
    assert value is not PydanticUndefined, field
    if isinstance(value, datetime.date):
        return "today"
    return "unset" if value is None else f"`{json.dumps(value, ensure_ascii=False)}`"


def _type(field: FieldInfo) -> str:
    bounds = [f"{word} {getattr(m, name):g}" for m in field.metadata for name, word in _BOUNDS if hasattr(m, name)]
    return ", ".join([_name(field.annotation), *bounds]).replace("|", "\\|")


_BOUNDS = (("ge", "≥"), ("gt", ">"), ("le", "≤"), ("lt", "<"))
_NAMES = {
    str: "text",
    int: "whole number",
    float: "number",
    bool: "true or false",
    datetime.date: "date",
    type(None): "",
}


def _name(annotation: Any) -> str:
    origin, inner = get_origin(annotation), get_args(annotation)
    if origin is Literal:
        return " | ".join(map(str, inner))
    if origin in (Union, types.UnionType):
        return " | ".join(name for name in map(_name, inner) if name)
    if origin is Annotated:
        found = [(c, m) for m in inner[1:] for c in _constraints(m)]
        bounds = [f"{word} {getattr(c, name):g}" for c, _ in found for name, word in _BOUNDS if hasattr(c, name)]
        return ", ".join([_name(inner[0]), *bounds])
    if origin is list and get_origin(inner[0]) is Literal:
        return f"list of {_name(inner[0])}"
    if origin in (tuple, list):
        return f"list of {'blocks' if get_origin(inner[0]) is dict else _name(inner[0]) + 's'}"
    if origin is dict:
        return f"name → {_NAMES.get(inner[1], 'value')}"
    return _NAMES[annotation]


def _constraints(metadata: Any) -> list[Any]:
    return list(metadata.metadata) if isinstance(metadata, FieldInfo) else [metadata]


if __name__ == "__main__":
    print(build_reference(), end="")
