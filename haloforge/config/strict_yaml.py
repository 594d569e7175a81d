"""Parses YAML that a user wrote, refusing duplicate keys and runaway aliases."""

from __future__ import annotations

import io
from collections.abc import Iterable
from typing import Any

import yaml

from haloforge.core.errors import BadInput

MAX_YAML_VALUES = 100_000
"""Each use of a YAML alias counts again, because a few lines of aliases can expand to billions of values."""


def parse_yaml(text: str, source: str) -> Any:
    """Parse YAML that a user wrote. Raises BadInput, whose message begins with `source`."""
    try:
        # Given a stream, PyYAML's errors do not quote the line, which may contain a secret.
        return yaml.load(io.StringIO(text), Loader=_StrictLoader)
    except (yaml.YAMLError, RecursionError) as e:
        reason = "it is nested too deeply" if isinstance(e, RecursionError) else e
        raise BadInput(f"{source} is not valid YAML: {reason}") from e


class _StrictLoader(yaml.SafeLoader):
    """Refuses duplicate keys and runaway aliases, and reports the line of any value that it cannot construct."""

    def construct_document(self, node: yaml.Node) -> Any:
        nodes = [node]
        for visited in nodes:  # the list grows as it is walked
            if isinstance(visited, yaml.MappingNode):
                _check_keys(key for key, _ in visited.value)
                nodes += [value for _, value in visited.value]
            elif isinstance(visited, yaml.SequenceNode):
                nodes += visited.value
            if len(nodes) > MAX_YAML_VALUES:
                raise yaml.YAMLError(f"with its aliases written out it has over {MAX_YAML_VALUES:,} values")
        return super().construct_document(node)

    def construct_object(self, node: yaml.Node, deep: bool = False) -> Any:
        try:
            return super().construct_object(node, deep)
        except (ValueError, LookupError, AttributeError) as e:  # such as a date in month 13
            kind = node.tag.rpartition(":")[2]
            raise yaml.YAMLError(f"the value in line {node.start_mark.line + 1} is no proper {kind} ({e})") from e


def _check_keys(keys: Iterable[yaml.Node]) -> None:
    lines: dict[str, int] = {}
    for key in keys:
        line = key.start_mark.line + 1
        if not isinstance(key, yaml.ScalarNode):
            raise yaml.YAMLError(f"a key in line {line} is no text; fill in or quote a placeholder like {{{{ name }}}}")
        if key.value in lines:
            raise yaml.YAMLError(f"key {key.value!r} is there twice, in lines {lines[key.value]} and {line}")
        lines[key.value] = line
