"""The records that all packages exchange: tasks, samples and verdicts.

Plain frozen dataclasses of standard types, so that they pickle, compare and print.
"""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Literal

from haloforge.core.gaps import Gap, find_body, find_gap
from haloforge.core.removed_names import refuse_attribute

# Statuses of a verdict (docs/concepts/verifiers.md, "Statuses").
PASSED = "passed"
COMPILED = "compiled"
SCORED = "scored"
WRONG_ANSWER = "wrong_answer"
TESTS_FAILED = "tests_failed"
RUNTIME_ERROR = "runtime_error"
TIMEOUT = "timeout"
MEMORY_LIMIT = "memory_limit"
OUTPUT_LIMIT = "output_limit"
COMPILE_ERROR = "compile_error"
NO_CODE = "no_code"
VIOLATION = "violation"
UNKNOWN = "unknown"
INFRA_ERROR = "infra_error"

STATUSES = (
    PASSED,
    COMPILED,
    SCORED,
    WRONG_ANSWER,
    TESTS_FAILED,
    RUNTIME_ERROR,
    TIMEOUT,
    MEMORY_LIMIT,
    OUTPUT_LIMIT,
    COMPILE_ERROR,
    NO_CODE,
    VIOLATION,
    UNKNOWN,
    INFRA_ERROR,
)
UNDECIDED = (UNKNOWN, INFRA_ERROR)
"""Statuses that say nothing about the sample: reward null, in no rate, never trained on."""
BUILT = (PASSED, COMPILED, WRONG_ANSWER, TESTS_FAILED, RUNTIME_ERROR, TIMEOUT, MEMORY_LIMIT, OUTPUT_LIMIT)
"""Statuses that only a sample which compiled can have."""
UNUSED_LIBRARY = "unused_library"
"""In the metadata of a passing verdict: the library that the task asks for, and that the answer passes without."""
PAUSED = "paused"
"""The finish reason of an answer that a later request is to continue."""
TOO_MANY_CALLS = "too_many_calls"
ENVIRONMENT_LOST = "environment_lost"
"""The finish reasons of an episode that has exceeded `episodes.max_calls`, and of one whose environment was killed."""


# Default limits, for the config block `limits` and the verifiers. The task or the user may override them.
CPU_S = 2.0
"""CPU seconds per case."""
COMPILE_CPU_S = 10.0
"""CPU seconds of the compiler."""
MEMORY_MB = 512
"""The memory limit of each run of a program."""
REFERENCE_MULTIPLE = 10.0
"""A time limit derived from a reference solution is this multiple of the CPU seconds of its longest case."""
REFERENCE_FLOOR_S = 1.0
"""The lowest limit, in CPU seconds, that is derived from a reference solution."""
REFERENCE_CPU_S = 60.0
"""CPU seconds of a reference solution's run, whose time is not known yet."""
PROMPT_TOKENS = 1024
"""The most tokens in a prompt that is mined from a project."""
TOOL_TIMEOUT_S = 30.0
TOOL_RESULT_CHARACTERS = 2000
TOOL_PROCESSES = 32
"""The defaults of the config block `episodes`."""
MIN_CPU_S = 0.01
"""A shorter limit is a mistake: it would end programs that do nothing."""


HALF_CHARACTER = re.compile(r"[\ud800-\udc7f\udd00-\udfff]")
"""Matches a lone surrogate, except U+DC80 to U+DCFF, which tests use for bytes that are not valid text."""


def is_abstention(status: str, trust: str | None) -> bool:
    """Whether the user's own code has declined to judge an answer. A built-in verifier declines only whole tasks."""
    return status == UNKNOWN and trust == "custom"


def _mend(record: object, *names: str) -> None:
    """Replace lone surrogates in these fields of a frozen record, because they cannot be written to a file."""
    for name in names:
        text = getattr(record, name)
        if not text.isascii():
            object.__setattr__(record, name, HALF_CHARACTER.sub("\ufffd", text))


