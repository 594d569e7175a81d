"""One profile per public dataset of code tasks: the layout of its rows, and how its official grader treats an answer.

Profiles are plain data. `importers/shapes/` uses them to read rows, `answers/assemble/` to set up programs, and
`compare.py` to compare outputs. `make agreement` checks them against the official graders. To support a new
dataset, add an entry to PROFILES.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Literal

from haloforge.judge.languages import LANGUAGES


@dataclass(frozen=True, slots=True)
class CompareRule:
    """How two outputs are compared."""

    kind: str = "tokens"
    """lines | tokens | exact | exact_lines | stripped | contains | regex, as the values of `compare`; spaced (white
    space must match too); verbatim (exact, but for CRs and one final line break); rows (line by line, each without
    the white space around it)."""
    ignore_case: bool = False
    caseless: tuple[bytes, ...] = ()
    """Words that are compared case-insensitively even without `ignore_case`, such as yes and no."""
    removes_cr: bool = False
    """A CR LF that the program prints counts as LF."""
    relative: float | None = None
    absolute: float | None = None
    """Relative and absolute tolerance, for expected tokens that are finite decimal numbers. None: no tolerance."""
    places: int | None = None
    """Two numbers also match if they are equal after rounding to this many decimal places."""
    by_value: bool = False
    """Compare numbers by value, so 6.0 matches 6. An expected integer gets only a purely absolute tolerance."""
    blank_lines: bool = True
    """For the kind `rows`: whether empty lines between others count."""
    spacing: bool = True
    """For the kinds `rows` and `lines`: whether the white space between the words of a line counts."""
    numbers_in: Literal["line", "output", "column"] = "line"
    """For the kind `rows`: numbers are compared by value in a line of only numbers, in an output of only numbers, or
    in an output with one number on each line."""


@dataclass(frozen=True, slots=True)
class PythonSetup:
    """What a grader does before a Python answer runs."""

    imports: tuple[str, ...] = ()
    """Each is "module", "module as name" or "module: names" (* for all). Later imports shadow earlier ones."""
    recursion_limit: int | None = None
    files: tuple[str, ...] = ()
    """Names such as input.txt and output.txt. If a program mentions all of them, they stand for stdin and stdout."""


@dataclass(frozen=True, slots=True)
class CallRule:
    """How a grader compares what a function returns. It calls a method of `class Solution` if the answer has one."""

    wrapped: bool = True
    """If [x] is expected, a plain x is accepted too. Tuples inside that x count as lists."""
    tuple_levels: int | None = None
    """A tuple counts as a list down to this depth; None: anywhere."""
    tolerance: float | None = None
    """If a number is expected, the result is converted by `float`. A decimal may be off by this relative error."""


@dataclass(frozen=True, slots=True)
class Profile:
    """A public dataset. Nested fields of a row are named by dotted paths, such as "reward_model.ground_truth"."""

    name: str
    grader: str
    """Repository, commit and file from which the rules below were read; "" where the set has no public grader."""
    marks: tuple[str, ...]
    """Space-separated lists of fields. A row belongs to this dataset if it has all fields of any one list."""
    where: Mapping[str, str] = field(default_factory=dict)
    """Field → regex that the field's whole value must also match for the row to belong to this dataset."""
    question: tuple[str, ...] = ("prompt",)
    """Fields that may hold the prompt, as text or messages. The first one that a row has is used."""
    tests: tuple[str, ...] = ()
    """Fields that hold tests, in one of the forms of `importers/shapes/cases.py`. All of them are read."""
    reader: str = ""
    """A "module:function" in `importers/shapes/` that returns further changes to a row. Its question is in `prompt`."""
    solutions: str = ""
    """The field with answers to learn from or to audit tests with. Some are wrong, so they decide no verdict."""
    is_checked: bool = False
    """Whether the dataset's solutions are correct. If so, one that passes the Python tests serves as the reference."""
    reference: str = ""
    """The field with a correct solution."""
    id: tuple[str, ...] = ()
    unused: tuple[str, ...] = ()
    """Large fields that are not kept with the task."""
    refused: Mapping[str, str] = field(default_factory=dict)
    """Fields that make a row impossible to judge when they are set, each with a description of such a row."""
    language: str | None = None
    """The language of the answers, unless a row names another."""
    compare: CompareRule | None = None
    """How outputs are compared. If None, as `tokens`, unless the verifier has a `mode`."""
    removes_cr: bool = False
    """Whether to strip the CR from the line endings of test cases."""
    time_limit_s: float | None = None
    """The grader's time limit. If None, the row's limit applies, if it has one."""
    python: PythonSetup = PythonSetup()
    calls: CallRule = CallRule()
    stop: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Language → stop strings that end an answer which completes the prompt's function."""


