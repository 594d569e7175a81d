"""Turns Python arguments into a command's settings.

Tasks and verifiers that are Python objects are written to `OUTPUT.inputs/`, beside the output. As ordinary files, they
can be sent to other nodes, and the command line can resume or export the run.
Error messages are reworded to name Python arguments instead of command-line flags.
"""

from __future__ import annotations

import hashlib
import inspect
import json
import os
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import wraps
from pathlib import Path
from typing import Any

from pydantic import BaseModel

from haloforge import config as schema
from haloforge.config import ConfigLayer, RaftConfig, ResolvedConfig, SftConfig
from haloforge.core.errors import BadInput, HaloforgeError
from haloforge.core.files import format_json_line, stop_on_write_error, write_text
from haloforge.judge.api.importers import drop_padding, drop_table_nulls, is_row_file, is_sql_row, name_source
from haloforge.judge.api.sql import refuse_address
from haloforge.judge.api.tasks import convert_types
from haloforge.judge.api.verifiers import (
    CLASS_NAME,
    OBJECT_NAME,
    VERIFIERS,
    Verifier,
    choose_unread,
    digest_behaviour,
    format_object_module,
    format_verifier_module,
)
from haloforge.run.folders.output import PYTHON_SOURCE, resolve_config

Config = str | os.PathLike[str] | Mapping[str, Any] | RaftConfig | SftConfig | None
Tasks = str | os.PathLike[str] | Iterable[Mapping[str, Any] | str | os.PathLike[str]]
VerifierLike = str | Mapping[str, Any] | Verifier | type[Verifier] | Callable[..., Any] | Sequence[Any]
ToolsLike = str | Sequence[str | Callable[..., Any]]
EnvironmentLike = str | Callable[[], Any] | Mapping[str, Callable[[], Any]]

PATH_FIELDS = ("database", "image", "images")
"""The fields of a row that may name files. In a list of rows, they are relative to the working directory."""

OTHER_SPELLINGS = {
    "--tasks": "tasks",
    "--data": "tasks",
    "--validation-data": "eval_tasks",
    "--model": "model",
    "--checkpoint": "sft_checkpoint",
    "--output": "output_dir",
    "--samples": 'raft={"samples_per_prompt": …}',
    "--skip-bad": 'verifier={"skip_bad": True}',
    "--no-check": "check=False",
}
"""Command-line flag → how to write it in Python, for functions that have no parameter of the flag's name."""
_FLAG = re.compile(r"\b(?:haloforge|pip) [a-z][^`;\n]*|(?<![^\s(])--[a-z][a-z-]*")
"""Matches a lone flag such as `--fresh`, or a whole `haloforge …` or `pip …` command, whose flags are not reworded."""