@dataclass(frozen=True, slots=True)
class Case:
    """One stdin/stdout test case of a task."""

    stdin: str
    expected_stdout: str

    def __post_init__(self) -> None:
        _mend(self, "stdin", "expected_stdout")


@dataclass(frozen=True, slots=True)
class Checker:
    """A program that says whether an output is right, for tasks with several right answers."""

    language: str
    code: str
    protocol: str
    """testlib | kattis | open-r1: how it is called and how it answers."""
    full_score: float | None = None
    """The score of a correct answer, for a testlib checker that gives points. Any lower score is a wrong answer."""


@dataclass(frozen=True, slots=True)
class ToolCall:
    """The assistant's request to run a tool."""

    name: str
    arguments: str
    """A JSON object."""
    id: str = ""


@dataclass(frozen=True, slots=True)
class Turn:
    """One message of a conversation."""

    role: str
    """system | user | assistant | tool"""
    text: str
    calls: tuple[ToolCall, ...] = ()
    tool_name: str = ""
    call_id: str = ""
    """The tool and the call whose result this is, for the role `tool`."""

    @property
    def text_with_calls(self) -> str:
        """The message for a person to read."""
        calls = [f"{call.name}({call.arguments})" for call in self.calls]
        return "\n".join(filter(None, (self.text, *calls)))


@dataclass(frozen=True, slots=True)
class ToolUse:
    """What tools add to a prompt."""

    schemas: tuple[str, ...] = ()
    """The functions that the model is shown, each as JSON in OpenAI's form."""
    turns: tuple[Turn, ...] = ()
    """The calls and results that follow the user's last message."""


NO_TOOL_USE = ToolUse()


@dataclass(frozen=True, slots=True)
class ImageFile:
    """An image of a task: its path, and its digest when the task was read."""

    path: str
    digest: str
    """First 32 hexadecimal digits of the file's SHA-256."""


MATH = "math"
"""The metric of a task without images: answers are equal as mathematics, or as words."""
METRICS = ("exact", "textvqa", "anls", "relaxed")
"""How an answer about an image is compared with the right ones (docs/guides/vision.md)."""


@dataclass(frozen=True, slots=True)
class Solution:
    """The expected final answer of a task. It is never shown."""

    answers: tuple[str, ...]
    """The accepted answers. With the metric textvqa they are the answers of several people."""
    metric: str = "exact"
    """MATH, or one of METRICS."""
    shows: tuple[str, ...] | None = None
    """The texts in the images. If None, they are unknown, and are read by OCR if that is installed."""


@dataclass(frozen=True, slots=True)
class Place:
    """Where in a project the answer to a mined task goes. Lines count from 1, and a pair includes both ends."""

    project: str
    """The path of the stored project, whose name is its digest."""
    path: str
    """The path of the source file within the project."""
    function: str
    """The function's qualified name, such as `Lexer.wrap`."""
    first: int
    """The function's first line."""
    body: tuple[int, int]
    """The function's lines, without signature and docstring."""
    lines: tuple[int, int]
    """The lines of the body that the answer replaces."""
    prefill: str = ""
    """The start of the answer. It ends inside an open code block, which the model continues."""


@dataclass(frozen=True, slots=True)
class Database:
    """The SQLite database of an SQL task."""

    path: str
    """The SQLite file or SQL script that the task's row names."""
    digest: str
    """A digest of its content when the task was read, which names its snapshot in the cache."""
    schema: str
    """The tables and values that haloforge put before the question; empty if it added none."""
    other_references: tuple[str, ...] = ()
    """Further queries whose rows are accepted, beside those of the task's reference."""


@dataclass(frozen=True, slots=True)
class LineRepair:
    """A C program that does not compile because of one line."""

    program: str
    line_number: int
    """Counts from 1."""
    compiler_error: str = ""
    """gcc's first error message, without its file and line."""
    human_fix: str | None = None
    """The line as a person repaired it. It is for scoring only: no reward depends on it, and it is no reference."""

    def __post_init__(self) -> None:
        _mend(self, "program")

    @property
    def line(self) -> str:
        return self.program.split("\n")[self.line_number - 1]

    def replace_line(self, code: str) -> str:
        """Return the program with `code` in place of the broken line."""
        lines = self.program.split("\n")
        lines[self.line_number - 1] = code
        return "\n".join(lines)


