"""Our uses of pytest's private API, each with the behaviour that it relies on.

A session must start before its tests are known, because test processes are cloned from one that has already started it.
The public `pytest.main` cannot do that: it starts, collects and ends in one call. The rest of our code uses only
pytest's documented API. tests/judge/kinds/python/test_pytest_internals.py checks these functions against the oldest
and the newest release that pyproject.toml allows.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from _pytest.config import _prepareconfig


def start_session(arguments: list[str], plugin: object) -> pytest.Session:
    """Return a session that is configured and has collected nothing yet.

    Expected: `_prepareconfig` reads the arguments and registers the plugin, and opens no test file; `_do_configure`
    calls the plugins' `pytest_configure`, once.
    """
    config = _prepareconfig(arguments, [plugin])
    config.option.trace = config.option.usepdb = False  # TestCase classes read these; their plugin is off
    config.option.tbstyle = "native"  # other styles reread the source for each failure
    session = pytest.Session.from_config(config)
    config._do_configure()
    config.hook.pytest_sessionstart(session=session)
    return session


def run_session(session: pytest.Session, folder: Path, targets: list[str]) -> None:
    """Collect and run the tests in `targets`: absolute paths in `folder`.

    Expected: `config.args` is read by the collection and not before; node ids are relative to `_rootpath`; above
    `_confcutdir` no folder is looked at.
    """
    config = session.config
    config.args = targets
    session.path = config._rootpath = config.pluginmanager._confcutdir = folder
    config.hook.pytest_collection(session=session)
    config.hook.pytest_runtestloop(session=session)


def fixture_values(item: Any) -> dict[str, Any]:
    """Return the arguments that a test function is called with.

    Expected: `_fixtureinfo.argnames` are its parameters alone; `funcargs` also has fixtures that it only uses.
    """
    return {name: item.funcargs[name] for name in item._fixtureinfo.argnames}


def wrap_fixture(definition: Any, wrap: Callable[[Callable[..., Any]], Callable[..., Any]]) -> None:
    """Replace a fixture's function before it is set up.

    Expected: `func` is read at each set-up, and its parameters were read once before, so a wrapper may hide them.
    """
    definition.func = wrap(definition.func)
