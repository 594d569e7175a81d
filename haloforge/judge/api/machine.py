"""Tells what this machine can judge: its sandbox, its compilers, and the verifiers' self-test."""

from typing import TYPE_CHECKING

from haloforge.judge.api import import_on_use

if TYPE_CHECKING:
    from haloforge.judge import sandbox
    from haloforge.judge.sandbox import kernel
    from haloforge.judge.verifiers.builds.rows import EVERY_LANGUAGE, read_tool_versions
    from haloforge.judge.verifiers.self_test import SelfTestResult, require_known_verdicts, run_self_test
    from haloforge.judge.verifiers.toolchain import has_tool, suggest_installation
else:
    __getattr__ = import_on_use(__file__)
