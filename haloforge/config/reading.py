"""Turns YAML, flags and `--set a.b=value` into a validated config. Errors name the file, the key and the value.

Each value remembers its layer. So `config show` can print its source, and a typed value without effect gets a warning.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from difflib import get_close_matches
from pathlib import Path
from typing import Any

from pydantic import BaseModel, ValidationError

import haloforge
from haloforge.config.blocks import Block, expand_short_form
from haloforge.config.languages import locate_languages
from haloforge.config.other_names import CUSTOM_TYPE, translate_keys
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.sealing import unseal_secrets
from haloforge.core.secrecy import hide_secrets, note_secrets
from haloforge.core.strict_yaml import parse_yaml
from haloforge.core.texts import read_text
from haloforge.migrations.settings import is_stored_config, upgrade_stored_settings

SUGGESTED_KEYS = {
    "output": "output_dir",
    "cycles": "raft.num_cycles",
    "samples_per_prompt": "raft.samples_per_prompt",
    "learning_rate": "training.learning_rate",
    "train_file": "data.train_file",
    "training.num_epochs": "training.epochs",
}
"""What people mean by some keys that do not exist, for the hint after an unknown key."""


@dataclass(frozen=True)
class ConfigLayer:
    """Values by dotted key (`a.b` → value), and a description of their source."""

    source: str
    values: Mapping[str, Any]


@dataclass(frozen=True)
class ResolvedConfig[ConfigT: Block]:
    """A validated config, and the source of every value that is not a default."""

    config: ConfigT
    sources: Mapping[str, str]
    file: Path | None = None
    """The config file that the command was given."""


def find_config(path: str) -> Path:
    """Find a config file among the user's inputs, or else among the shipped ones (`demo.yaml`, `configs/demo.yaml`)."""
    try:
        return paths.find_input(path, "config")
    except BadInput as missing:
        name = Path(path).name
        if Path(path).parent in (Path("."), Path("configs")) and (shipped_configs() / name).is_file():
            return shipped_configs() / name
        shipped = sorted(file.name for file in shipped_configs().glob("*.yaml"))
        raise BadInput(f"{missing}; haloforge comes with {', '.join(shipped)}") from None


def shipped_configs() -> Path:
    """The folder of configs that come with haloforge: inside the installed package, else in the checkout."""
    package = Path(haloforge.__path__[0])
    inside = package / "configs"
    return inside if inside.is_dir() else package.parent / "configs"


def resolve[ConfigT: Block](kind: type[ConfigT], layers: Iterable[ConfigLayer]) -> ResolvedConfig[ConfigT]:
    """Apply the layers over the defaults, later ones taking precedence, and validate the result.

    Raises BadInput with the source, the key, the given value and what is expected.
    """
    data: dict[str, Any] = {}
    sources: dict[str, str] = {}
    known = list_keys(kind)
    for layer in layers:
        for path, value in translate_keys(known, layer.source, layer.values).items():
            if (path, value) == (TYPE_KEY, CUSTOM_TYPE) and _names_users_code(str(_verifier_type(data))):
                continue  # an earlier layer has already named the class
            set_nested(data, path, value)
            sources = {key: source for key, source in sources.items() if not key.startswith(f"{path}.")}
            sources[path] = layer.source

    if _verifier_type(data) == CUSTOM_TYPE:
        raise BadInput(
            f"{sources[TYPE_KEY]}: verifier custom needs your class: verifier.class: package.module:Class, or "
            "file.py:Class"
        )

    data = unseal_secrets(data)
    note_secrets(data)
    try:
        resolved = ResolvedConfig(kind.model_validate(data), sources)
    except ValidationError as e:
        raise BadInput(_error_text(kind, e, sources)) from e

    if THRESHOLD_KEY in sources:
        _check_threshold(resolved.config.model_dump(), sources[THRESHOLD_KEY])
    return resolved


THRESHOLD_KEY = "raft.reward_threshold"
TYPE_KEY = "verifier.type"


def _check_threshold(config: Mapping[str, Any], source: str) -> None:
    """Built-in verifiers give rewards from 0 to 1. Only a user's own verifier can reach a threshold beyond that."""
    threshold = config["raft"]["reward_threshold"]
    verifier = config["verifier"]["type"]
    may_be_users_own = verifier == "chain" or _names_users_code(verifier)
    if threshold is not None and not may_be_users_own and not 0 <= threshold <= 1:
        raise BadInput(
            f"{source}: {THRESHOLD_KEY} must be at least 0 and less than or equal to 1 with verifier {verifier}, "
            f"got {threshold:g}"
        )


def _names_users_code(verifier: str) -> bool:
    return ":" in verifier or "." in verifier


def _verifier_type(data: Mapping[str, Any]) -> Any:
    block = data.get("verifier")
    return block.get("type") if isinstance(block, dict) else None


def load[ConfigT: Block](kind: type[ConfigT], file: Path | None, typed: Mapping[str, Any] | None = None) -> ConfigT:
    """Load a validated config from an optional YAML file, overridden by the `typed` values."""
    layers = [read_layer(file)] if file else []
    return resolve(kind, [*layers, ConfigLayer("typed", typed or {})]).config


def read_layer(file: Path) -> ConfigLayer:
    """Read a YAML file as a layer. Raises BadInput if it cannot be read or is not a mapping."""
    document = parse_yaml(read_text(file, "config"), str(file))
    if document is not None and not isinstance(document, dict):
        raise BadInput(f"{file} must contain keys and values, not a {type(document).__name__}")

    if document and is_stored_config(document):  # a run may have written it, in any release
        document = upgrade_stored_settings(document)

    values: dict[str, Any] = {}
    for name, block in (document or {}).items():
        for key, value in flatten({name: block}).items():
            if key in values and values[key] != value:
                raise BadInput(f"{file}: {key} is set twice, in its block and with dots; leave one of them out")
            values[key] = value
    return ConfigLayer(str(file), _resolve_beside(file.parent, values))


