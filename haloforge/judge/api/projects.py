"""Makes tasks of a project, and runs its test suite."""

from typing import TYPE_CHECKING

from haloforge.judge.api import import_on_use

if TYPE_CHECKING:
    from haloforge.judge.kinds.project import layout
    from haloforge.judge.kinds.project.files import list_not_ignored, list_project_files
    from haloforge.judge.kinds.project.keys import STAND_INS_NOTE, StandIns
    from haloforge.judge.kinds.project.manifests import list_members
    from haloforge.judge.kinds.project.placing import Refused, place_answer, replace_lines
    from haloforge.judge.kinds.project.request import Options, Request, parse_variables
    from haloforge.judge.kinds.project.stored import (
        Part,
        Project,
        compute_digest,
        parse_part,
        read_files,
        read_project,
        read_versions,
        write_project,
    )
    from haloforge.judge.kinds.project.suites import IDLE_PER_WORKER, SuitePool, find_suite
    from haloforge.judge.kinds.project.suites.base import (
        SKIPPED,
        Edit,
        Recorded,
        Suite,
        SuiteBroken,
        SuiteRun,
        TimeLimit,
        compute_time_limit,
    )
    from haloforge.judge.kinds.project.suites.by_file import REACHED, FileSuite, TestResult
    from haloforge.judge.kinds.project.suites.compiled import CompiledSuite
    from haloforge.judge.kinds.project.verifier import TRUST, ProjectVerifier
    from haloforge.judge.languages.go.imports import mend_imports
    from haloforge.judge.languages.python.project import environment
    from haloforge.judge.languages.python.project.inside import HANGS
    from haloforge.judge.languages.python.project.suite import TESTS_PER_JOB, WHOLE_COMMAND, Event, PythonSuite
else:
    __getattr__ = import_on_use(__file__)
