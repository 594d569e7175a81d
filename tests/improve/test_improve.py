"""`haloforge improve`: its steps with a fake for the costly commands, and once for real."""

from __future__ import annotations

import json
import math
import random
import re
import shutil
from dataclasses import asdict, replace
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml
from typer.testing import CliRunner

from haloforge import config as schema
from haloforge.benchmark import steps
from haloforge.benchmark.steps import StepFailed
from haloforge.config import RaftConfig, SftConfig
from haloforge.config.deadline import Deadline
from haloforge.core.errors import BadInput, MissingTool, RunStopped
from haloforge.core.fingerprints import fingerprint
from haloforge.data.history import TaskHistory, copy_history
from haloforge.demo import functions
from haloforge.export import preflight
from haloforge.improve import defaults, pipeline
from haloforge.improve.folder import ImproveFolder
from haloforge.improve.harm import has_gained
from haloforge.improve.history import record_test_tasks, warn_of_new_tasks
from haloforge.improve.pipeline import Pipeline
from haloforge.jobs.preparation.references import collect_references
from haloforge.judge.code_digest import digest_verifier_code
from haloforge.judge.importers.conversations import read_sft_rows
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.judge.verifiers import get_verifier
from haloforge.model.checkpoint import resolve_start_point
from haloforge.model.rendering import load_tokenizer
from haloforge.processes.children import HALOFORGE
from haloforge.progress.terminal import ERROR_FILE_VARIABLE
from haloforge.run.folders.run import RunFolder
from haloforge.run.loop.forecast import Forecast
from tests.support.chat_service import serve_chat
from tests.support.cli import app
from tests.support.projects import CALC, TEST, write_project
from tests.support.published_tokenizers import read_trl_template
from tests.support.small_project import FUNCTIONS, write_files, write_small_project
from tests.support.tiny_models import build_model, change_last_weight
from tests.support.whole_runs import CASES, PHRASES, PROGRAM, command, finish

pytestmark = pytest.mark.xdist_group("runs")


RIGHT = PROGRAM.format(end=";")


def write_tasks(file, count, language="c", **more):
    """The small base's one task, in unlike words."""
    words, chance = sorted({*" ".join(PHRASES[1:]).split()}), random.Random(0)
    rows = [
        {"prompt": " ".join(chance.sample(words, 4)), "language": language, "tests": CASES, **more}
        for _ in range(count)
    ]
    file.write_text("".join(json.dumps(row) + "\n" for row in rows))
    return file


def write_adapter(stage):
    write_files(stage / "final_model", {"adapter_config.json": '{"lora_alpha": 32}', "optimizer.pt": ""})


