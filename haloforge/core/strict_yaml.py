"""Parses YAML that a user wrote, refusing duplicate keys and runaway aliases."""

from __future__ import annotations

import io
import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any

import yaml

from haloforge.core.errors import BadInput
from haloforge.core.escapes import CONTROL_CHARACTER, escape_control_characters

MAX_YAML_VALUES = 100_000
"""Each use of a YAML alias counts again, because a few lines of aliases can expand to billions of values."""
MAX_YAML_CHARACTERS = 16_000_000
"""The limit of a text, and of its values with all aliases written out. PyYAML reads about a million a second."""

_NO_BREAK_SPACES = "\u00a0\u2007\u202f"
_SPACE_IN_KEY = re.compile(rf"(?:-|[\w.-]+:)?[{_NO_BREAK_SPACES}]")
"""Matches such a space where it indents a line, or follows a list's dash or a key's colon."""
_SPACE_BEFORE_COMMENT = re.compile(rf"[{_NO_BREAK_SPACES}]#")


def parse_yaml(text: str, source: str) -> Any:
    """Parse YAML that a user wrote. Raises BadInput, whose message begins with `source`."""
    with _open_yaml(text, source) as stream:
        return yaml.load(stream, Loader=StrictLoader)


def parse_yaml_documents(text: str, source: str, loader: type[StrictLoader]) -> list[Any]:
    """Like `parse_yaml`, for any number of documents, which `---` separates."""
    with _open_yaml(text, source) as stream:
        return list(yaml.load_all(stream, Loader=loader))


@contextmanager
def _open_yaml(text: str, source: str) -> Iterator[io.StringIO]:
    """Yield the text as a stream: then PyYAML's errors do not quote the line, which may contain a secret."""
    if len(text) > MAX_YAML_CHARACTERS:
        raise BadInput(f"{source} has over {MAX_YAML_CHARACTERS:,} characters, which is too much for YAML")
    try:
        yield io.StringIO(text)
    except (yaml.YAMLError, RecursionError) as e:
        reason = "it is nested too deeply" if isinstance(e, RecursionError) else e
        raise BadInput(f"{source} is not valid YAML: {reason}") from e


class StrictLoader(yaml.SafeLoader):
    """Refuses duplicate keys and runaway aliases, and reports the line of any value that it cannot construct."""

    _values = 0
    _characters = 0

    def fetch_plain(self) -> None:
        """Scan an unquoted text. Web pages put no-break spaces into what is copied, and to YAML these are letters."""
        may_be_key = self.allow_simple_key
        super().fetch_plain()

        token: Any = self.tokens[-1]
        if (may_be_key and _SPACE_IN_KEY.match(token.value)) or _SPACE_BEFORE_COMMENT.search(token.value):
            raise yaml.YAMLError(
                f"line {token.start_mark.line + 1} has a no-break space, which YAML does not take for a space; "
                "type a plain space in its place"
            )
        token.value = token.value.strip(f" \n{_NO_BREAK_SPACES}")

    def compose_node(self, parent: yaml.Node | None, index: Any) -> yaml.Node:
        is_alias = self.check_event(yaml.AliasEvent)
        is_key = isinstance(parent, yaml.MappingNode) and index is None
        node = super().compose_node(parent, index)
        if is_alias or not is_key:
            self._count(node, with_members=is_alias)
        if isinstance(node, yaml.MappingNode):
            _check_keys(key for key, _ in node.value)
        return node

    def _count(self, node: yaml.Node, with_members: bool) -> None:
        """Count a value as soon as it is read, so that a huge text is refused early."""
        nodes = [node]
        for visited in nodes:  # the list grows as it is walked
            if isinstance(visited, yaml.ScalarNode):
                self._characters += len(visited.value)
            elif with_members and visited.end_mark is None:
                line = visited.start_mark.line + 1
                raise yaml.YAMLError(f"line {line} has an alias of itself, so it has over {MAX_YAML_VALUES:,} values")
            elif with_members and isinstance(visited, yaml.MappingNode):
                self._characters += sum(len(key.value) for key, _ in visited.value)
                nodes += [value for _, value in visited.value]
            elif with_members:
                nodes += visited.value

            if self._values + len(nodes) > MAX_YAML_VALUES:
                raise yaml.YAMLError(f"with its aliases written out it has over {MAX_YAML_VALUES:,} values")
            if self._characters > MAX_YAML_CHARACTERS:
                raise yaml.YAMLError(f"with its aliases written out it has over {MAX_YAML_CHARACTERS:,} characters")
        self._values += len(nodes)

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


class _Dumper(yaml.SafeDumper):
    """Puts a text with control characters in double quotes, the only style of YAML that has escapes."""

    def represent_text(self, text: str) -> yaml.ScalarNode:
        style = '"' if CONTROL_CHARACTER.search(text) else None
        return self.represent_scalar("tag:yaml.org,2002:str", text, style)


_Dumper.add_representer(str, _Dumper.represent_text)


def format_yaml(value: Any) -> str:
    """Format YAML for people to read, with the keys in their order. Only control characters are escaped."""
    return escape_control_characters(yaml.dump(value, Dumper=_Dumper, sort_keys=False, allow_unicode=True))
