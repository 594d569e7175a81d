"""The private part of pydantic that tools need. tests/judge/tools/test_parameters.py holds it against the release."""

from __future__ import annotations

from pydantic._internal import _generate_schema


def accept_standard_typed_dicts() -> None:
    """Let pydantic read `typing.TypedDict` under Python 3.11.

    It refuses because such a class does not record its bases there, so that it could not inherit a pydantic config.
    A tool's author has no reason to know of pydantic, or to write a config.
    """
    _generate_schema._SUPPORTS_TYPEDDICT = True