class FakeCommands:
    """Runs `data` for real, and writes what the other commands would."""

    def __init__(self, place):
        self.folder, self.tasks = place / "My Night", write_tasks(place / "tasks.jsonl", 40)
        self.model = build_model(place / "model")
        self.forecast = Forecast(30, 10, 4, 5, 1, 40, 0.0, 0.0, cycle_s=600)
        self.typed, self.fails, self.best, self.more, self.lines = [], None, 2, {}, {}
        self.references = {}
        self.gain = 1 / 4
        self.solved = {"before": 2, "few-shot": 4, "fine-tuned": 6, "after": 9, "validation-fine-tuned": 3}
        """How many of ten tasks each measurement solves; 1 if it is not listed."""
        self.exit_code, self.stops_after_cycles = 3, False
        self.task_s, self.functions = 0.1, 10

    def improve(self, hours=8, teacher=(), **settings):
        settings["model.name"] = str(self.model)
        return Pipeline(self.tasks, self.folder, settings, Deadline.after(3600 * hours), teacher=teacher).improve()

    def __call__(self, line, hangs, variables):
        words = line[len(HALOFORGE) :]
        given = dict(pairwise(words))
        output = Path(given.get("--output", words[0]))
        self.typed.append(output.stem if words[0] == "benchmark" else words[0])
        self.lines[self.typed[-1]] = given
        if words[0] == "data" or (words[1] == "compare" and self.fails != "report"):
            return CliRunner().invoke(app, words).exit_code
        assert CliRunner().invoke(app, [*words, "--help"]).exit_code == 0, "the command has these options"
        if "--config" in given:
            schema.load(SftConfig if words[0] == "sft" else RaftConfig, Path(given["--config"]))
        if self.fails in (*words, self.typed[-1]):
            if self.stops_after_cycles:
                self.run("raft")
            Path(variables[ERROR_FILE_VARIABLE]).write_text("out of memory" if self.exit_code > 0 else "")
            return self.exit_code
        if words[0] == "benchmark":
            self.measure(output, given)
        elif words[0] == "sft":
            write_adapter(self.folder / "sft")
        elif words[0] == "export":
            output.mkdir()
            write_files(output, dict.fromkeys(("Modelfile", "m.gguf") if "gguf" in words else ("config.json",), ""))
            if "smallest" in words:
                tried = {"F16": 0.5, "Q4_0": 0.2, "Q4_K_M": 0.48}
                (output / "export.json").write_text(json.dumps({"format": "Q4_K_M", "greedy": 0.48, "tried": tried}))
            elif "q8_0" in words:
                figures = {"format": "Q8_0", "quantize": "q8_0", "greedy": 0.5, "tried": {"Q8_0": 0.5}}
                (output / "export.json").write_text(json.dumps(figures))
        else:
            self.run(words[0])
        return 0

    def measure(self, output, given):
        solved, rest = (
            self.solved.get(output.stem, 1),
            {"greedy_cut_off": False, "samples": 0, "passed": 0, "cut_off": 0, "language": "c"},
        )
        tasks = read_prompts(given["--prompts"]) if output.stem in ("tried", "replay") else []
        ids = [task.id for task in tasks] or map(str, range(10))
        problems = {
            id: {"greedy": n < solved, "category": "gap", "family": f"f{n % self.functions}", **rest}
            for n, id in enumerate(ids)
        }
        about = {
            "benchmark": given.get("--benchmark"),
            "greedy": solved / 10,
            "timing": {"total_time": 8 * self.task_s},
            "provenance": {"judge": digest_verifier_code()},
        }
        rows = [
            {"id": f"{task.id}/0", "prompt": task.text, "completion": f"answer {n}"} for n, task in enumerate(tasks)
        ]
        files = {"samples.jsonl": "", "verified.jsonl": "".join(json.dumps(row) + "\n" for row in rows)}
        write_files(output.with_suffix(".samples"), files)
        output.write_text(json.dumps({"pass_at_k": {}, "problems": problems, **about, **self.more}))

    def run(self, command):
        run = RunFolder(self.folder / "run")
        run.open()
        if command == "forecast":
            run.write_json("forecast.json", asdict(self.forecast))
            (run.path / "cycle_1_forecast_samples.jsonl").touch()
        else:
            run.statistics["best_cycle"] = self.best
            run.statistics["checkpoints"] = [
                {"cycle": n, "update": None, "samples": n, "validation": n * self.gain} for n in range(4)
            ]
            run.statistics["cycles"] = [
                {"cycle": n, "complete": True, "trained": True, "eval": {"validation": {"greedy": n * self.gain}}}
                | (self.references if n == 1 else {})
                for n in range(4)
            ]
            (run.path / "cycle_3_final").mkdir(exist_ok=True)
            write_adapter(run.path)
        run.save()
        run.close()


@pytest.fixture
def service(monkeypatch):
    with serve_chat(monkeypatch) as server:
        yield server


@pytest.fixture
def fake(tmp_path, monkeypatch):
    commands = FakeCommands(tmp_path)
    monkeypatch.setattr(steps, "run_child", commands)
    monkeypatch.setattr(pipeline, "MIN_QUANTISATION_TASKS", 10)
    monkeypatch.setattr(preflight.judging, "require_llama_cpp", lambda: None)
    monkeypatch.setattr(preflight.gguf, "find_tools", lambda *_: None)
    return commands


@pytest.mark.parametrize(
    ("template", "asked", "expected"), [("qwen3", None, False), ("qwen3", True, True), ("qwen2_5", None, None)]
)
def test_reasoning_is_off_where_the_template_can_and_the_user_says_nothing(fake, template, asked, expected):
    (fake.model / "chat_template.jinja").write_text(read_trl_template(template))
    fake.improve(**({} if asked is None else {"model.chat_template_kwargs": {"enable_thinking": asked}}))
    for step in ("raft", "export"):
        model = yaml.safe_load(Path(fake.lines[step]["--config"]).read_text())["model"]
        assert model.get("chat_template_kwargs", {}).get("enable_thinking") is expected


