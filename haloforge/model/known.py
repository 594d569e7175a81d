"""The models in known.yaml, by family and version, and those that a LlamaHome project adds in .config/models.json."""

from __future__ import annotations

import difflib
import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import yaml

from haloforge.core.errors import BadInput
from haloforge.core.hub import is_hub_id
from haloforge.core.texts import read_text
from haloforge.model.architectures import SUPPORT, Support, name_architecture
from haloforge.model.shape import PROJECTIONS, ModelShape, parse_model_shape

SIZE_KEYS = ("hidden_size", "num_hidden_layers", "num_attention_heads", "num_key_value_heads", "intermediate_size")
COMMERCIAL_USE = {
    **dict.fromkeys(("Apache-2.0", "MIT", "DeepSeek", "Gemma", "Llama", "OpenRAIL-M"), True),
    "Qwen Research": False,
}
"""Whether a licence allows commercial use. The model makers' own licences allow it under conditions."""
PROJECT_REGISTRY = Path(".config/models.json")
"""The path of a LlamaHome project's own registry, relative to the working directory."""


@dataclass(frozen=True, slots=True)
class KnownModel:
    """A model that the registry knows."""

    family: str
    version: str
    id: str | None
    """The hub id; None if a project's registry names none."""
    config: Mapping[str, Any]
    """The sizes from the model's config.json; empty if they are not known."""
    documented_gb: float | None = None
    """The memory requirement that earlier documentation gave. haloforge's own estimate uses `config` instead."""
    targets: tuple[str, ...] = PROJECTIONS
    """The short names (such as `q_proj`) of the modules that get an adapter."""
    for_programs: bool = False
    """Whether it is a code model."""
    refused: str | None = None
    """Why haloforge cannot use it."""
    licence: str | None = None
    """A key of COMMERCIAL_USE; None if it is not known."""
    for_cpu: bool = False
    """Whether it is the first choice without a GPU."""

    @property
    def allows_commercial_use(self) -> bool:
        return self.licence is not None and COMMERCIAL_USE[self.licence]

    @property
    def name(self) -> str:
        return f"{self.family} {self.version}"

    @property
    def support(self) -> Support | None:
        """What works with this model's architecture; None if that has not been tested."""
        return SUPPORT.get(name_architecture(self.config))

    @property
    def shape(self) -> ModelShape | None:
        return parse_model_shape(self.config) if self.config else None

    @contextmanager
    def folder(self) -> Iterator[str]:
        """Yield a temporary folder with the model's config.json, for code that reads a model's sizes from a folder."""
        with TemporaryDirectory(prefix="haloforge-model-") as folder:
            (Path(folder) / "config.json").write_text(json.dumps(dict(self.config)), encoding="utf-8")
            yield folder


@dataclass(frozen=True, slots=True)
class ModelFamily:
    default: str
    """The version that is used if none is named."""
    models: Mapping[str, KnownModel]


def read_families(project: Path = PROJECT_REGISTRY) -> dict[str, ModelFamily]:
    """Return all families by name. Raises BadInput where the project's registry cannot be read."""
    families = dict(_read_own_registry())
    return _add_project(families, project) if project.is_file() else families


def list_models() -> list[KnownModel]:
    return [model for family in read_families().values() for model in family.models.values()]


def find_known_model(name: str, version: str | None = None) -> KnownModel | None:
    """Look up a model by family and version, or by hub id. Return None for a hub id that the registry lacks.

    Raises BadInput, with suggestions, for an unknown family or version.
    """
    families = read_families()
    family = families.get(name.lower())
    if family is None and version is None and is_hub_id(name):
        for model in list_models():
            if model.id and model.id.lower() == name.lower():
                return model
        return None

    if family is None:
        raise BadInput(f"no model family {name!r}; {_suggest_similar(name, families)}, or give a hub id, OWNER/NAME")
    version_key = (version or family.default).lower()
    if version_key not in family.models:
        raise BadInput(f"{name} has no version {version!r}; {_suggest_similar(version_key, family.models)}")
    return family.models[version_key]


def _suggest_similar(word: str, choices: Mapping[str, Any]) -> str:
    matches = difflib.get_close_matches(word.lower(), choices, 1)
    return f"did you mean {matches[0]!r}?" if matches else f"there are {', '.join(choices)}"


@cache
def _read_own_registry() -> Mapping[str, ModelFamily]:
    data = yaml.safe_load((Path(__file__).parent / "known.yaml").read_text(encoding="utf-8"))
    return {name: _parse_family(name, entry) for name, entry in data.items()}


def _parse_family(name: str, entry: Mapping[str, Any]) -> ModelFamily:
    """Parse a family of known.yaml. Each model is [hub id, documented GB, the SIZE_KEYS…, optional overrides]."""
    models = {}
    for version, (id_, documented_gb, *rest) in entry["models"].items():
        sizes = rest[: len(SIZE_KEYS)]
        overrides = dict(rest[len(SIZE_KEYS)]) if len(rest) > len(SIZE_KEYS) else {}
        refused = overrides.pop("refused", entry.get("refused"))
        licence = overrides.pop("licence", entry.get("licence"))
        targets = overrides.pop("lora", entry.get("lora"))
        models[version] = KnownModel(
            family=name,
            version=version,
            id=id_,
            config={**entry["config"], **dict(zip(SIZE_KEYS, sizes, strict=True)), **overrides},
            documented_gb=documented_gb,
            targets=tuple(targets or PROJECTIONS),
            for_programs=entry.get("code", False),
            refused=refused,
            licence=licence,
            for_cpu=entry.get("cpu", False),
        )
    return ModelFamily(entry["default"], models)


def _add_project(families: dict[str, ModelFamily], file: Path) -> dict[str, ModelFamily]:
    """Merge a LlamaHome project's registry into the families: versions, default versions and memory.

    A version that is new here needs its hub id, under `ids`, to be downloaded.
    """
    try:
        data = json.loads(read_text(file, "model registry"))
    except json.JSONDecodeError as e:
        raise BadInput(f"{file} is not valid JSON: {e}") from e
    entries = data.get("models", data) if isinstance(data, dict) else None
    if not isinstance(entries, dict) or not all(isinstance(entry, dict) for entry in entries.values()):
        raise BadInput(f"{file} must have an object for each model family")

    for name, entry in entries.items():
        family = families.get(name.lower(), ModelFamily("", {}))
        memory = _read_object_field(entry, "min_gpu_memory", file, name)
        ids = _read_object_field(entry, "ids", file, name)
        versions = entry.get("versions")
        if not isinstance(versions, list | dict | None):
            raise BadInput(f"{file}: versions of {name} must be a list")

        models = dict(family.models)
        for version in dict.fromkeys([*map(str, versions or ()), *memory, *ids]):
            model = models.get(version) or KnownModel(name.lower(), version, id=None, config={})
            models[version] = replace(
                model, id=ids.get(version, model.id), documented_gb=memory.get(version, model.documented_gb)
            )

        default = str(entry.get("default_version") or family.default or next(iter(models), ""))
        if default not in models:
            raise BadInput(f"{file}: the default_version {default!r} of {name} is not one of its versions")
        families[name.lower()] = ModelFamily(default, models)
    return families


def _read_object_field(entry: Mapping[str, Any], key: str, file: Path, name: str) -> Mapping[str, Any]:
    value = entry.get(key) or {}
    if not isinstance(value, dict):
        raise BadInput(f"{file}: {key} of {name} must be an object with a value for each version")
    return value