GEOQUERY = "GeoQuery"
C_DEMO = "the C demo"
"""The name of the profile for the tasks of `builtin:practice/`."""
CALLS_HEAD = "def _plain("
"""The start of test code that was generated from a dataset's arguments and results."""

_MODULES = "string re datetime collections heapq bisect copy math random statistics itertools functools operator io"
_STAR_MODULES = ("typing", *_MODULES.split(), "sys", "json")
STAR_IMPORTS = tuple(f"{module}: *" for module in _STAR_MODULES) + _STAR_MODULES
"""What LeetCode and LiveCodeBench import."""
_APPS_IMPORTS = (
    "sys", "time", "itertools", "collections", "math", "fractions", "numpy as np", "random", "heapq", "heapq: *",
    "itertools: accumulate product permutations combinations", "functools: lru_cache", "typing: List Tuple",
    "collections: Counter OrderedDict deque defaultdict ChainMap", "sys: stdin stdout",
    "math: sqrt sin cos tan ceil fabs floor gcd exp log log2",
)  # fmt: skip
_RLLM_IMPORTS = (
    "itertools: accumulate chain combinations count permutations product groupby islice repeat zip_longest cycle",
    "itertools: pairwise", "copy: deepcopy", "string: ascii_lowercase ascii_uppercase", "random: randrange shuffle",
    "math: floor log log2 log10 sqrt comb gcd ceil inf isqrt factorial atan2 pi prod", "os.path: commonprefix",
    "collections: defaultdict deque Counter OrderedDict", "bisect: bisect_left bisect_right insort", "time: time",
    "heapq: heappush heappop heapify merge nlargest nsmallest heapreplace", "operator: itemgetter sub xor or_ iand",
    "functools: reduce cache lru_cache cmp_to_key partial", "numpy as np", "pandas as pd", "sys", "os",
    "typing: List Tuple Dict Set Optional Union Any Callable Iterable Iterator Generator Deque",
    *(module for module in _MODULES.split() if module != "statistics"),
)  # fmt: skip

_MBXP_LANGUAGES = "c cpp c++ csharp c# go golang java javascript js kotlin perl php ruby rust scala swift ts typescript"
_BY_LINES = CompareRule("rows", by_value=True)
_LIVE_CODE_BENCH = PythonSetup(STAR_IMPORTS, 50_000)
_NEXT_ITEM = ("\ndef ", "\nclass ", "\nimport ", "\nfrom ", "\nassert ", "\nif __name__", "\nprint(")
FUNCTION_ENDS = {name: (language.function_end,) for name, language in LANGUAGES.items() if language.function_end}
"""For each language, the stop string that closes the function which a prompt has begun."""
PYTHON_STOP = ("\nclass ", "\ndef ", "\n#", "\nif ", "\nprint(", "\nassert ", "\n@", "\n```")
"""Stop strings that follow a complete Python function, for datasets whose grader names none."""

_APPS = Profile(
    "APPS",
    "hendrycks/apps@362aedc3c7 eval/testing_util.py",
    marks=("input_output",),
    question=("question", "prompt", "problem"),
    tests=("input_output",),
    solutions="solutions",
    id=("task_id", "problem_id"),
    language="python",
    compare=replace(_BY_LINES, relative=1e-5, places=3, blank_lines=False, spacing=False, numbers_in="output"),
    time_limit_s=4,
    python=PythonSetup(_APPS_IMPORTS, files=("input.txt",)),
    calls=CallRule(tuple_levels=1),
)
_DEEP_CODER = Profile(
    "DeepCoder",
    "rllm-org/rllm@9beb6e0f67 rllm/rewards/code_utils/livecodebench.py",
    marks=("problem tests",),
    question=("prompt", "problem"),
    tests=("tests",),
    solutions="solutions",
    language="python",
    compare=_BY_LINES,
    time_limit_s=6,
    python=PythonSetup(_RLLM_IMPORTS, files=("input.txt",)),
    calls=CallRule(tuple_levels=1),
)