def test_a_pipeline_that_failed_before_it_trained_anything_resumes_and_says_what_came_out(fake, capsys):
    fake.fails = "raft"
    with pytest.raises(StepFailed, match="the step 'train' failed: out of memory"):
        fake.improve()
    fake.fails = None
    summary = fake.improve()
    assert summary.startswith("2 of 10 held-out tasks before, 9 now (7 won, 0 lost): better, and statistically")
    assert re.search(r"\n  llama-server -m '.*Night/export/m.gguf' --port 8012\n  ollama create my-night -f ", summary)
    assert summary.endswith("Night/export'/Modelfile && ollama run my-night")
    assert "Night/report.html" in summary
    assert "7 won, 0 lost" in (fake.folder / "report.html").read_text()
    assert fake.improve() == summary
    assert "the Q4_K_M file solves 48% of the validation tasks (F16: 50%), and is the smallest that keeps" in summary
    assert (
        " ".join(fake.typed)
        == "speed ordinary-speed data replay forecast before validation-before ordinary-validation-before "
        "ordinary-before raft raft ordinary-validation-run after ordinary-after report export"
    )
    assert (fake.lines["export"]["--baseline"], Path(fake.lines["export"]["--prompts"]).stem) == ("0.100", "validation")
    assert fake.lines["export"]["--reference"] == "0.500", "the best cycle's rate"
    shown = capsys.readouterr().out
    assert shown.startswith("page: http://127.0.0.1:")
    assert re.search(
        r"^\$ haloforge raft train --config '.*' --set raft.num_cycles=null --hours 7\.\d+ --keep-going$", shown, re.M
    )
    with pytest.raises(BadInput, match="begun with another seed"):
        fake.improve(seed=5)


@pytest.mark.parametrize(
    ("changes", "words"),
    [({"never": 10}, "no answer passed.*larger model"), ({"never": 0, "always": 10}, "every answer passed.*harder"),
     ({"cycle_s": 9 * 3600}, "RAFT needs about 9:00:00")],
)  # fmt: skip
def test_a_pipeline_that_cannot_learn_ends_after_its_forecast(fake, changes, words):
    fake.forecast = replace(fake.forecast, **changes)
    with pytest.raises(RunStopped, match=f"will not work.*{words}"):
        fake.improve()
    assert fake.typed[-3:] == ["data", "replay", "forecast"]


@pytest.mark.parametrize(("solved", "doubts"), [(9, False), (3, True), (1, True)])
def test_an_exported_model_comes_with_a_warning_unless_held_out_tasks_confirm_its_gain(fake, solved, doubts):
    fake.solved["after"] = solved
    assert ("keep the old one" in fake.improve()) == doubts


def test_too_few_validation_tasks_do_not_choose_a_small_file(fake, monkeypatch):
    monkeypatch.setattr(pipeline, "MIN_QUANTISATION_TASKS", 11)
    assert "the Q8_0 file solves 50% of the validation tasks.\n" in fake.improve()
    assert (fake.lines["export"]["--quantize"], Path(fake.lines["export"]["--prompts"]).stem) == ("q8_0", "validation")


@pytest.mark.parametrize(("fails", "use"), [("gguf", "vllm serve"), ("smallest", "ollama create")])
def test_a_model_that_llama_cpp_cannot_convert_or_measure_is_exported_all_the_same(fake, fails, use):
    fake.fails = fails
    assert re.search(f"The exported model was not measured.\nTo use the model.*{use}", fake.improve(), re.S)


@pytest.mark.parametrize(("best", "is_exported"), [(2, True), (0, False)])
def test_a_model_that_ties_is_exported_only_if_the_runs_validation_chose_it(fake, best, is_exported):
    fake.gain, fake.best = 0, best
    fake.improve()
    assert ("export" in fake.typed) == is_exported


@pytest.mark.parametrize(
    ("outcome", "words"), [("kept", "was fine-tuned on reference solutions"), ("dropped", "tried and discarded")]
)
def test_one_job_tries_the_references_and_only_validation_tasks_judge_them(fake, outcome, words):
    write_tasks(fake.tasks, 40, reference=RIGHT)
    fake.references = {"references": outcome}
    summary = fake.improve()
    assert re.search(rf"before +few-shot +trained\nall 10 +2 +4 +9\n.*{words}", summary, re.S), summary
    settings = schema.load(RaftConfig, Path(fake.lines["raft"]["--config"]))
    assert settings.evaluation.prompts == {"validation": str(fake.folder / "validation.jsonl")}
    assert (settings.raft.references, {"sft", "forecast"} & {*fake.typed}) == ("auto", set())
    typed = len(fake.typed)
    assert (fake.improve(), len(fake.typed)) == (summary, typed)


