"""Shared by all tests: `--require` turns a skip into a failure, so that CI cannot pass by not testing.

`make test` runs two workers (pytest-xdist). Tests with the same `xdist_group` share one worker, and so what they start.
"""

from __future__ import annotations

import gc
import os
import shutil
import signal
import tempfile
from collections import defaultdict
from pathlib import Path

import hypothesis
import pytest

from haloforge.core import secrecy
from haloforge.core.usage_reports import turn_off_usage_reports
from haloforge.hardware.packages import read_pins
from haloforge.processes.tuning import pause_collector
from haloforge.readiness.installing import read_installed_packages
from tests.support.public_sets import NOT_REBUILT_REASON
from tests.support.whole_runs import make_place, play_in_sittings

hypothesis.settings.register_profile(  # the same examples in each run, and no file to remember them
    "haloforge", derandomize=True, database=None, deadline=None, max_examples=200
)
hypothesis.settings.load_profile("haloforge")

RIGHTS = ("needs root", "no mount namespaces here", "Operation not permitted")
"""In the reason of a skip: the rights of this machine are the cause, and not a tool that is missing."""
OTHER_TRAINERS = ("could not import 'verl", "could not import 'verifiers")
"""Their packages want other versions than ours, so they are never in the same environment."""
TRACKERS = ("could not import 'wandb", "could not import 'mlflow")
"""They would replace pinned packages too."""
BUILT_FROM_SOURCE = ("could not import 'reasoning_gym",)
"""It needs pycosat, which has no wheel. `make setup` must work without Python's headers."""


def pytest_addoption(parser):
    parser.addoption("--require", action="store_true", help="fail where a test would skip")
    parser.addoption("--may-skip", action="append", default=[], metavar="WORDS", help="allow skips for this reason")


def pytest_configure(config):
    os.environ["HF_HUB_OFFLINE"] = "1"  # a test that needs the hub, or a stand-in for it, takes this away
    turn_off_usage_reports()  # tests also use the libraries directly
    os.environ.setdefault("OMP_WAIT_POLICY", "PASSIVE")  # as trainers have it: on busy cores they are many times slower
    # A script's background jobs ignore Ctrl-C, and the commands that tests start would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    if hasattr(config, "workerinput"):
        os.environ["HALOFORGE_HOME"] = tempfile.mkdtemp(prefix="haloforge-tests-")
        config.add_cleanup(lambda: shutil.rmtree(os.environ["HALOFORGE_HOME"], ignore_errors=True))


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    with pause_collector():
        return (yield)


@pytest.fixture(scope="module", autouse=True)
def freeze_survivors():
    """Every training collects garbage. Searching all that the tests have imported would take longer than its steps."""
    gc.collect()
    gc.freeze()


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    """Leave most cases of `few` tests to `make test-all`, and order the others.

    Groups take minutes, so workers begin with them; the many short tests then keep both busy to the end.
    """
    cases = defaultdict(list)
    for item in items:
        if (marker := item.get_closest_marker("few")) and not item.get_closest_marker("long"):
            cases[item.parent.nodeid, item.originalname, marker.args[0]].append(item)
    for (_, _, count), all_cases in cases.items():
        chosen = {round(i * (len(all_cases) - 1) / max(1, count - 1)) for i in range(count)}
        for number, item in enumerate(all_cases):
            if number not in chosen:
                item.add_marker(pytest.mark.long)
    if hasattr(config, "workerinput"):
        items.sort(key=lambda item: item.get_closest_marker("xdist_group") is None)


def describe_release(package):
    installed, pinned = read_installed_packages().get(package), read_pins("cpu", "dev").get(package)
    return f"{package} {installed} is installed; what this test expects of its private parts held with {pinned}"


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    if report.failed and (marker := item.get_closest_marker("internals")):
        report.sections.append(("which release broke it", "\n".join(map(describe_release, marker.args))))
    return refuse_skip(report, item.config)


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(collector):
    return refuse_skip((yield), collector.config)


def refuse_skip(report, config):
    """With `--require`, fail a skipped test or file, unless it lacks something that nobody can install."""
    if report.skipped and config.getoption("--require") and not hasattr(report, "wasxfail"):
        reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else str(report.longrepr)
        packages = (*OTHER_TRAINERS, *TRACKERS, *BUILT_FROM_SOURCE)
        allowed = (*RIGHTS, *packages, NOT_REBUILT_REASON, *config.getoption("--may-skip"))
        if not any(words in reason for words in allowed):
            report.outcome = "failed"
            report.longrepr = f"--require: this test may not skip here ({reason})"
    return report


@pytest.fixture(autouse=True)
def forget_secrets():
    """A value that one test has given as a secret is not hidden in the messages of the next."""
    yield
    secrecy._noted.clear()


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A HALOFORGE_HOME of the test's own."""
    monkeypatch.setenv("HALOFORGE_HOME", str(tmp_path / "home"))
    return tmp_path / "home"


@pytest.fixture(scope="session")
def small_base(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The folder that whole runs share: `base`, prompts.jsonl, heldout.jsonl, data.jsonl, run.yaml."""
    return make_place(tmp_path_factory.mktemp("whole-runs"))


@pytest.fixture(scope="session")
def small_run(small_base: Path) -> Path:
    """A finished run of two cycles on that base, which was killed while cycle 1 was verified and went on."""
    return play_in_sittings(small_base, "killed-once", (None, signal.SIGKILL, None))
