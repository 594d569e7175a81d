"""`Kind`: all that the rest of haloforge may know about a kind of task."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from enum import Enum, auto
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol

from haloforge.core.records import Form, Task

if TYPE_CHECKING:
    from haloforge.judge.verifiers.base import Verifier

Row = dict[str, Any]


class Layout(Enum):
    """Where a program's tests are, which decides how a language joins them to the answer."""

    UNTESTED = auto()
    """Nowhere: the answer is only built."""
    OUTSIDE = auto()
    """Outside the program, which is tested by its input and output."""
    MAIN = auto()
    """In a main function that follows the answer."""
    APPENDED = auto()
    """In statements or test functions that follow the answer."""
    TEST_FILE = auto()
    """In a file beside the answer's."""
    PROJECT = auto()
    """Among the files of a small project, of which the answer is one."""


class Node(Protocol):
    """A machine of a cluster, as a kind sees it that sends its data there. `str` gives its name."""

    @property
    def is_here(self) -> bool: ...

    async def run(self, what: str, function: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        """Call a function there, and return its result."""

    def read_pieces(self, folder: Path, names: Iterable[str], /) -> Iterator[tuple[str, bytes]]:
        """Yield files of this machine as (name, piece), in pieces that are small enough for one call."""


class Kind:
    """A kind of task. Every member has a default, so a simple kind overrides only those of the first two sections."""

    # -- rows --

    name = ""
    """The `tests_kind` of its rows."""
    keys: tuple[str, ...] = ()
    """The fields that only its rows have."""

    def read(self, row: Row, folder: Path) -> dict[str, Any]:
        """Return fields of a Task from the row's `keys`, without a guess and without opening a file. Raises BadInput.

        Relative paths begin in `folder`.
        """
        return {}

    def write(self, task: Task) -> Row:
        """Return the fields that `read` reads back."""
        return {}

    def flatten(self, task: Task, by_digest: bool) -> Row:
        """Return those fields as a user's file has them. For hashing, `by_digest` names files by their content."""
        return self.write(task)

    def fit_to_schemas(self, task: Task) -> Task:
        """Return the task as the functions that it is shown would have it, after an import or a job has set them."""
        return task

    # -- verdicts --

    is_code = True
    """Whether an answer is code. If not, its prose counts, and no compiler is needed."""
    language = ""
    """The language of all its answers, if its verifier runs them without that language's toolchain."""
    layout: Layout | None = None
    """None if the answer is no program that a language's folder joins to tests."""
    is_scored = False
    """Whether its answers do not pass or fail: a reward function scores them in one call, and gets the whole row."""
    answers_by_calls = False
    """Whether the answer is the model's first message with its tool calls, as `write_calls` has them. No tool runs."""
    why_not_split = ""
    """Why `trust: split` refuses its tasks, unless its verifier decides that for each."""
    figures: tuple[str, ...] = ("compiled",)
    """What is reported beside the pass rate: "compiled", and flags in the verdicts' metadata."""

    def find_verifier(self) -> type[Verifier] | None:
        """Import and return the class to which `auto` leaves its tasks. None: `auto` builds them as programs."""
        return None

    def claims(self, task: Task) -> bool:
        """Whether that verifier judges the task, which may be of any kind."""
        return task.tests_kind == self.name

    # -- prompts and references --

    has_forms = False
    """Whether its prompt is more than a chat message, and takes the form that `Task.asked_as` names."""

    def form(self, task: Task) -> Form:
        """Return how the task is presented to a model."""
        return Form()

    def list_shown(self, task: Task) -> tuple[str, ...]:
        """Return the texts of the task that reach the model beside its messages."""
        return ()

    def find_question(self, task: Task) -> str:
        """Return the prompt without the part that haloforge wrote, and that many tasks share."""
        return task.text

    def list_answers(self, task: Task) -> tuple[str, ...]:
        """Return the right answers, if they are few and short."""
        return ()

    def write_reference(self, task: Task) -> str | None:
        """Return the task's reference as a model should write it, or None if that is an ordinary answer."""
        return None

    def split_reference(self, task: Task) -> tuple[str, str]:
        """Return the reference's first lines, which the prompt gives away, and the lines that a model must find."""
        return "", (task.reference or "").rstrip()

    def locate(self, task: Task) -> tuple[str, ...]:
        """Return where in its source the task was cut from. Tasks of one place reveal each other's answers."""
        return ()

    # -- files --

    has_environment = False
    """Whether its tests run with tools and packages of their own, which may have changed since the task was made."""

    def digest_environments(self, tasks: Sequence[Task]) -> set[str]:
        """Return a digest of each such environment of its tasks, as it is now."""
        return set()

    def find_outdated(self, tasks: Sequence[Task], verifier: Verifier) -> dict[str, str]:
        """Return id → reason for those of its tasks whose reference fails in the environment as it is now."""
        return {}

    def list_files(self, task: Task) -> tuple[str, ...]:
        """Return the paths of the files that the task's row names."""
        return ()

    def identify_data(self, task: Task) -> str:
        """Return a key of those files, by which each node gets them only once; "" if there are none."""
        return ""

    async def send_data(self, task: Task, node: Node) -> str:
        """Send them, unless the node has them. Return why it cannot verify the task, or "" if it can."""
        return ""