def begin_as_released(fake):
    """Leave the folder as 0.3.0 did when it was interrupted in its step of fine-tuning."""
    write_tasks(fake.tasks, 40, reference=RIGHT)
    fake.fails, fake.exit_code = "raft", 130
    with pytest.raises(SystemExit, match="130"):
        fake.improve()
    settings = yaml.safe_load((fake.folder / "settings.yaml").read_text())
    settings["evaluation"]["prompts"] = str(fake.folder / "validation.jsonl")
    files = {"settings.yaml": settings, "sft.yaml": {"model": settings["model"]}, "sft/config.yaml": {}}
    write_files(fake.folder, {name: json.dumps(content) for name, content in files.items()})
    fake.fails, fake.exit_code, fake.typed = None, 3, []


@pytest.mark.parametrize(
    ("validation", "best", "start", "exported", "words"),
    [
        (3, 2, "sft", "run", "9 now .*reference solutions before RAFT"),
        (3, 0, "sft", "sft", "6 now .*and RAFT added nothing"),
        (0, 2, "model", "run", "9 now .*did not train on reference solutions"),
        (1, 0, "sft", None, "nothing is exported"),
    ],
)
def test_a_released_folder_finishes_its_fine_tuning_and_goes_on(fake, validation, best, start, exported, words):
    begin_as_released(fake)
    fake.solved["validation-fine-tuned"], fake.best = validation, best
    summary = fake.improve()
    assert re.search(words, summary, re.S), summary
    assert fake.typed[:3] == ["sft", "validation-fine-tuned", "raft"]
    assert Path(schema.load(RaftConfig, Path(fake.lines["raft"]["--config"])).start_point).name == start
    assert (Path(fake.lines["export"]["export"]).name if "export" in fake.typed else None) == exported
    typed = len(fake.typed)
    assert (fake.improve(), len(fake.typed)) == (summary, typed)


@pytest.mark.few(5)
@pytest.mark.parametrize(
    "command",
    [
        *("few-shot", "ordinary-before", "after", "ordinary-after", "replay", "ordinary-validation-before"),
        *("ordinary-validation-run", "report"),
    ],
)
def test_when_a_measurement_fails_the_model_is_exported_with_the_reason(fake, command):
    write_tasks(fake.tasks, 40, reference=RIGHT)
    fake.fails = command
    summary = fake.improve()
    assert f"{command}' failed: out of memory.\n" in summary
    assert Path(fake.lines["export"]["export"]).name == "run"
    assert summary.endswith("ollama run my-night")
    assert ("9 now" in summary) == (command != "after")


@pytest.mark.parametrize("command", ["before", "validation-before"])
def test_a_model_that_cannot_be_measured_is_not_trained(fake, command):
    write_tasks(fake.tasks, 40, reference=RIGHT)
    fake.fails = command
    with pytest.raises(StepFailed, match=f"'measure {command}' failed: out of memory"):
        fake.improve()
    assert fake.typed[-1] == command


def test_when_every_export_fails_the_summary_names_the_model_and_only_the_export_is_retried(fake):
    fake.fails = "export"
    with pytest.raises(
        RunStopped, match=r"(?s)9 now .* 'export' failed: out of memory\.\nThe best model is in .*/run;"
    ):
        fake.improve()
    fake.fails, fake.typed = None, []
    assert "failed" not in fake.improve()
    assert fake.typed == ["export"]


@pytest.mark.parametrize(("code", "reason"), [(3, "out of memory"), (-9, "killed by signal 9")])
def test_raft_that_stops_after_some_cycles_has_its_best_one_exported(fake, code, reason):
    fake.fails, fake.exit_code, fake.stops_after_cycles = "raft", code, True
    assert re.search(f"9 now .*\nThe step 'train' failed: {reason}.\n.* ollama run", fake.improve(), re.S)


def test_the_same_command_retries_failed_training_and_exports_again_only_if_the_model_changed(fake):
    begin_as_released(fake)
    fake.fails = "raft"
    summary, fake.typed = fake.improve(), []
    assert (fake.improve(), fake.typed) == (summary, ["raft"])
    fake.fails, fake.typed = None, []
    assert "9 now" in fake.improve()
    assert fake.typed == ["raft", "ordinary-validation-run", "after", "ordinary-after", "report", "export"]
    assert Path(fake.lines["export"]["export"]).name == "run"


def test_the_model_is_measured_at_the_end_if_that_failed_before(fake):
    fake.fails = "after"
    assert "9 now" not in fake.improve()
    fake.fails, fake.typed = None, []
    assert "9 now" in fake.improve()
    assert fake.typed == ["after", "report"]


def test_when_the_search_for_unsolved_tasks_fails_training_goes_on_without_the_teacher(fake):
    fake.fails = "tried"
    summary = fake.improve(teacher=["--model", "m"])
    assert re.search("9 now .* 'find unsolved tasks' failed: out of memory", summary, re.S)