ProjectForm = Literal["auto", "infill", "chat", "quoted"]
"""The prompt format for a project's fill-in-the-middle and function-body tasks (`generation.project_form`)."""

_KIND_OF_RECORD = {"solution": "answers", "place": "project", "database": "sql", "repair": "line_repair"}
"""The fields of a Task that only one kind has. Its constructor needs no `tests_kind` beside them."""
REWARD_KIND = "reward"
"""The kind of a task that was read for a reward function. Rows never name it. `metadata` holds the whole row."""


@dataclass(frozen=True, slots=True)
class Origin:
    """Facts noted while a task's row was read. They are not written back, and only `solution` can affect a verdict."""

    set_name: str = ""
    """The public dataset whose format the row has."""
    is_measured: bool = False
    """Whether the task belongs to a public benchmark."""
    empty_field: str = ""
    """The name of the field that should contain the tests, but is empty."""
    starter: str = ""
    """The signature of the function that the tests call, for datasets whose questions do not name it."""
    solution: str = ""
    """The dataset's first solution to the task, which is unverified."""
    solution_language: str | None = None
    unread_tests: str = ""
    """Why only a custom verifier can judge the row: it has no tests that haloforge reads, but a field looks like some.
    """


@dataclass(frozen=True, slots=True)
class Task:
    """A task: what the model is asked, and how its answer is checked."""

    id: str
    text: str
    language: str | None = None
    cases: tuple[Case, ...] = ()
    """Test cases with stdin and expected stdout (tests_kind stdio)."""
    entry_point: str | None = None
    time_limit_s: float | None = None
    """CPU seconds per case; None takes the verifier's default."""
    memory_mb: int | None = None
    compare: str | None = None
    """One of compare.COMPARE_WORDS; None: the verifier's default, mostly tokens."""
    validator_flags: str | None = None
    """Flags of the Kattis default validator. If set, even to "", they override `compare`.
    With a checker of protocol kattis, they are its arguments."""
    cflags: str | None = None
    tests: str = ""
    """Test code in the answer's language. Depending on `tests_kind`: a main, a test module or file, or statements."""
    tests_kind: str = ""
    """How an answer is checked (docs/reference/tasks.md); left out, it follows from the other fields."""
    files: dict[str, str] = field(default_factory=dict)
    """A project's other files, by relative path (tests_kind files)."""
    code_path: str | None = None
    """Where the answer goes in the project."""
    cmd: str | None = None
    """The command that runs the project's tests."""
    checker: Checker | None = None
    """A program that judges outputs. If present, it replaces `compare`."""
    reference: str | None = None
    """A correct solution, never shown in a prompt. Its CPU time sets the limit if `time_limit_s` is unset."""
    in_process: bool = False
    """Python tests run in the answer's process, because they need more from it than plain data."""
    before: tuple[Turn, ...] = ()
    """The messages before `text`: the task's own system prompt, and earlier questions and answers."""
    few_shot: tuple[Turn, ...] = ()
    """Few-shot context as earlier turns, used only while training samples are generated. If the last turn is the
    user's, it is prepended to `text`."""
    images: tuple[ImageFile, ...] = ()
    """Images that the model sees before `text`."""
    solution: Solution | None = None
    """The expected final answer (tests_kind answers)."""
    metadata: dict[str, Any] = field(default_factory=dict)
    origin: Origin = field(default=Origin(), compare=False, repr=False)
    place: Place | None = None
    """Where the answer goes in a mined project (tests_kind project)."""
    graded_as: str = ""
    """The public dataset whose grading rules apply (profiles.py)."""
    database: Database | None = None
    """What a query runs on (tests_kind sql). `tests` then holds the expected rows as JSON, if the row lists them."""
    asked_as: ProjectForm = field(default="quoted", compare=False, repr=False)
    """The prompt form, which a job sets from its settings and model. It affects no verdict and is not written back."""
    repair: LineRepair | None = None
    """The program in which the answer replaces a line (tests_kind line_repair)."""
    tool_use: ToolUse = NO_TOOL_USE
    reference_turns: tuple[Turn, ...] = ()
    """The calls and results that lead to `reference`, if that ends an episode."""
    other_references: tuple[str, ...] = ()
    """Further correct programs, as code blocks. A limit that follows from `reference` is raised so that they pass."""
    tests_output: str | None = None
    """What the test code must print, together with the answer. None: its output does not count."""

    def __post_init__(self) -> None:
        _mend(self, "text", "tests")
        kind = next((kind for name, kind in _KIND_OF_RECORD.items() if getattr(self, name)), self.tests_kind)
        object.__setattr__(self, "tests_kind", kind or ("stdio" if self.cases else "compile_only"))

    @property
    def conversation(self) -> tuple[Turn, ...]:
        """All messages of the prompt."""
        return (*self.before, Turn("user", self.text), *self.tool_use.turns)

    def with_schemas(self, schemas: tuple[str, ...]) -> Task:
        """Return the task with these functions shown to the model, in place of its own."""
        return replace(self, tool_use=replace(self.tool_use, schemas=schemas))

    @property
    def with_few_shot(self) -> Task:
        """The task with its few-shot context made part of the conversation."""
        if not self.few_shot:
            return self

        turns = self.few_shot
        text = self.text
        if turns[-1].role == "user":  # a trailing user turn becomes the start of the task's question
            text = f"{turns[-1].text}\n\n{text}"
            turns = turns[:-1]

        system = tuple(turn for turn in self.before[:1] if turn.role == "system")
        return replace(self, text=text, before=(*system, *turns, *self.before[len(system) :]), few_shot=())

    @property
    def names_language(self) -> bool:
        """Whether the task names the language of its answers; "any" does not count."""
        return (self.language or "").strip().lower() not in ("", "any")

    @property
    def has_checks(self) -> bool:
        """Whether the task has checks. Without any, answers are only compiled."""
        return self.tests_kind != "compile_only"


