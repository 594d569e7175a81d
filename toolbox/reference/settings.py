"""docs/reference/config.md: every setting with its default, its range and the description in its schema."""

from __future__ import annotations

import datetime
import json
import re
import textwrap
from collections.abc import Callable, Iterator
from typing import Any, Literal, get_args, get_origin

from pydantic import BaseModel
from pydantic.fields import FieldInfo

from haloforge.config.raft import CHANGEABLE_KEYS, IDENTITY_KEYS, RaftConfig
from haloforge.config.sft import SFT_CHANGEABLE_BLOCKS, SFT_CHANGEABLE_KEYS, SftConfig

BOUNDS = {"ge": "≥", "gt": ">", "le": "≤", "lt": "<"}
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

Keys marked * cannot change when a run is resumed; `--fresh` moves the old folder aside. Behind the default stand a
number's range and the other choices. `haloforge config schema` prints the exact types, for editors that check YAML.

## RAFT: `haloforge raft train`

`model: NAME`, `verifier: NAME` and `placement: NAME` are short for `model.name`, `verifier.type` and `placement.mode`.

### Core settings

A run needs a model and tasks, and most runs set nothing but these keys.
"""
CORE_KEYS = (
    "model.name",
    "prompts",
    "verifier.type",
    "output_dir",
    "evaluation.prompts",
    "raft.num_cycles",
    "raft.objective",
    "raft.samples_per_prompt",
    "generation.max_new_tokens",
    "generation.temperature",
    "training.learning_rate",
    "lora.r",
)
ADVANCED_HEAD = "### Advanced settings\n"
SFT_HEAD = """\
## SFT: `haloforge sft train`

On resuming, the content of model and data counts, not their paths.
"""


def build_settings_page() -> str:
    """The whole page. A row that RAFT and SFT share stands once."""
    raft = {key: describe(field) for key, field in list_fields(RaftConfig)}
    sft = {key: describe(field) for key, field in list_fields(SftConfig)}

    core = {key: raft[key] for key in CORE_KEYS}
    advanced = {key: cells for key, cells in raft.items() if key not in core}
    only_in_sft = {key: cells for key, cells in sft.items() if cells != raft.get(key)}
    shared = ", ".join(format_key(key, is_fixed_in_sft) for key in sft if key not in only_in_sft)

    parts = [
        PAGE_HEAD,
        format_table(core, is_fixed_in_raft),
        ADVANCED_HEAD,
        format_table(advanced, is_fixed_in_raft),
        SFT_HEAD,
        textwrap.fill(f"These keys are as in RAFT: {shared}.", 120) + "\n",
        format_table(only_in_sft, is_fixed_in_sft),
    ]
    return "\n".join(parts)


def list_fields(schema: type[BaseModel], prefix: str = "") -> Iterator[tuple[str, FieldInfo]]:
    for name, field in schema.model_fields.items():
        if isinstance(field.annotation, type) and issubclass(field.annotation, BaseModel):
            yield from list_fields(field.annotation, f"{prefix}{name}.")
        else:
            yield prefix + name, field


def is_fixed_in_raft(block: str, leaf: str) -> bool:
    return block in IDENTITY_KEYS and (block, leaf) not in CHANGEABLE_KEYS


def is_fixed_in_sft(block: str, leaf: str) -> bool:
    return block not in SFT_CHANGEABLE_BLOCKS and (block, leaf) not in SFT_CHANGEABLE_KEYS


def format_key(key: str, is_fixed: Callable[[str, str], bool]) -> str:
    block, _, leaf = key.partition(".")
    return f"`{key}`\\*" if is_fixed(block, leaf) else f"`{key}`"


def format_table(described: dict[str, str], is_fixed: Callable[[str, str], bool]) -> str:
    rows = [f"| {format_key(key, is_fixed)} | {cells} |" for key, cells in described.items()]
    return "\n".join(["| key | default | what it does |", "|---|---|---|", *rows]) + "\n"


def describe(field: FieldInfo) -> str:
    """The cells of a setting's row behind its key."""
    allowed = ", ".join(choice for choice in list_allowed(field) if choice != str(field.default))
    default = f"{format_default(field)} ({allowed})" if allowed else format_default(field)
    text = " ".join((field.description or "").split()).replace("|", "\\|")
    text = DOCS_PATH.sub(r"[docs](../\1)", text)
    return f"{default} | {text}"


def format_default(field: FieldInfo) -> str:
    value = field.get_default(call_default_factory=True)
    if isinstance(value, datetime.date):
        return "today"
    if value is None:
        return "unset"
    text = value if isinstance(value, str) else json.dumps(value)
    return f"`{text}`"


def list_allowed(described: Any) -> list[str]:
    """The bounds and choices of a field, a type or a constraint. A boolean is named only beside other choices."""
    if isinstance(described, FieldInfo):
        return [text for part in (*described.metadata, described.annotation) for text in list_allowed(part)]
    if get_origin(described) is Literal:
        return [str(choice) for choice in get_args(described)]
    if parts := get_args(described):
        allowed = [text for part in parts for text in list_allowed(part)]
        return [*allowed, "true", "false"] if bool in parts else allowed
    return [f"{sign}{getattr(described, name):.10g}" for name, sign in BOUNDS.items() if hasattr(described, name)]