class Settings[ConfigT: RaftConfig | SftConfig]:
    """A config file, and the values that override it."""

    def __init__(self, kind: type[ConfigT], config: Config, keywords: Mapping[str, Any]) -> None:
        self._kind = kind
        self._file = os.fspath(config) if isinstance(config, str | os.PathLike) else None
        if isinstance(config, BaseModel):
            config = config.model_dump(mode="json", exclude_unset=True)
        if not (config is None or self._file or isinstance(config, Mapping)):
            raise BadInput(f"config is {config!r}; expected the path of a YAML file, or a dict")

        config_values = schema.flatten(_convert_paths(config)) if isinstance(config, Mapping) else {}
        self.values = config_values | schema.flatten(_convert_paths(keywords))
        """The overriding values, by dotted key."""

    def resolve_alone(self) -> ConfigT:
        """Validate and return the settings, ignoring any that are stored in an existing output folder."""
        layers = [schema.read_layer(schema.find_config(self._file))] if self._file else []
        return schema.resolve(self._kind, [*layers, ConfigLayer(PYTHON_SOURCE, self.values)]).config

    def resolve_with_folder(self, fresh: bool) -> ResolvedConfig[ConfigT]:
        """Validate and return the settings, taking an existing output folder into account unless `fresh` is set."""
        return resolve_config(self._kind, self._file, self.values, fresh, PYTHON_SOURCE)

    def add_tasks(self, key: str, tasks: Tasks | None, output: Path) -> None:
        """Set `key` to the tasks' file, writing the file first if `tasks` are rows.

        Call `add_verifier` first: null fields are kept in the rows only for a reward function or an environment.
        """
        if isinstance(tasks, str | os.PathLike):
            self.values[key] = os.fspath(tasks)
        elif files := _list_files(tasks):
            self.values[key] = files
        elif tasks is not None:
            self.values[key] = str(_write_tasks(tasks, output, self._is_for_reward_function()))

    def _is_for_reward_function(self) -> bool:
        config = self.resolve_alone()
        if not isinstance(config, RaftConfig):
            return False
        return bool(config.episodes.environment) or choose_unread(config.verifier.type, {}) == "all"

    def add_verifier(self, verifier: VerifierLike | None, output: Path) -> None:
        """Name the verifier in the settings. A class or function of the user's is written to a file first."""
        if verifier is None:
            return
        if isinstance(verifier, str | Mapping):
            self.values |= schema.flatten({"verifier": _convert_paths(verifier)})
            return

        if isinstance(verifier, Verifier):
            if arguments := _read_constructor_arguments(verifier):
                self.values["verifier.args"] = arguments
            verifier = type(verifier)

        name = next((name for name, kind in VERIFIERS.items() if kind is verifier), None)
        if name is None:
            stem = re.sub(r"\W", "", getattr(verifier, "__name__", type(verifier).__name__))
            source = format_verifier_module(verifier)
            file = f"verifier_{stem}_{digest_behaviour(verifier)}.py"
            name = f"{_write_input(output, file, source)}:{CLASS_NAME}"

        self.values.pop("verifier.class", None)
        self.values["verifier.type"] = name

    def add_tools(self, tools: ToolsLike | None, environment: EnvironmentLike | None, output: Path) -> None:
        """Name the tools and the environment in the settings. Python objects are written to files first."""
        if tools is not None:
            entries = _convert_paths(tools if isinstance(tools, list | tuple) else [tools])
            names = [entry for entry in entries if isinstance(entry, str)]
            functions = [entry for entry in entries if not isinstance(entry, str)]
            if functions:
                names.append(_write_object(functions, "tools", output))
            self.values["episodes.tools"] = names

        if isinstance(environment, str):
            self.values["episodes.environment"] = environment
        elif environment is not None:
            self.values["episodes.environment"] = _write_object(environment, "environment_factory", output)


def _list_files(tasks: Any) -> list[str]:
    """Return the names in a list of files. A list of rows, or of texts that are prompts, has none."""

    def is_file(entry: Any) -> bool:
        is_name = isinstance(entry, str) and is_row_file(entry) and (" " not in entry or os.path.exists(entry))
        return is_name or isinstance(entry, os.PathLike)

    return [os.fspath(entry) for entry in tasks] if isinstance(tasks, list | tuple) and all(map(is_file, tasks)) else []


def _write_object(value: Any, argument: str, output: Path) -> str:
    """Write an argument's value as a module, and return its name for the settings."""
    file = _write_input(output, f"{argument}_{digest_behaviour(value)}.py", format_object_module(value, argument))
    return f"{file}:{OBJECT_NAME}"


def name_model(model: str | os.PathLike[str]) -> str:
    """Return the model's name for result files. A `final_model` folder gets the name of its run."""
    if not isinstance(model, str | os.PathLike):
        raise BadInput(f"model is {model!r}; expected a folder or a hub id")
    path = Path(model)
    return re.sub(r"[^\w.+-]", "-", path.absolute().parent.name if path.name == "final_model" else path.name)


def name_tasks(tasks: Tasks) -> str:
    """Return the tasks' name for result files: that of their source, or a digest of the rows."""
    if isinstance(tasks, str | os.PathLike):
        return name_source(os.fspath(tasks))
    if files := _list_files(tasks):
        return name_source(files)
    return _name_rows(repr(_list_rows(tasks)))


def _name_rows(text: str) -> str:
    return f"tasks-{hashlib.sha256(text.encode(errors='surrogatepass')).hexdigest()[:12]}"


def _list_rows(tasks: Any, keeps_nulls: bool = False) -> list[dict[str, Any]]:
    if isinstance(tasks, Mapping):
        raise BadInput(f"tasks is a mapping with the keys {list(tasks)[:5]}; expected a list of rows, or one split")
    if hasattr(tasks, "iterrows"):  # a pandas DataFrame iterates over its column names
        tasks = tasks.to_dict("records")
    elif hasattr(tasks, "cast_column"):  # a `datasets.Dataset`: ask for image files, not decoded images
        for name, feature in (tasks.features or {}).items():
            if type(feature).__name__ == "Image":
                tasks = tasks.cast_column(name, type(feature)(decode=False))
        features = tasks.features.to_dict() if tasks.features else {}
        tasks = (drop_padding(row, features) for row in tasks)
    if not isinstance(tasks, Iterable):
        raise BadInput(f"tasks is {tasks!r}; expected a file, a list of rows, or a datasets.Dataset")

    rows = []
    for number, row in enumerate(tasks, 1):
        if not isinstance(row, Mapping | str):
            raise BadInput(f"task {number} is a {type(row).__name__}; expected a dict, or the text of a prompt")
        plain_row = {"prompt": row} if isinstance(row, str) else convert_types(_convert_paths(row))
        rows.append(plain_row if keeps_nulls else drop_table_nulls(plain_row))
    if not rows:
        raise BadInput("the list of tasks is empty")
    return rows