@dataclass(frozen=True, slots=True)
class Answer:
    """A text that is verified as an answer to a task."""

    text: str
    task: Task = field(default_factory=lambda: Task(id="", text=""))
    as_it_stands: bool = False
    """`text` is the program already: nothing is extracted, completed or dropped. False: raw model text."""
    id: str = ""
    """The answer's name in messages."""
    token_ids: tuple[int, ...] | None = field(default=None, kw_only=True)
    """The sampled tokens, for a reward function. None if they are not known."""
    trl_completion: TrlCompletion | None = field(default=None, kw_only=True)
    """What a reward function gets in place of `text`. None if the tokens are not known."""
    episode: Episode | None = field(default=None, kw_only=True)
    """The episode that `text` ends, for a reward function."""


@dataclass(frozen=True, slots=True)
class Episode:
    """What happened between a prompt and the model's last message, if the model had tools."""

    messages: tuple[dict[str, Any], ...]
    """The model's messages and the tools' results, as TRL passes them to a reward function."""
    calls: int = 0
    failures: dict[str, int] = field(default_factory=dict)
    """The calls that failed, by the kind of failure: error, timeout or malformed."""
    observation: str = ""
    """What the environment's `reset` added to the prompt."""
    reward: float | None = None
    """What the environment's `get_reward` returned."""
    environment: dict[str, str] | None = None
    """The environment's attributes at the end, as Python literals. Only a reward function's tasks have them."""
    failed_results: list[int] | None = None
    """The positions, among the tools' results, of those that report a failure. None: that was not recorded."""


@dataclass(frozen=True, slots=True)
class TrlCompletion:
    """An answer as TRL's GRPOTrainer passes it to a reward function: for a text prompt, and for a list of messages."""

    text: str
    message: dict[str, Any]


