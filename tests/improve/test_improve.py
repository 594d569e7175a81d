"""`haloforge improve`: its steps with a fake for the costly commands, and once for real."""

from __future__ import annotations

import json
import random
import re
import shutil
from dataclasses import asdict, replace
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from haloforge.config.deadline import Deadline
from haloforge.improve import choices, steps
from haloforge.improve.evening import Evening
from haloforge.judge.errors import BadInput, RunStopped
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.processes.children import HALOFORGE
from haloforge.run.folders.run import RunFolder
from haloforge.run.loop.forecast import Forecast
from tests.support.cli import app
from tests.support.small_project import write_files, write_small_project
from tests.support.tiny_models import build_model
from tests.support.whole_runs import CASES, PHRASES, command, finish

pytestmark = pytest.mark.xdist_group("runs")


def write_tasks(file, count, language="c"):
    """The small base's one task, in unlike words."""
    words, chance = sorted({*" ".join(PHRASES[1:]).split()}), random.Random(0)
    rows = [{"prompt": " ".join(chance.sample(words, 4)), "language": language, "tests": CASES} for _ in range(count)]
    file.write_text("".join(json.dumps(row) + "\n" for row in rows))
    return file


class FakeCommands:
    """Runs `data` for real, and writes what the other commands would."""

    def __init__(self, place):
        self.folder, self.tasks = place / "My Night", write_tasks(place / "tasks.jsonl", 40)
        self.model = build_model(place / "model")
        self.forecast = Forecast(30, 10, 4, 5, 1, 40, 0.0, 0.0, cycle_s=600)
        self.typed, self.fails, self.best, self.more = [], None, 2, {}

    def improve(self, hours=8, **settings):
        settings["model.name"] = str(self.model)
        return Evening(self.tasks, self.folder, settings, Deadline.after(3600 * hours)).improve()

    def __call__(self, line):
        words = line[len(HALOFORGE) :]
        self.typed.append(words[0])
        if words[0] == "data":
            return CliRunner().invoke(app, words).exit_code
        assert CliRunner().invoke(app, [*words, "--help"]).exit_code == 0, "the command has these options"
        if self.fails in words:
            return 3
        run = RunFolder(self.folder / "run")
        run.open()
        if words[0] == "forecast":
            run.write_json("forecast.json", asdict(self.forecast))
            (run.path / "cycle_1_forecast_samples.jsonl").touch()
        elif words[0] == "raft":
            run.statistics["best_cycle"] = self.best
            (run.path / "cycle_3_final").mkdir()
        elif words[0] == "benchmark":
            name, solved = ("after", 9) if "--model" in words else ("before", 2)
            rest = {"greedy_cut_off": False, "samples": 0, "passed": 0, "cut_off": 0, "category": "gap"}
            problems = {str(n): {"greedy": n < solved, **rest} for n in range(10)}
            (self.folder / f"{name}.json").write_text(json.dumps({"pass_at_k": {}, "problems": problems, **self.more}))
        else:
            (self.folder / "export").mkdir()
            (self.folder / "export" / ("Modelfile" if "gguf" in words else "config.json")).touch()
        run.save()
        run.close()
        return 0


@pytest.fixture
def fake(tmp_path, monkeypatch):
    commands = FakeCommands(tmp_path)
    monkeypatch.setattr(steps, "run_child", commands)
    return commands


def test_an_evening_that_broke_off_goes_on_and_says_what_came_out(fake, capsys):
    fake.fails = "raft"
    with pytest.raises(SystemExit, match="3"):
        fake.improve()
    fake.fails = None
    paragraph = fake.improve()
    assert paragraph.startswith("2 of 10 held-out tasks before, 9 now (7 won, 0 lost): better, and statistically")
    assert paragraph.endswith("Night/export'/Modelfile && ollama run my-night")
    assert fake.improve() == paragraph
    assert fake.typed == ["data", "forecast", "benchmark", "raft", "raft", "benchmark", "export"]
    shown = capsys.readouterr().out
    assert shown.startswith("page: http://127.0.0.1:")
    assert re.search(
        r"^\$ haloforge raft train --config '.*' --cycles \d+ --hours [78]\.\d+ --keep-going$", shown, re.M
    )
    with pytest.raises(BadInput, match="begun with another seed"):
        fake.improve(seed=5)


@pytest.mark.parametrize(
    ("changes", "words"),
    [({"never": 10}, "no answer passed.*sft train"), ({"never": 0, "always": 10}, "every answer passed.*harder"),
     ({"cycle_s": 9 * 3600}, "one cycle takes about 9:00:00")],
)  # fmt: skip
def test_a_hopeless_evening_ends_after_its_forecast(fake, changes, words):
    fake.forecast = replace(fake.forecast, **changes)
    with pytest.raises(RunStopped, match=f"will not work.*{words}"):
        fake.improve()
    assert fake.typed == ["data", "forecast"]


