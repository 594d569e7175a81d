"""`haloforge config show|validate|schema`: print a config's values, check config files, print the schema."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated

import typer

from haloforge import config as schema
from haloforge.commands.options import Set, collect_settings
from haloforge.config import RaftConfig, SftConfig
from haloforge.config.other_names import SFT_KEYS, find_own_key
from haloforge.core.errors import BadInput
from haloforge.progress.terminal import exit_on_error, write_json
from haloforge.run.folders import output

CONFIG_SCHEMAS: dict[str, type[RaftConfig] | type[SftConfig]] = {"raft": RaftConfig, "sft": SftConfig}
For = Annotated[str | None, typer.Option("--for", help="raft or sft (guessed from the keys)")]

app = typer.Typer(no_args_is_help=True)


@app.command()
def show(
    config: Annotated[str | None, typer.Option(help="YAML config file")] = None,
    set_: Set = None,
    for_: For = None,
) -> None:
    """Print every value that a run would have here, and where it comes from."""
    with exit_on_error():
        overrides = collect_settings({}, set_)
        keys = set(overrides)
        if config:
            keys.update(schema.read_layer(schema.find_config(config)).values)
        config_class = choose_schema(for_, keys)
        for line in schema.format_config(output.resolve_config(config_class, config, overrides)):
            print(line)


@app.command()
def validate(
    files: Annotated[list[str], typer.Argument(help="YAML config files")],
    for_: For = None,
) -> None:
    """Check config files. Exits with 2 if one is invalid."""
    with exit_on_error():
        errors = []
        for file in files:
            try:
                layer = schema.read_layer(schema.find_config(file))
                config = schema.resolve(choose_schema(for_, layer.values), [layer]).config
                check_verifier(file, config)
                print(f"{file}: ok ({'raft' if isinstance(config, RaftConfig) else 'sft'})")
            except BadInput as e:
                errors.append(str(e))
        if errors:
            raise BadInput("\n  ".join(errors))


def check_verifier(file: str, config: RaftConfig | SftConfig) -> None:
    """Raises BadInput if a config has an invalid language, or names a verifier that does not exist."""
    from haloforge.judge.api.verifiers import kind_of, parse_languages

    try:
        parse_languages(config.model_dump()["languages"])
        if isinstance(config, RaftConfig):
            kind_of(config.verifier.type)
    except BadInput as e:
        raise BadInput(f"{file}: {e}") from e


@app.command("schema")
def print_schema(kind: Annotated[str, typer.Argument(help="raft or sft")] = "raft") -> None:
    """Print the JSON schema, for editors that complete and check YAML."""
    with exit_on_error():
        write_json(find_schema(kind).model_json_schema(), indent=2)


def choose_schema(kind: str | None, keys: Iterable[str]) -> type[RaftConfig] | type[SftConfig]:
    """Return the schema that `kind` names, or without `kind` the one that best fits the keys."""
    return find_schema(kind) if kind else best_fitting_schema(keys)


def find_schema(kind: str) -> type[RaftConfig] | type[SftConfig]:
    if kind not in CONFIG_SCHEMAS:
        raise BadInput(f"unknown schema {kind!r}; use {' or '.join(CONFIG_SCHEMAS)}")
    return CONFIG_SCHEMAS[kind]


def best_fitting_schema(keys: Iterable[str]) -> type[RaftConfig] | type[SftConfig]:
    """Return the schema that recognises more of the keys and their top-level blocks. RAFT wins a tie."""
    names = [name for key in keys for name in (key, key.partition(".")[0])]

    def count_known(kind: type[RaftConfig] | type[SftConfig]) -> int:
        known = schema.list_keys(kind)
        own_names = (name for name in names if kind is SftConfig or name not in SFT_KEYS)
        return sum(find_own_key(known, name) is not None for name in own_names)

    return max(CONFIG_SCHEMAS.values(), key=count_known)