@dataclass(frozen=True, slots=True)
class Form:
    """How a prompt is presented to the model, for tasks and benchmarks that need more than the plain chat format."""

    continues: bool = False
    """The model continues the text as it stands, without a chat template."""
    prefill: str = ""
    """The fixed beginning of the answer, which the model continues."""
    stop: tuple[str, ...] = ()
    """Texts that end the answer."""
    keeps_stop: bool = False
    """Whether the stop string is kept as part of the answer."""
    fills_gap: bool = False
    """The text has code with a marked gap. A base model that can fill in the middle gets just that code."""
    max_tokens: int | None = None
    """The model writes at most this many tokens after the prefill, even if the request allows more."""
    gap: Gap | None = None
    """The model continues the code before this gap, and its answer is trimmed as in an editor. There is no prefill."""
    infills: bool = False
    """Whether the model gets only the code around `gap`, by fill-in-the-middle, and not the whole text by chat."""

    def convert(self, name: ProjectForm, text: str, before: Sequence[Turn] = ()) -> Form:
        """Convert a task's `quoted` form to the form `name`. Examples in `before` rule out fill-in-the-middle."""
        infills = name == "infill" and all(turn.role == "system" for turn in before)
        gap = None
        if self.fills_gap and name in ("infill", "chat"):
            gap = find_gap(text)
        elif infills:
            gap = find_body(text, self.prefill)
        if gap is None:
            return self

        # A function body ends at the next definition, or the closing brace, at the function's own indentation.
        ends = ("def ", "async def ", "class ", "@") if gap.language == "python" else ("}",)
        stop = tuple(f"\n{gap.margin}{end}" for end in ends if gap.is_body)
        return Form(stop=("\n```", *stop), max_tokens=self.max_tokens, gap=gap, infills=infills)

    def limit_tokens(self, allowed: int) -> int:
        return min(allowed, self.max_tokens or allowed)


@dataclass(frozen=True, slots=True)
class SampleRequest:
    """One completion that the generator is asked for."""

    id: str
    task: Task
    cycle: int
    index: int
    seed: int
    temperature: float
    """0 is greedy decoding; the seed then has no effect."""
    max_new_tokens: int
    top_p: float = 1.0
    form: Form = Form()
    for_training: bool = False
    """Whether the few-shot context precedes the prompt, and the form's prefill counts among the answer's tokens."""
    stop: tuple[str, ...] = ()
    """Additional stop strings, which work like those of `generation.stop`."""
    wants_logprobs: bool = False
    budget: int | None = None
    """An answer that has not ended after this many further tokens comes back with the finish reason PAUSED."""
    begun: tuple[int, ...] = ()
    """The `token_ids` of the partial rollout that this request continues."""
    adapter_id: int | None = None
    """The engine's id of the adapter that answers: the served one, or the one before it. None: the served one."""


@dataclass(frozen=True, slots=True)
class Seen:
    """The image inputs of a prompt."""

    images: tuple[ImageFile, ...]
    token_ids: tuple[int, ...]
    """The prompt with one placeholder token per image, as engines expect. The real prompt has many tokens per image."""


@dataclass(frozen=True, slots=True)
class Sample:
    """One completion of a prompt, as the engine gave it."""

    id: str
    prompt_id: str
    cycle: int
    index: int
    text: str
    prompt_token_ids: tuple[int, ...]
    token_ids: tuple[int, ...]
    """Sampled tokens in order; the end token is here only where it was sampled."""
    finish_reason: str
    """stop: the model ended its answer; length: truncated at the token limit; repetition: stopped for repeating itself;
    PAUSED: a partial rollout, which has no text yet. An episode may also end with TOO_MANY_CALLS or ENVIRONMENT_LOST.
    """
    seed: int = 0
    temperature: float = 1.0
    seen: Seen | None = None
    bare_prompt_token_ids: tuple[int, ...] | None = None
    """The prompt without its few-shot context, which is what the sample is trained on. None: it had no such context."""
    logprobs: tuple[float | None, ...] | None = None
    """The sampler's log-probability of each token, if the request wanted them. None for one that was not sampled."""
    logprobs_temperature: float = 1.0
    """The temperature of the distribution that `logprobs` are from."""
    loss_mask: tuple[int, ...] | None = None
    """For each of `token_ids`, 1 if it is the model's, and 0 if it is part of a tool's result. None: all are 1."""
    episode: Episode | None = None
    """Present if the model had tools. `text` is then its last message, and `token_ids` cover all turns."""

    @property
    def is_cut_off(self) -> bool:
        """Whether the engine ended the answer, and not the model."""
        return self.finish_reason in ("length", "repetition")


