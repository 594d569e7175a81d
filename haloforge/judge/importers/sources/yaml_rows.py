"""Reads rows from YAML: a list of them, a list under `tasks`, or one document for each.

YAML guesses a type for each unquoted value, so that `010` becomes 8, `1:30` becomes 90 and `no` becomes false. Here a
value stays the text that was written, unless it is a number or boolean in its plain form.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.strict_yaml import StrictLoader, parse_yaml_documents
from haloforge.judge.tasks.fields import OWN_FIELDS

_log = logging.getLogger(__name__)

_VERBATIM_KEYS = ("input", "stdin", "output", "expected_output", "expected_stdout")
"""A program's input and output are texts, even `2.5` and `true`."""
_TASK_FIELDS = set(OWN_FIELDS) - {"id", "text", "help"}
"""The fields that may be meant for all tasks of a list. The others may describe the list itself."""
_TAG = "tag:yaml.org,2002:"
_PLAIN_FORMS = {
    f"{_TAG}int": r"0|-?[1-9]\d{0,17}",
    f"{_TAG}float": r"-?(?:0|[1-9]\d{0,6})\.(?:0|\d{0,6}[1-9])",
    f"{_TAG}bool": r"true|false|True|False",
    f"{_TAG}null": r"|~|null",
    f"{_TAG}merge": r"<<",
}
_JSON_TAGS = {*_PLAIN_FORMS, f"{_TAG}str", f"{_TAG}seq", f"{_TAG}map"}


class _RowLoader(StrictLoader):
    def resolve(self, kind: Any, value: Any, implicit: Any) -> Any:
        tag = super().resolve(kind, value, implicit)
        is_plain = tag in _PLAIN_FORMS and re.fullmatch(_PLAIN_FORMS[tag], value)
        return tag if kind is not yaml.ScalarNode or is_plain else f"{_TAG}str"

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> dict[Any, Any]:
        mapping = {str(key): value for key, value in super().construct_mapping(node, deep).items()}
        for key, value in node.value:
            if key.value in _VERBATIM_KEYS and isinstance(value, yaml.ScalarNode) and value.value:
                mapping[key.value] = value.value
        return mapping

    def construct_object(self, node: yaml.Node, deep: bool = False) -> Any:
        if node.tag not in _JSON_TAGS:  # rows are stored as JSON
            raise yaml.YAMLError(f"the value in line {node.start_mark.line + 1} has the tag {node.tag}; remove it")
        return super().construct_object(node, deep)


def read_yaml_rows(text: str, path: Path) -> Iterator[tuple[str, Any]]:
    """Yield (place, row). Raises BadInput."""
    number = 0
    for document in parse_yaml_documents(text, str(path), _RowLoader):
        for row in _list_rows(document, path):
            number += 1
            yield f"row {number}", row


def _list_rows(document: Any, path: Path) -> list[Any]:
    if isinstance(document, dict) and isinstance(document.get("tasks"), list):
        for key in document:
            if key in _TASK_FIELDS:
                raise BadInput(f'{path}: {quote_text(key)} beside "tasks" would apply to none; put it into each task')
        if other_keys := [key for key in document if key != "tasks"]:
            _log.warning('%s: only "tasks" is read, and not %s', path, ", ".join(map(quote_text, other_keys)))
        document = document["tasks"]
    if document is None:
        return []
    return document if isinstance(document, list) else [document]
