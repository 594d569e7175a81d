"""Every command with an output removes or overwrites only what it wrote."""

import itertools
import json
import shlex
import shutil
import socket

import pytest
import typer.main
from typer.testing import CliRunner

from tests.support.cli import app
from tests.support.fake_runs import begun
from tests.support.tiny_models import build_adapter, build_model
from tests.support.trees import put_files, read_tree

TRAIN = "--model model --tasks tasks.jsonl --output out"
NO_SERVER = "--backend vllm --model m --url http://127.0.0.1:{closed_port}"
RUN_NAMES = ["final_model/model.safetensors", "logs/server.log", "metrics.jsonl", "resolved_config.yaml"]
RESULT_NAMES = ["result.json", "result.samples/samples.jsonl"]

COMMANDS = {
    "raft train": (TRAIN, [*RUN_NAMES, "raft_statistics.json", "progress.json", "cycle_1_kept.jsonl"]),
    "forecast": (TRAIN, ["forecast.json"]),
    "vlm train": ("--model model --dataset pictures.jsonl --output out", RUN_NAMES[:1]),
    "sft train": ("--model model --data rows.jsonl --output out", [*RUN_NAMES, "checkpoint-9/model.safetensors"]),
    "models train": ("qwen2.5-coder --data rows.jsonl --output out", RUN_NAMES[:1]),
    "sweep": (f"{TRAIN} --hours 2 --try lora.r=4,8", ["sweep.json", "1-4/metrics.jsonl"]),
    "improve": ("tasks.jsonl --model model --hours 2 --output out", ["request.json", "export/model.gguf"]),
    "export": ("model --format merged --output out", ["config.json"]),
    "benchmark run": ("--model model --tasks tasks.jsonl --output out/result.json", RESULT_NAMES),
    "benchmark eval": (
        "--benchmark humaneval --input humaneval.jsonl --answers reference --output out/result.json",
        RESULT_NAMES[:1],
    ),
    "vlm benchmark": ("--model model --dataset pictures.jsonl --output out/result.json", RESULT_NAMES),
    "benchmark compare": ("a.json b.json --output out/page.html", ["page.html"]),
    "benchmark full": ("--model model --output out", ["summary.json", "after.json", "raft/metrics.jsonl"]),
    "report": ("run --output out", ["report.html"]),
    "status": ("run --failure wrong --output out/rows.jsonl", ["rows.jsonl"]),
    "verify": ("answer.py --expect 1 --output out/rows.jsonl", ["rows.jsonl", "rows.jsonl.from.json"]),
    "test": ("--report out/machine.md", ["machine.md"]),
    "data prepare": ("--dataset humaneval --input humaneval.jsonl --output out/rows.jsonl", ["rows.jsonl"]),
    "data split": ("tasks.jsonl --output out", ["train.jsonl", "heldout.jsonl"]),
    "data decontaminate": (
        "tasks.jsonl --against tasks.jsonl --output out/rows.jsonl",
        ["rows.jsonl", "rows.dropped.jsonl"],
    ),
    "data validate": ("tasks.jsonl --output out/rows.jsonl", ["rows.jsonl", "tasks.held.jsonl"]),
    "data generate": (f"--topic topic.yaml {NO_SERVER} --output out/rows.jsonl", ["rows.jsonl", "rows.rejected.jsonl"]),
    "data answer": (f"tasks.jsonl {NO_SERVER} --output out/rows.jsonl", ["rows.jsonl", "rows.rejected.jsonl"]),
    "data mine": ("project --output out/rows.jsonl", ["rows.jsonl", "rows.project/progress.jsonl"]),
}
"""For each command, its arguments, and names that it writes in the folder `out`."""
USERS_TEXTS = ("some notes\nof the user\n", '{"id": "mine", "loss": 0.5}')
"""The second is a row without the end of its line, which a command that appends might take for a torn one."""


def write_rows(file, rows):
    file.write_text("".join(json.dumps(row) + "\n" for row in rows))