def test_a_model_of_which_there_is_no_gguf_is_exported_as_a_merged_one(fake):
    fake.fails = "gguf"
    assert "vllm serve" in fake.improve()


def test_bad_input_is_named_before_a_model_is_loaded_and_can_be_corrected(fake, monkeypatch):
    with pytest.raises(BadInput, match="less than 5 minutes"):
        fake.improve(hours=0.01)
    with monkeypatch.context() as patch:
        patch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=1000))
        with pytest.raises(BadInput, match="the export needs"):
            fake.improve()
    write_tasks(fake.tasks, 8, "go")
    with pytest.raises(BadInput, match=r"6 tasks to train on and 2 unlike ones.*data prepare --dataset codeforces_go"):
        fake.improve()
    assert fake.typed == ["data"]
    write_tasks(fake.tasks, 40)
    assert "9 now" in fake.improve()
    fake.folder = fake.model
    with pytest.raises(BadInput, match="is not empty"):
        fake.improve()


def test_tasks_that_come_with_haloforge_can_be_named(fake, tmp_path, monkeypatch):
    monkeypatch.setenv("HALOFORGE_HOME", str(tmp_path / "home"))
    options = ["--hours", "8", "--model", str(fake.model), "--output", str(fake.folder)]
    result = CliRunner().invoke(app, ["improve", "builtin:programs/train.jsonl", *options])
    assert "9 now" in result.output, result.output
    assert "Write a Python program" in (fake.folder / "heldout.jsonl").read_text()


def test_a_project_that_gives_no_tasks_ends_the_evening_before_a_model_is_loaded(fake, tmp_path):
    fake.tasks = write_files(tmp_path / "untested", {"a.py": ""})
    with pytest.raises(SystemExit, match="2"):
        fake.improve()
    assert fake.typed == ["data"]


def test_of_a_project_only_the_kinds_that_are_sometimes_solved_are_trained_on(fake, tmp_path, monkeypatch):
    monkeypatch.setattr(choices, "choose_mining", lambda seconds: ("--limit", "90"))
    fake.tasks = write_small_project(tmp_path / "lists")
    fake.forecast = replace(fake.forecast, kinds={"function": [2, 8], "gap": [0, 8], "repair": [1, 8]})
    fake.more, fake.fails = {"functions": 5, "by_category": {"gap": {}}}, "raft"
    with pytest.raises(SystemExit, match="3"):
        fake.improve()
    fake.fails = None
    assert "By kind: gap 2 → 9 of 10 (not trained on)." in fake.improve()
    assert fake.typed.count("forecast") == 1
    trained, measured = (read_prompts(fake.folder / name) for name in ("train.jsonl", "heldout.jsonl"))
    assert {task.metadata["category"] for task in trained} == {"function", "repair"}
    assert {task.family for task in trained}.isdisjoint(task.family for task in measured)


def test_where_no_cycle_is_better_the_last_one_is_measured_and_not_exported(fake):
    fake.best = 0
    assert re.match("2 of 10 .* That is the last cycle.* nothing is exported", fake.improve())
    assert fake.typed[-2:] == ["raft", "benchmark"]


@pytest.mark.long
def test_the_whole_way_from_a_project_with_a_public_model(tmp_path, monkeypatch):
    """The model comes from its hub, and llama.cpp's converter from the package index."""
    monkeypatch.delenv("HF_HUB_OFFLINE", raising=False)
    write_small_project(tmp_path / "lists")
    line = (
        "improve lists --hours 0.5 --model HuggingFaceTB/SmolLM2-360M-Instruct --set raft.num_cycles=1 "
        "--set raft.prompts_per_cycle=6 --set raft.samples_per_prompt=2 --set generation.max_new_tokens=96"
    )
    shown = finish(command(tmp_path, *line.split(), module="haloforge"))
    print(f"$ haloforge {line}\n{shown}")
    paragraph = shown.splitlines()[-1]
    assert re.match(r"\d+ of \d+ held-out tasks before, \d+ now .* By kind: function ", paragraph)
    sizes = [file.stat().st_size for file in (tmp_path / "home/improved/lists").glob("export/*.gguf")]
    if "so nothing is exported" in paragraph:  # twelve samples promise no gain
        assert sizes == []
    else:
        assert (paragraph.endswith("ollama run lists"), [size > 360e6 for size in sizes]) == (True, [True])
    assert "lost by rounding" not in shown
    again = finish(command(tmp_path, *line.split(), module="haloforge"))
    assert (again.splitlines()[-1], "$ haloforge" in again) == (paragraph, False)