CODE_KEYS = ("verifier.type", "verifier.class", "episodes.tools", "episodes.environment")
"""The settings that may name a Python file, or for tools a JSON file."""
_FILE_SUFFIXES = (".py", ".json", ".jsonc")


def _resolve_beside(folder: Path, values: dict[str, Any]) -> dict[str, Any]:
    """Find the user's code beside the config: `checks.py:Class` becomes a path from the working directory."""

    def locate_in_stage(stage: Any) -> Any:
        if not isinstance(stage, dict):
            return stage
        return {key: locate(f"verifier.{key}", value) for key, value in stage.items()}

    def locate(key: str, value: Any) -> Any:
        if key == "languages":
            return locate_languages(folder, value)
        if key == "verifier.python" and isinstance(value, str) and value and (folder / value).exists():
            return str((folder / value).absolute())
        if key == "verifier.stages" and isinstance(value, list):
            return [locate_in_stage(stage) for stage in value]
        if key == "episodes.tools" and isinstance(value, list):
            return [locate(key, name) for name in value]
        if key not in CODE_KEYS or not isinstance(value, str):
            return value
        file_name = value if value.endswith(_FILE_SUFFIXES) else value.rpartition(":")[0]
        is_beside_config = (
            file_name.endswith(_FILE_SUFFIXES) and not Path(file_name).is_absolute() and (folder / file_name).is_file()
        )
        if not is_beside_config:
            return value
        return paths.format_path((folder / file_name).absolute()) + value.removeprefix(file_name)

    return {key: locate(key, value) for key, value in values.items()}


def flatten(data: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    """Flatten nested blocks to dotted keys. Short forms are expanded: `model: x` becomes `model.name`."""
    leaves: dict[str, Any] = {}
    for name, value in data.items():
        key = f"{prefix}{name}"
        if not prefix:
            value = expand_short_form(key, value)

        is_block = isinstance(value, dict) and value and key not in MAPPING_KEYS
        if is_block:
            leaves |= flatten(value, f"{key}.")
        else:
            leaves[key] = value
    return leaves


MAPPING_KEYS = ("verifier.args", "hardware.env", "evaluation.prompts", "columns", "data.columns", "languages")
"""Values that are mappings themselves and are replaced as a whole."""


def find_changed_values(kind: type[Block], values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values of a dumped config that differ from the schema's defaults, by dotted key."""
    method = {"method": values["method"]} if "method" in values else {}  # some defaults depend on it
    defaults = flatten(kind(**method).model_dump(mode="json") | kind().model_dump(include={"method"}))
    return {key: value for key, value in flatten(values).items() if key not in defaults or defaults[key] != value}


def format_config(resolved: ResolvedConfig[Any], defaults: bool = True) -> list[str]:
    """Format each value as `key: value  # source`, which is YAML that can be copied into a config."""
    values = flatten(hide_secrets(resolved.config.model_dump(mode="json"), ""))
    lines = []
    for key, value in values.items():
        source = _find_source(key, resolved.sources)
        if source or defaults:
            text = json.dumps(value, ensure_ascii=False)
            lines.append(f"{key}: {text}  # {source or 'default'}")
    return lines


def _find_source(key: str, sources: Mapping[str, str]) -> str | None:
    """Return the layer that set this key, or a block that contains it."""
    for set_key, source in sources.items():
        if key == set_key or key.startswith(f"{set_key}."):
            return source
    return None


def parse_setting(text: str, option: str = "--set", example: str = "training.learning_rate=2e-5") -> tuple[str, Any]:
    """Parse the `a.b=value` that was typed after `option`. The value is read as YAML."""
    path, equals, value = text.partition("=")
    if not equals or not path.strip():
        raise BadInput(f"{option} needs key=value, for example {option} {example}; got {quote_text(text)}")
    return path.strip(), parse_yaml(value, f"{option} {text}: the value")


def set_nested(data: dict[str, Any], path: str, value: Any) -> None:
    *parents, last = path.split(".")
    for name in parents:
        child = expand_short_form(name, data.get(name))
        data[name] = dict(child) if isinstance(child, dict) else {}
        data = data[name]
    data[last] = value


def _error_text(kind: type[BaseModel], error: ValidationError, sources: Mapping[str, str]) -> str:
    lines = []
    for problem in error.errors():
        where = ".".join(str(part) for part in problem["loc"])
        source = _find_source(where, sources)
        if not source:  # the error is about a whole block
            inner_sources = (sources[key] for key in sources if key.startswith(f"{where}."))
            source = next(inner_sources, "the config")

        if problem["type"] == "extra_forbidden":
            suggestions = (
                [SUGGESTED_KEYS[where]]
                if where in SUGGESTED_KEYS
                else get_close_matches(where, list_keys(kind), 1, 0.5)
            )
            hint = f"; did you mean {suggestions[0]!r}?" if suggestions else ""
            lines.append(f"{source}: unknown key {quote_text(where)}{hint}")
        else:
            got = "" if isinstance(problem["input"], dict) else f" (got {quote_text(problem['input'])})"
            lines.append(f"{source}: {where}: {problem['msg'].removeprefix('Value error, ')}{got}")
    return "\n  ".join(lines)


def list_keys(kind: type[BaseModel], prefix: str = "") -> list[str]:
    """Every key of a schema in dotted form, blocks included."""
    keys: list[str] = []
    for name, info in kind.model_fields.items():
        keys.append(prefix + name)
        if isinstance(info.annotation, type) and issubclass(info.annotation, BaseModel):
            keys += list_keys(info.annotation, f"{prefix}{name}.")
    return keys
