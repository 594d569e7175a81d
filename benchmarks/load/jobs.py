"""What bench_load times: each job with its usual size, and its command at any size."""

from __future__ import annotations

import itertools
import json
import shlex
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from benchmarks.learning.studies import read_public_set
from benchmarks.load.inputs import Inputs, Row, read_study
from benchmarks.task_sets import MODEL
from haloforge.judge.kinds.calls.expectation import ANY_OF

JQ_CONFIG = Path(__file__).parents[2] / "examples/own_language/jq.yaml"
TEST_TASKS = 500
TEACHER = "--backend vllm --model recorded --url {url}"


@dataclass(frozen=True)
class Job:
    usual_size: int
    unit: str
    make_command: Callable[[Inputs, int], str]
    """Returns Python's arguments for a size. The command runs in an empty folder."""
    teacher: str | None = None
    """The recorded replies that a server gives it. The command has {url} for that server."""


def run_haloforge(words: str, *paths: Path) -> str:
    return "-m haloforge " + words.format(*(shlex.quote(str(path)) for path in paths), url="{url}")


def run_client(name: str, *arguments: object) -> str:
    return shlex.join(["-m", "benchmarks.load.clients", name, *map(str, arguments)])


def on_tasks(words: str) -> Job:
    def make_command(inputs: Inputs, size: int) -> str:
        return run_haloforge(words, inputs.make_tasks(size), inputs.make_tasks(TEST_TASKS, seed=1))

    return Job(10_000, "tasks", make_command)


def on_run(words: str) -> Job:
    return Job(30, "cycles", lambda inputs, size: run_haloforge(words, inputs.make_run(size)))


def verify(name: str, list_rows: Callable[[], Iterator[Row]], usual_size: int, flags: str = "") -> Job:
    def make_command(inputs: Inputs, size: int) -> str:
        environment = [inputs.environment] if "{1}" in flags else []
        answers = inputs.write(name, list_rows(), size)
        return run_haloforge(f"verify --input {{0}} --output verdicts.jsonl --no-cache {flags}", answers, *environment)

    return Job(usual_size, "answers", make_command)


def verify_public(name: str) -> Job:
    return verify(name, lambda: (row for row in read_public_set(name) if row["verdict"] == "pass"), usual_size=4)


def list_references(study: str) -> Iterator[Row]:
    return (row | {"code": row["reference"]} for row in read_study(study))


def list_doctest_answers() -> Iterator[Row]:
    for number in itertools.count():
        tests = f'#include <doctest/doctest.h>\nTEST_CASE("adds") {{ CHECK(add(1) == {number + 1}); }}'
        yield {"language": "cpp", "code": f"int add(int n) {{ return n + {number}; }}", "tests": tests}


def list_expected_calls() -> Iterator[Row]:
    """Answer each request with its expected calls. Those that allow several values are no calls, and are left out."""
    rows = [row for row in read_study("functions/git_test") if ANY_OF not in json.dumps(row)]
    for row in rows:
        calls = [f"<tool_call>{json.dumps(call)}</tool_call>" for call in row["expected_calls"]]
        yield row | {"completion": "\n".join(calls) or "Which repository do you mean?"}


def write_library_tasks(inputs: Inputs, size: int) -> Path:
    return inputs.write("library-tasks", read_study("library/furl_test"), size)


def on_library(words: str, teacher: str | None = None) -> Job:
    def make_command(inputs: Inputs, size: int) -> str:
        return run_haloforge(words, write_library_tasks(inputs, size), inputs.environment, inputs.docs)

    return Job(16, "tasks", make_command, teacher)


def generate_from_docs(inputs: Inputs, size: int) -> str:
    words = f"data generate --docs {{0}} --python {{1}} --limit {size} {TEACHER} --output tasks.jsonl"
    return run_haloforge(words, inputs.docs, inputs.environment)


def generate_from_tools(inputs: Inputs, size: int) -> str:
    return run_haloforge(f"data generate --tools {{0}} --limit {size} {TEACHER} --output tasks.jsonl", inputs.tools)


def mine(inputs: Inputs, size: int) -> str:
    return run_haloforge(f"data mine {{0}} --limit {size} --output tasks.jsonl", inputs.project)


def dry_run_sft(inputs: Inputs, size: int) -> str:
    return run_haloforge(f"sft train --model {MODEL} --data {{0}} --dry-run", inputs.make_conversations(size))


def reward(inputs: Inputs, size: int) -> str:
    return run_client("reward", write_library_tasks(inputs, size), inputs.environment)


def verify_by_mcp(inputs: Inputs, size: int) -> str:
    return run_client("verify_by_mcp", inputs.write("mbpp", read_public_set("mbpp"), size))


JOBS = {
    # Much data. The last two use no haloforge, and show what reading and tokenising cost at least.
    "stats": on_tasks("data stats {0}"),
    "split": on_tasks("data split {0} --output parts"),
    "decontaminate": on_tasks("data decontaminate {0} --against {1} --output clean.jsonl"),
    "raft-dry-run": on_tasks(f"raft train --model {MODEL} --tasks {{0}} --dry-run"),
    "sft-dry-run": Job(100_000, "rows", dry_run_sft),
    "datasets": Job(10_000, "tasks", lambda inputs, size: run_client("load_dataset", inputs.make_tasks(size))),
    "tokenizer": Job(10_000, "tasks", lambda inputs, size: run_client("tokenise", inputs.make_tasks(size), MODEL)),
    # Verdicts
    "verify-cpp": verify_public("humanevalx_cpp"),
    "verify-doctest": verify("doctest", list_doctest_answers, usual_size=2),
    "verify-go": verify_public("humanevalx_go"),
    "verify-java": verify_public("humanevalx_java"),
    "verify-csharp": verify_public("multiple_gpt_csharp"),
    "verify-library": verify("library", lambda: list_references("library/furl_test"), 16, "--python {1}"),
    "verify-language": verify("jq", lambda: list_references("library/jq_test"), 16, f"--config {JQ_CONFIG}"),
    "verify-calls": verify("calls", list_expected_calls, usual_size=15),
    "reward-library": Job(16, "answers", reward),
    "mcp-verify": Job(16, "answers", verify_by_mcp),
    # Tasks
    "generate-docs": Job(20, "tasks", generate_from_docs, "library/furl_teacher"),
    "generate-tools": Job(30, "tasks", generate_from_tools, "functions/git_teacher"),
    "mine": Job(5, "tasks", mine),
    # Jobs. The server's answers to the benchmark are empty, and `train_raft` has the demo's model.
    "library-dry-run": on_library(f"raft train --model {MODEL} --tasks {{0}} --python {{1}} --docs {{2}} --dry-run"),
    "benchmark-docs": on_library(
        "benchmark run --tasks {0} --python {1} --docs {2} --url {url} --model recorded --samples 0",
        teacher="library/furl_teacher",
    ),
    "train_raft": Job(16, "tasks", lambda _, size: run_client("train", size)),
    # Long runs, of 334 samples a cycle
    "status": on_run("status {0}"),
    "report": on_run("report {0} --output report.html"),
    "ui": Job(30, "cycles", lambda inputs, size: run_client("open_page", inputs.make_run(size))),
}