def test_a_missing_converter_is_a_warning_before_the_first_step(fake, monkeypatch, caplog):
    def refuse(*_):
        raise MissingTool(f"no converter after {len(fake.typed)} steps")

    monkeypatch.setattr(preflight.gguf, "find_tools", refuse)
    assert "9 now" in fake.improve()
    assert re.search("will be a merged model .* no converter after 0 steps", caplog.text)


def test_a_loss_of_ordinary_code_is_named_also_without_humaneval(fake):
    fake.fails = "humaneval"
    fake.solved |= {"ordinary-before": 7, "ordinary-after": 4}
    summary = fake.improve()
    assert "Warning: the model got worse at general coding, 7 → 4 of 10 built-in tasks (HumanEval was unav" in summary
    assert fake.lines["ordinary-after"]["--prompts"] == "builtin:functions/heldout.jsonl"


def test_a_teacher_is_asked_about_the_training_tasks_that_are_never_solved(fake, service):
    write_tasks(fake.tasks, 40, "python", tests="assert f() == 1")
    fake.solved["tried"], service.replies = 20, ["```python\ndef f():\n    return 1\n```"] * 20
    fake.improve(teacher=["--model", "m", "--backend", "openai", "--url", service.url])
    unsolved = {task.text for task in read_prompts(fake.folder / "train.jsonl")[20:]}
    asked = {one["messages"][-1]["content"].partition("\n")[0] for one in service.asked}
    answers = schema.load(RaftConfig, Path(fake.lines["raft"]["--config"])).raft.teacher_answers
    assert (asked, len(read_sft_rows(answers))) == (unsolved, len(service.asked))
    for words in (["--url=x"], ["--teacher=m", "--url=http://127.0.0.1:9", "--max-cost=1"]):
        assert CliRunner().invoke(app, ["improve", str(fake.tasks), "--hours=1", *words]).exit_code == 2


def test_a_pipeline_does_not_go_on_with_other_weights_than_it_has_measured(fake):
    write_files(fake.folder / "before.samples", {"identity.json": json.dumps({"start": fingerprint(fake.model)})})
    (fake.folder / "request.json").write_text("{}")
    change_last_weight(fake.model)
    with pytest.raises(BadInput, match="begun with other weights"):
        fake.improve()
    assert fake.typed == []


def test_the_next_night_keeps_the_roles_of_the_tasks_and_is_offered_when_the_file_grows(fake, caplog):
    def read_parts(folder):
        return [
            {task.text for task in read_prompts(file)} for file in (folder.train, folder.validation, folder.held_out)
        ]

    fake.improve()
    first = ImproveFolder(fake.folder)
    history = TaskHistory()
    history.add_tasks({"training": read_prompts(first.train), "validation": read_prompts(first.validation)})
    history.write(first.run)  # as `raft train` does
    record_test_tasks(first)
    warn_of_new_tasks(fake.tasks, first, ["improve", "tasks.jsonl"])
    assert "not in this folder's split" not in caplog.text

    write_tasks(fake.tasks, 80)
    warn_of_new_tasks(fake.tasks, first, ["improve", "tasks.jsonl"])
    assert f"improve tasks.jsonl --model '{first.run}/final_model' --output '{first.path}-2'" in caplog.text

    copy_history(first.run, fake.model)
    fake.folder = fake.folder.with_name("second")
    fake.improve()
    for before, after in zip(read_parts(first), read_parts(ImproveFolder(fake.folder)), strict=True):
        assert before < after


def test_the_start_and_the_trained_model_are_both_measured_again_once_the_judge_has_changed(fake):
    fake.more = {"provenance": {"judge": "earlier"}}
    fake.improve()
    fake.more = {}
    fake.typed.clear()
    fake.improve()
    assert {"before", "after"} <= set(fake.typed)
    assert "raft" not in fake.typed

    fake.typed.clear()
    fake.improve()
    assert fake.typed == []