@dataclass(frozen=True, slots=True)
class VerifyResult:
    """The result of verifying one sample: its verdict and its reward.

    Raises TypeError or ValueError for an invalid field, which would otherwise go unnoticed.
    """

    success: bool
    reward: float | None
    """0…1 from built-in verifiers, any finite number from others; None if the status is undecided."""
    details: str = ""
    error: str | None = None
    metadata: dict[str, Any] = field(default_factory=dict)
    status: str = ""
    """One of STATUSES; where a verifier gives none it follows from `success`."""
    passed: int = 0
    total: int = 0
    """The number of checks, of which `passed` succeeded."""
    cpu_s: float = 0.0
    """CPU seconds of everything run for this verdict (compiler and cases)."""
    wall_s: float = 0.0
    level: str = ""
    """Strength of the sandbox that it ran in: ns | landlock | a weaker one by name."""
    trust: str = ""
    """output | split | in_process | build | custom | remote: how the verdict could be forged; "" where nothing was
    built, run or compared."""
    code: str = ""
    """The program that was verified, extracted from the sample's text."""
    cached: bool = False

    def __post_init__(self) -> None:
        for name in ("success", "reward", "passed", "total", "cpu_s", "wall_s"):
            value = getattr(self, name)
            if hasattr(value, "item"):  # a numpy or torch scalar
                object.__setattr__(self, name, value.item())
        if not self.status:
            object.__setattr__(self, "status", PASSED if self.success else TESTS_FAILED)

        for name, kinds, expected in (
            ("success", bool, "True or False"),
            ("reward", int | float | None, "a number, or None"),
            ("details", str, "a text"),
            ("error", str | None, "a text, or None"),
            ("metadata", dict, "a dict"),
            ("status", str, f"one of {', '.join(STATUSES)}"),
            *((name, int, "a whole number") for name in ("passed", "total")),
            *((name, int | float, "a number") for name in ("cpu_s", "wall_s")),
        ):
            if not isinstance(getattr(self, name), kinds):
                raise TypeError(f"a VerifyResult's {name} is {getattr(self, name)!r}; expected {expected}")

        if self.reward is not None and not math.isfinite(self.reward):
            raise ValueError(f"a VerifyResult's reward is {self.reward}; expected a finite number, or None")
        if self.status not in STATUSES:
            raise ValueError(f"a VerifyResult's status is {self.status!r}; expected one of {', '.join(STATUSES)}")


@dataclass(frozen=True, slots=True)
class VerifiedSample:
    """A sample with its verdict."""

    sample: Sample
    result: VerifyResult


@dataclass(frozen=True, slots=True)
class TrainingExample:
    """Token ids to train on; only the completion carries loss."""

    id: str
    prompt_token_ids: tuple[int, ...]
    token_ids: tuple[int, ...]
    seen: Seen | None = None
    weight: float = 1.0
    """The factor on this example's loss. Below 0, the model learns to make the completion less likely."""
    logprobs: tuple[float | None, ...] = ()
    """The sample's log-probabilities. With them, `weight` is an advantage (haloforge/trainer/loss.py)."""
    temperature: float = 1.0
    """The logits are divided by this in the loss, so that its log-probabilities are comparable with `logprobs`."""
    task_id: str | None = None
    """The task within whose samples the advantage was computed."""
    loss_mask: tuple[int, ...] | None = None
    """See `Sample.loss_mask`. The last token always carries loss."""

    @property
    def label_count(self) -> int:
        """The number of tokens that carry loss."""
        return sum(self.loss_mask) if self.loss_mask else len(self.token_ids)


if not TYPE_CHECKING:  # a type checker would take any name for defined
    __getattr__ = partial(refuse_attribute, __name__)