@pytest.fixture(scope="module")
def inputs(tmp_path_factory):
    from PIL import Image

    folder = tmp_path_factory.mktemp("inputs")
    build_model(folder / "model", layers=1)
    begun(folder / "run", cycles=1)

    words = ("apples", "rivers", "engines", "violins", "glaciers", "lanterns", "orchards", "comets", "harbours", "maps")
    tests = [{"input": "", "output": "1"}]
    tasks = [
        {"prompt": f"Count {word}.", "language": "python", "tests": tests, "reference": "print(1)"} for word in words
    ]
    write_rows(folder / "tasks.jsonl", tasks)
    write_rows(folder / "rows.jsonl", [{"prompt": word, "completion": "1"} for word in words])
    problem = {"task_id": "HumanEval/0", "prompt": "def one():\n", "canonical_solution": "    return 1\n"}
    write_rows(
        folder / "humaneval.jsonl", [problem | {"test": "def check(f):\n    assert f()\n", "entry_point": "one"}]
    )
    Image.new("RGB", (32, 32)).save(folder / "black.png")
    write_rows(folder / "pictures.jsonl", [{"prompt": "Which colour?", "image": "black.png", "answer": "black"}])

    put_files(folder, "answer.py", text="print(1)\n")
    put_files(folder, "a.json", "b.json", text='{"pass_at_k": {}}')
    put_files(folder, "topic.yaml", text="name: sums\ndescription: sums\nlanguage: python\ncategories: [sums]\n")
    put_files(folder, "project/one.py", text="def one():\n    return 1\n")
    put_files(folder, "project/test_one.py", text="from one import one\n\n\ndef test_one():\n    assert one() == 1\n")
    return folder


@pytest.fixture
def place(inputs, tmp_path, monkeypatch, home):
    monkeypatch.chdir(shutil.copytree(inputs, tmp_path / "place", symlinks=True))
    return tmp_path / "place"


@pytest.fixture
def closed_port():
    """A port of this test on which nothing listens."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield reserved.getsockname()[1]


def call(line):
    return CliRunner().invoke(app, shlex.split(line))


def list_commands_with_an_output(command, words=()):
    if {parameter.name for parameter in command.params} & {"output", "report"}:
        yield " ".join(words)
    for name, subcommand in getattr(command, "commands", {}).items():
        yield from list_commands_with_an_output(subcommand, (*words, name))


def test_the_table_has_every_command_with_an_output():
    assert set(list_commands_with_an_output(typer.main.get_command(app))) == set(COMMANDS)


@pytest.mark.parametrize("command", COMMANDS)
def test_a_foreign_file_under_a_name_that_the_command_writes_is_refused_and_left_alone(place, closed_port, command):
    arguments, names = COMMANDS[command]
    for name, text in itertools.product(names, USERS_TEXTS):
        shutil.rmtree(place / "out", ignore_errors=True)
        put_files(place / "out", name, text=text)
        before = read_tree(place)

        done = call(f"{command} {arguments.format(closed_port=closed_port)}")

        assert done.exit_code == 2, (name, done.output, done.exception)
        assert "choose another --output" in done.stderr, (name, done.stderr)
        assert read_tree(place) == before, name


@pytest.mark.few(2)
@pytest.mark.parametrize(
    "line",
    [
        "data split tasks.jsonl --held-out 0.3 --seed {number}",
        "data decontaminate tasks.jsonl --against rows.jsonl --words {number}",
        "data prepare --dataset humaneval --input humaneval.jsonl --system-prompt {number}",
        "data prepare --dataset humaneval --input humaneval.jsonl --format sft --system-prompt {number}",
        "data validate tasks.jsonl --changes 0",
        "benchmark run --tasks tasks.jsonl --answers reference --limit {number}",
        "report run",
    ],
)
def test_a_command_replaces_its_own_output(place, line):
    for number in (3, 4):
        done = call(line.format(number=number))
        assert done.exit_code == 0, done.output


def test_a_split_replaces_neither_its_input_nor_a_part_that_the_user_has_edited(place):
    assert call("data split tasks.jsonl --held-out 0.3").exit_code == 0
    assert "which it reads" in call("data split train.jsonl").stderr

    with (place / "heldout.jsonl").open("a") as file:
        file.write('{"prompt": "A task of my own."}\n')
    before = read_tree(place)
    assert "heldout.jsonl, but did not write it" in call("data split tasks.jsonl --seed 1").stderr
    assert read_tree(place) == before


def test_the_split_of_an_earlier_release_may_be_written_again(place, home):
    assert call("data split tasks.jsonl --held-out 0.3").exit_code == 0
    shutil.rmtree(home / "written")

    assert call("data split tasks.jsonl --held-out 0.3").exit_code == 0


@pytest.mark.parametrize(
    "line",
    [
        "raft train --checkpoint run/final_model --tasks tasks.jsonl --output run --fresh",
        "raft train --checkpoint run --tasks tasks.jsonl --output run --fresh --dry-run",
        "sft train --model run/final_model --data rows.jsonl --output run --fresh",
        "sft train --model model --data run/cycle_1_kept.jsonl --output run --fresh",
    ],
)
def test_fresh_never_moves_an_input(place, line):
    shutil.rmtree(place / "run/cycle_1_final")
    build_adapter(place / "model", place / "run/cycle_1_final")
    shutil.copyfile(place / "rows.jsonl", place / "run/cycle_1_kept.jsonl")
    before = read_tree(place)

    done = call(line)

    assert done.exit_code == 2
    assert "--fresh would move" in done.stderr
    assert read_tree(place) == before