def test_a_folder_of_an_earlier_release_goes_on_with_raft_alone(fake):
    """It has no validation tasks, and its run holds out a share of its own."""
    write_tasks(fake.tasks, 40, reference=RIGHT)
    CliRunner().invoke(app, ["data", "split", str(fake.tasks), "--held-out=0.25", f"--output={fake.folder}"])
    settings = {"model": {"name": str(fake.model)}, "evaluation": {"holdout": 0.1}}
    files = {
        "request.json": {"source": str(fake.tasks), "model.name": str(fake.model)},
        "settings.yaml": settings
        | {"prompts": str(fake.folder / "train.jsonl"), "output_dir": str(fake.folder / "run")},
        "steps.json": {"hold some out": 1.0, "will it learn?": 60.0},
    }
    write_files(fake.folder, {name: json.dumps(content) for name, content in files.items()})
    fake.run("forecast")
    assert "9 now" in fake.improve()
    assert fake.typed == ["before", "raft", "after", "report", "export"]
    assert schema.load(RaftConfig, fake.folder / "settings.yaml").generation.project_form == "quoted"


def test_bad_input_is_named_before_a_model_is_loaded_and_can_be_corrected(fake, monkeypatch):
    with pytest.raises(BadInput, match="less than 5 minutes"):
        fake.improve(hours=0.01)
    with monkeypatch.context() as patch:
        patch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=1000))
        with pytest.raises(BadInput, match="the export needs"):
            fake.improve()
    write_tasks(fake.tasks, 8, "go")
    with pytest.raises(
        BadInput, match=r"6 tasks to train on and 2 unrelated ones.*data prepare --dataset codeforces_go"
    ):
        fake.improve()
    assert fake.typed == ["data"]
    write_tasks(fake.tasks, 40)
    assert "9 now" in fake.improve()
    fake.folder = fake.model
    with pytest.raises(BadInput, match="is not empty"):
        fake.improve()


@pytest.mark.parametrize("is_marked", [True, False], ids=["marked", "of a benchmark"])
def test_tasks_for_evaluation_only_are_refused_before_anything_is_measured(fake, is_marked):
    write_tasks(fake.tasks, 40, evaluation_only=True)
    if not is_marked:
        row = {"entry_point": "f", "canonical_solution": "    return 1", "test": "def check(f): assert f() == 1"}
        rows = [{"task_id": f"HumanEval/{n}", "prompt": f'def f():\n    """{n}"""\n', **row} for n in range(40)]
        fake.tasks.write_text("".join(json.dumps(row) + "\n" for row in rows))
    with pytest.raises(BadInput, match=rf"{fake.tasks.name} .* for evaluation only"):
        fake.improve()
    assert fake.typed == []
    write_tasks(fake.tasks, 40, evaluation_only=True)
    assert "9 now" in fake.improve(train_on_evaluation_data=True)


@pytest.mark.parametrize(
    ("setting", "cause"),
    [
        ({"lora.target_modules": ["q_porj"]}, "q_porj"),
        ({"replay.file": "missing.jsonl"}, "missing.jsonl"),
        ({"generation.max_model_len": 10**7}, "has a context of"),
    ],
)
def test_settings_that_the_run_refuses_are_named_before_anything_is_measured(fake, setting, cause):
    with pytest.raises(BadInput, match=cause):
        fake.improve(**setting)
    assert fake.typed == []
    assert "9 now" in fake.improve()


def test_solutions_are_tried_even_if_the_model_solves_nothing(fake):
    write_tasks(fake.tasks, 40, solution="int main() {}")
    fake.forecast = replace(fake.forecast, never=fake.forecast.tried)
    assert "9 now" in fake.improve()


def test_tasks_that_come_with_haloforge_can_be_named(fake, tmp_path, monkeypatch):
    monkeypatch.setenv("HALOFORGE_HOME", str(tmp_path / "home"))
    options = ["--hours", "8", "--model", str(fake.model), "--output", str(fake.folder)]
    result = CliRunner().invoke(app, ["improve", "builtin:programs/train.jsonl", *options])
    assert "9 now" in result.output, result.output
    assert "Write a Python program" in (fake.folder / "heldout.jsonl").read_text()


def test_a_project_that_gives_no_tasks_ends_the_pipeline_before_a_model_is_loaded(fake, tmp_path):
    fake.tasks = write_files(tmp_path / "untested", {"a.py": ""})
    with pytest.raises(StepFailed, match="make a few tasks") as raised:
        fake.improve()
    assert raised.value.exit_code == 2
    assert fake.typed == ["data"]