PROFILES = {profile.name: profile for profile in (
    Profile(
        "Codeforces (open-r1)",
        "guipenedo/piston@7a38da2024 packages/codeforces/1.0.0/run, as described by "
        "google-deepmind/gbench@5c3baf12c5 in its codeforces.md",
        marks=("official_tests",),
        tests=("official_tests",),
        reader="cases:codeforces",
        unused=("generated_checker", "examples"),
        refused={"interaction_format": "an interactive problem"},
        compare=CompareRule(caseless=(b"yes", b"no")),
        removes_cr=True,
    ),
    Profile(
        "LiveCodeBench",
        "LiveCodeBench/LiveCodeBench@28fef95ea8 lcb_runner/evaluation/testing_util.py",
        marks=("public_test_cases", "private_test_cases"),
        question=("question_content", "prompt"),
        tests=("public_test_cases", "private_test_cases"),
        id=("question_id",),
        language="python",
        compare=_BY_LINES,
        time_limit_s=6,
        python=_LIVE_CODE_BENCH,
        calls=CallRule(wrapped=False, tuple_levels=1),
    ),
    Profile(
        "CodeContests",
        "google-deepmind/code_contests@fa7a4f8139 execution/tester_sandboxer.cc",
        marks=("public_tests", "generated_tests"),
        question=("prompt", "description"),
        tests=("public_tests", "private_tests", "generated_tests"),
        solutions="solutions",
        id=("name",),
        unused=("incorrect_solutions",),
        refused={"input_file": "a problem that reads a file", "output_file": "a problem that writes a file"},
        compare=CompareRule(ignore_case=True, absolute=1e-5, by_value=True),
    ),
    Profile(
        "EvalPlus",
        "evalplus/evalplus@26d6d00bb1 evalplus/eval/__init__.py, evalplus/provider/utility.py",
        marks=("base_input",),
        reader="evalplus:read_task",
        language="python",
        stop={"python": _NEXT_ITEM},
    ),
    Profile(
        "LeetCodeDataset", "", marks=("test entry_point query prompt",), reader="functions:leetcode", language="python"
    ),
    replace(
        _APPS,
        name="TACO",
        grader="FlagOpen/TACO@245eba3beb metrics/testing_util.py",
        marks=("input_output skill_types", "input_output raw_tags", "input_output picture_num"),
        compare=CompareRule("stripped", removes_cr=True),
        python=PythonSetup(_APPS_IMPORTS, files=("input.txt", "output.txt")),
    ),
    _APPS,
    Profile(
        "verifiable coding problems",
        "huggingface/open-r1@1416fa0cf2 src/open_r1/rewards.py",
        marks=("verification_info",),
        tests=("verification_info",),
        reference="gold_standard_solution",
        id=("problem_id",),
        compare=CompareRule("rows"),
        time_limit_s=5,
    ),
    Profile(
        "Eurus",
        "volcengine/verl@b178a3cd56 verl/utils/reward_score/prime_code/testing_util.py",
        marks=("reward_model.ground_truth",),
        where={"data_source": "apps|codecontests|codeforces|taco"},
        tests=("reward_model.ground_truth",),
        language="python",
        compare=replace(_BY_LINES, relative=1e-5, blank_lines=False, numbers_in="column"),
        time_limit_s=10,
        python=PythonSetup((*STAR_IMPORTS, "sys: stdin stdout"), 600_000),
        calls=CallRule(tuple_levels=1),
    ),
    Profile(
        "Nemotron",
        "NVIDIA-NeMo/Gym@07d6b0d07b resources_servers/code_gen/lcb_integration/testing_util.py",
        marks=("verifier_metadata.unit_tests",),
        question=("responses_create_params.input", "prompt"),
        tests=("verifier_metadata.unit_tests",),
        id=("hash_id",),
        language="python",
        compare=_BY_LINES,
        time_limit_s=10,
        python=_LIVE_CODE_BENCH,
        calls=CallRule(wrapped=False, tolerance=1e-5),
    ),
    Profile(
        "MBPP", "", marks=("test_list",), reader="functions:mbpp", solutions="code", is_checked=True, language="python"
    ),
    Profile(
        "HumanEval-X",
        "",
        marks=("test task_id",),
        where={"task_id": "(?:CPP|Rust|Go|Python|Java|JavaScript|JS)/.*"},
        reader="functions:human_eval_x",
        stop={"python": PYTHON_STOP, **FUNCTION_ENDS},
    ),
    Profile(
        "BigCodeBench",
        "bigcode-project/bigcodebench@47eff25a99 bigcodebench/eval/__init__.py, bigcodebench/provider/utility.py",
        marks=("test entry_point complete_prompt",),
        question=("prompt", "complete_prompt"),
        reader="functions:read_test_code",
        unused=("instruct_prompt", "code_prompt", "doc_struct", "libs"),
        language="python",
        python=PythonSetup(("sys", "os", "os: environ")),
        stop={"python": _NEXT_ITEM},
    ),
    Profile(
        "MBXP",
        "amazon-science/mxeval@e09974f990 mxeval/execution.py",
        marks=("test entry_point prompt language",),
        where={"language": f"(?i){'|'.join(map(re.escape, _MBXP_LANGUAGES.split()))}"},
        reader="functions:mbxp",
        solutions="canonical_solution",
        stop=FUNCTION_ENDS,
    ),
    Profile(
        "HumanEval",
        "openai/human-eval@6d43fb980f human_eval/execution.py",
        marks=("test entry_point prompt",),
        reader="functions:read_test_code",
        language="python",
    ),
    Profile(
        "KodCode (online judge)",
        "",
        marks=("question test",),
        where={"style": "online_judge"},
        question=("prompt", "question"),
        tests=("test",),
        reference="solution",
        id=("question_id",),
        unused=("test_info",),
        language="python",
    ),
    Profile(
        "KodCode",
        "KodCode-AI/kodcode@1d3515baeb pipeline/run_test.sh",
        marks=("question test test_info",),
        question=("prompt", "question"),
        reader="functions:kod_code",
        reference="solution",
        id=("question_id",),
        language="python",
    ),
    Profile(
        "OpenCodeInstruct",
        "",
        marks=("unit_tests tests_execution_status", "unit_tests input output"),
        question=("prompt", "input"),
        tests=("unit_tests",),
        solutions="output",
        unused=("llm_judgement",),
        language="python",
    ),
    Profile(
        "MultiPL-E",
        "nuprl/MultiPL-E@0adb7a42f9 multipl_e/completions.py",
        marks=("tests stop_tokens name",),
        reader="functions:multipl_e",
        id=("name",),
        unused=("stop_tokens", "doctests", "original", "prompt_terminology"),
        stop={"python": ("\ndef", "\n#", "\nif", "\nclass"), **FUNCTION_ENDS},
    ),
    replace(
        _DEEP_CODER,
        name="DeepCoder (lcbv5)",
        marks=("problem tests starter_code metadata",),
        python=replace(_DEEP_CODER.python, recursion_limit=_LIVE_CODE_BENCH.recursion_limit),  # the tasks' source
    ),
    _DEEP_CODER,
    Profile(
        "an environment of verifiers",
        "",
        marks=tuple(
            f"info.{name}"
            for name in ("test_cases", "tests", "input_output", "verification_info", "ground_truth", "inputs")
        ),
        question=("prompt", "question"),
        tests=("info",),
        unused=("answer",),
        compare=CompareRule(relative=1e-5, absolute=1e-5, by_value=True),
    ),
    Profile(GEOQUERY, "", marks=("source split licence",), where={"source": "geoquery"}),  # from `data prepare`
    # Its prompts name no layout. Its rows cannot say `compare`, as their digest identifies the demo's base model.
    Profile(C_DEMO, "", marks=("kind a b tests",), where={"id": r"[a-z_]+-[0-9a-f]{8}", "language": "c"}),
)}  # fmt: skip
"""The profiles by name, in the order in which they are tried."""

OWN_PROFILE = Profile("", "", marks=())
"""The rules for a task that belongs to no public dataset."""


def get_profile(name: str) -> Profile:
    return PROFILES.get(name, OWN_PROFILE)