def _write_tasks(tasks: Any, output: Path, keeps_nulls: bool) -> Path:
    lines = []
    for number, row in enumerate(_list_rows(tasks, keeps_nulls), 1):
        if is_sql_row(row):
            refuse_address(str(row.get("database")))  # a database URL may hold a password, which must not be written
        files = {name: _locate_files(row[name], output) for name in PATH_FIELDS if name in row}
        try:
            # Not `format_json_line`: a stored run knows this file by a digest of its text.
            lines.append(json.dumps(row | files, ensure_ascii=False) + "\n")
        except (TypeError, ValueError) as e:
            raise BadInput(f"task {number} cannot be stored as JSON: {e}") from e
    text = "".join(lines)
    return _write_input(output, f"{_name_rows(text)}.jsonl", text)


def _locate_files(value: Any, output: Path) -> Any:
    """Make the paths in a field absolute. An image that a Dataset holds as bytes becomes a file."""
    if isinstance(value, list):
        return [_locate_files(element, output) for element in value]
    if isinstance(value, dict) and isinstance(value.get("bytes"), bytes):
        file = _make_inputs_folder(output) / hashlib.sha256(value["bytes"]).hexdigest()[:32]
        with stop_on_write_error(file):
            file.write_bytes(value["bytes"])
        return str(file)
    if isinstance(value, dict) and set(value) == {"path"}:
        value = value["path"]
    return os.path.abspath(value) if isinstance(value, str) and os.path.isfile(value) else value


def _write_input(output: Path, name: str, text: str) -> Path:
    file = _make_inputs_folder(output) / name
    with stop_on_write_error(file):
        write_text(file, text)
    return file


def _make_inputs_folder(output: Path) -> Path:
    folder = Path(f"{os.path.abspath(output)}.inputs")
    try:
        folder.mkdir(parents=True, exist_ok=True)
    except OSError as e:
        raise BadInput(f"cannot create {folder} beside the output: {e.strerror}; choose another output") from e
    return folder


def _read_constructor_arguments(verifier: Verifier) -> dict[str, Any]:
    """Return, by name, the arguments that an instance was created with. Each verifier actor creates its own."""
    positional, keywords = verifier.created_with
    bound = inspect.signature(type(verifier).__init__).bind_partial(verifier, *positional)
    _self, *named_positional = bound.arguments.items()
    arguments = _convert_paths(dict(named_positional) | keywords)
    try:
        format_json_line(arguments)
    except (TypeError, ValueError) as e:
        raise BadInput(
            f"the arguments of {type(verifier).__name__} cannot be stored with the run: {e}; use texts, numbers, "
            "lists and dicts, or pass a function"
        ) from e
    return dict(arguments)


def _convert_paths(value: Any) -> Any:
    if isinstance(value, Mapping):
        return {key: _convert_paths(inner) for key, inner in value.items()}
    if isinstance(value, list | tuple):
        return [_convert_paths(element) for element in value]
    return os.fspath(value) if isinstance(value, os.PathLike) else value


def name_arguments[**Arguments, Result](function: Callable[Arguments, Result]) -> Callable[Arguments, Result]:
    """Decorate a function so that its error messages name Python arguments instead of command-line flags."""
    spellings = dict(OTHER_SPELLINGS)
    for name, parameter in inspect.signature(function).parameters.items():
        flag = f"--{name.replace('_', '-')}"
        spellings[flag] = f"{name}=True" if parameter.default is False else name

    def respell(match: re.Match[str]) -> str:
        text = match[0]
        return f"`{spellings[text]}`" if text in spellings else text

    @wraps(function)
    def call(*arguments: Arguments.args, **keywords: Arguments.kwargs) -> Result:
        try:
            return function(*arguments, **keywords)
        except HaloforgeError as e:
            e.args = (_FLAG.sub(respell, str(e)),)
            raise

    return call