def test_a_project_is_measured_on_other_functions_and_its_code_is_written_as_exact_answers(fake, tmp_path, monkeypatch):
    monkeypatch.setattr(defaults, "choose_mining_size", lambda seconds: (90, 1024))
    fake.tasks = write_small_project(tmp_path / "lists")
    fake.more = {"functions": 5, "by_category": {"gap": {}}}
    assert re.search(r"\ngap 10 +2 .* 9\n", fake.improve())
    assert fake.lines["data"]["--functions"] == "40"
    trained, measured = (read_prompts(fake.folder / name) for name in ("train.jsonl", "heldout.jsonl"))
    assert {task.family for task in trained}.isdisjoint(task.family for task in measured)
    by_kind = {task.metadata["category"]: task for task in trained}
    start = resolve_start_point(fake.model)
    answers = collect_references(RaftConfig(model=str(fake.model)), start, by_kind).texts
    verifier = get_verifier("auto", max_workers=1)
    exact = {kind: verifier.verify(answers[kind], task).metadata["exact"] for kind, task in by_kind.items()}
    verifier.cleanup()
    assert exact == {"function": True, "gap": True, "repair": True}


@pytest.mark.parametrize(("enough", "kinds"), [(2, {"function", "gap"}), (24, {"function", "gap", "repair"})])
def test_a_model_that_fills_in_the_middle_gets_repairs_only_if_other_tasks_are_too_few(
    fake, tmp_path, monkeypatch, enough, kinds
):
    tokenizer = load_tokenizer(fake.model)
    tokenizer.add_special_tokens({"extra_special_tokens": ["<|fim_prefix|>", "<|fim_suffix|>", "<|fim_middle|>"]})
    tokenizer.save_pretrained(model := shutil.copytree(fake.model, tmp_path / "filling"))
    monkeypatch.setattr("haloforge.improve.tasks.FIRST_TASKS", enough)
    fake.model, fake.tasks = model, write_project(tmp_path / "calc", {**CALC, "tests/test_prices.py": TEST})
    with pytest.raises(BadInput, match="tasks to train on"):
        fake.improve()
    assert {task.metadata["category"] for task in read_prompts(fake.folder / "tasks.jsonl")} == kinds


def test_where_no_cycle_is_better_the_last_one_is_measured_and_not_exported(fake):
    fake.best = 0
    assert re.match("(?s)2 of 10 .*\nThat is the last cycle.* nothing is exported", fake.improve())
    assert fake.typed[-3:] == ["raft", "after", "report"]


def test_the_run_replays_the_models_own_right_answers_to_tasks_that_choose_and_report_nothing(fake):
    write_tasks(fake.tasks, 40, reference=RIGHT)
    fake.solved["replay"] = 3
    fake.improve()
    rows = read_sft_rows(schema.load(RaftConfig, Path(fake.lines["raft"]["--config"])).replay.file)
    assert sorted(row.completion for row in rows) == ["answer 0", "answer 1", "answer 2"]
    sets = [read_prompts(fake.lines[name]["--prompts"]) for name in ("replay", "ordinary-validation-run")]
    families = [{task.metadata["category"] for task in tasks} for tasks in (*sets, functions.make_tasks(True))]
    assert sum(map(len, families)) == len(set.union(*families))
    several_steps = read_prompts(functions.find_builtin_file("builtin:functions/replay.jsonl", fake.folder))
    assert {task.text for task in sets[0]} <= {task.text for task in several_steps}


@pytest.mark.parametrize(
    ("solved", "exported", "words"),
    [
        ({"run": 7}, "run", "^2 of 10 held-out tasks before, 9 now"),
        ({"run": 3, "run-75": 8}, "run-75", r"8 now .* \(8 → 3 of 10\), so the adapter is scaled to 75%"),
        ({"run": 3, "run-75": 6, "run-50": 8}, None, "No model gained without a regression, so keep using the"),
    ],
)
def test_ordinary_code_counts_in_choosing_the_scale(fake, solved, exported, words):
    """Scaled to 75% an adapter keeps its gain in validation, and at 50% it does not."""
    write_tasks(fake.tasks, 40, reference=RIGHT)
    fake.solved |= {f"ordinary-validation-{name}": count for name, count in {"before": 8, **solved}.items()}
    fake.solved |= {"validation-run-75": 4, "scaled": 8}
    summary = fake.improve()
    assert re.search(words, summary, re.S), summary
    assert (Path(fake.lines["export"]["export"]).name if "export" in fake.typed else None) == exported
    if exported == "run-75":
        assert [file.read_text() for file in (fake.folder / exported).iterdir()] == ['{\n  "lora_alpha": 24.0\n}\n']
        assert fake.lines["export"]["--reference"] == "0.400"
    typed = len(fake.typed)
    assert (fake.improve(), len(fake.typed)) == (summary, typed)


def test_too_little_time_is_refused_with_the_time_that_does_and_then_has_small_measurements(fake):
    write_tasks(fake.tasks, 200, reference=RIGHT)
    fake.task_s = 20
    with pytest.raises(RunStopped, match=r"will not work in .* a task takes 20\.0 s here") as raised:
        fake.improve(hours=1)
    assert fake.typed == ["speed", "ordinary-speed"]
    fake.improve(hours=float(re.search(r"--hours (\S+)", str(raised.value))[1]))
    assert len(read_prompts(fake.folder / "heldout.jsonl")) < 25
    assert int(fake.lines["ordinary-after"]["--limit"]) < 20
    assert "few-shot" not in fake.typed


def test_the_job_leaves_time_for_the_last_measurements(fake):
    fake.fails, fake.exit_code = "raft", 130
    with pytest.raises(SystemExit, match="130"):
        fake.improve()
    file, fake.fails = fake.folder / "steps.json", None
    file.write_text(json.dumps(json.loads(file.read_text()) | {"measure before": 3600}))
    fake.improve(hours=8)
    assert float(fake.lines["raft"]["--hours"]) == pytest.approx(8 - 2 * 1, rel=0.02)


def test_once_the_time_is_up_nothing_is_measured_and_the_model_is_exported(fake, monkeypatch):
    run, left = fake.run, Deadline.seconds_left.fget

    def overrun(command):
        run(command)
        if command == "raft":
            monkeypatch.setattr(Deadline, "seconds_left", property(lambda self: left(self) - 9 * 3600))

    fake.run = overrun
    assert "'measure after' failed: its time was up" in fake.improve()
    assert fake.typed[-2:] == ["raft", "export"]
    assert "--quantize" not in fake.lines["export"]


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_the_whole_way_from_a_project_with_a_public_model(tmp_path, monkeypatch):
    """The model comes from its hub, and llama.cpp's converter from the package index."""
    monkeypatch.delenv("HF_HUB_OFFLINE", raising=False)
    project = write_small_project(tmp_path / "lists")
    for name, *_ in FUNCTIONS["numbers"]:  # half of it is enough
        (project / f"tests/test_{name}.py").unlink()
    line = (
        "improve lists --hours 2 --model HuggingFaceTB/SmolLM2-135M-Instruct --set raft.num_cycles=3 "
        "--set raft.prompts_per_cycle=6 --set raft.samples_per_prompt=2 --set generation.max_new_tokens=64"
    )
    shown = finish(command(tmp_path, *line.split(), module="haloforge"))
    print(f"$ haloforge {line}\n{shown}")
    figures = re.search(r"^(\d+) of \d+ held-out tasks before, (\d+) now .*^function ", shown, re.M | re.S)
    summary = shown[figures.start() :]
    assert int(figures[1]) < int(figures[2])
    plan = json.loads((tmp_path / "home/improved/lists/plan.json").read_text())  # a slow machine skips few-shot
    assert re.search("before +few-shot +trained" if plan["has_few_shot"] else "before +trained", summary)
    # Whether so small a model loses ordinary code depends on the machine's rounding. Either ending must be true.
    files = [*(tmp_path / "home/improved/lists").glob("export/*.gguf")]
    if "No model gained without a regression" in summary:
        assert ("Training caused a regression" in summary, files) == (True, [])
    else:
        assert re.search("In llama.cpp the .* ollama run lists$", summary, re.S)
        assert len(files) == 1
    again = finish(command(tmp_path, *line.split(), module="haloforge"))
    assert (again.endswith(summary), "$ haloforge" in again) == (True, False)


def test_related_held_out_tasks_count_once_and_are_found_beside_the_training_tasks(fake):
    fake.functions = 3
    p_value = math.erfc((7 - 2) / math.sqrt(2 * (3**2 + 2**2 + 2**2)))  # the three functions win 3, 2 and 2 tasks
    assert f"not statistically significant (p = {p_value:.3g}, counted in 3 groups" in fake.improve()
    for name in ("before", "after", "validation-before"):
        assert fake.lines[name]["--group-with"] == str(fake.folder / "train.jsonl")


@pytest.mark.parametrize(("won", "lost", "is_worth_it"), [(1, 0, True), (0, 0, False), (6, 5, False), (7, 5, True)])
def test_a_scaled_adapter_needs_the_lead_in_validation_that_a_run_asks_for(won, lost, is_worth_it):
    """That is a third of a standard error: with 11 changed tasks, a lead of 1.1."""

    def make_result(solved):
        rest = {"greedy_cut_off": False, "samples": 0, "passed": 0, "cut_off": 0}
        return {"problems": {str(n): {"greedy": n in solved, **rest} for n in range(20)}}

    assert has_gained(make_result(range(lost)), make_result(range(lost, lost + won))) == is_worth_it
