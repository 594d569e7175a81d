"""`haloforge improve`: with a fake model, and once for real."""

from __future__ import annotations

import re
import shutil

import pytest
import yaml
from typer.testing import CliRunner

from haloforge.core.errors import BadInput, RunStopped
from haloforge.data.splitting import ShownCode
from haloforge.improve import defaults, exporting, tasks
from haloforge.improve.folder import ImproveFolder
from haloforge.improve.request import TeacherRequest
from haloforge.improve.tasks import warn_of_new_tasks
from haloforge.improve.training import require_time
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.model.rendering import load_tokenizer
from haloforge.run.folders.run import RunFolder
from tests.support.chat_service import serve_chat
from tests.support.cli import app
from tests.support.fake_improve import write_tasks
from tests.support.projects import CALC, TEST, write_project
from tests.support.published_tokenizers import read_trl_template
from tests.support.small_project import FUNCTIONS, write_files, write_small_project
from tests.support.whole_runs import PROGRAM, command, finish

pytestmark = pytest.mark.xdist_group("runs")


def read_parts(folder):
    return [read_prompts(folder / f"{name}.jsonl") for name in ("train", "validation", "heldout")]


@pytest.mark.long
def test_a_command_that_failed_before_it_trained_resumes_and_reports_the_runs_own_measurements(fake):
    fake.fails = {"run"}
    with pytest.raises(RunStopped, match="the step 'train' failed: out of memory"):
        fake.improve()

    fake.fails = set()
    summary = fake.improve()
    assert summary.startswith("0 of 10 held-out tasks before, 10 now (10 won, 0 lost): better, and statistically")
    assert "General skill: 80 → 80 of 80 general Python tasks (95% interval: -5 to +5 points)." in summary
    assert "the Q8_0 file solves 48% of the validation tasks.\n" in summary
    assert summary.endswith("Night/export'/Modelfile && ollama run my-night")
    assert re.search("10 won, 0 lost.*good 0", (fake.folder / "report.html").read_text(), re.S)
    assert [*map(len, read_parts(fake.folder))] == [22, 8, 10]

    assert fake.improve() == summary
    assert fake.called == ["run", "run", "export"]
    with pytest.raises(BadInput, match="begun with another seed"):
        fake.improve(seed=5)


@pytest.mark.long
def test_a_crash_in_training_ends_with_the_best_model_so_far_and_a_moved_folder_retries_it(fake):
    fake.crashes_in_cycle = 2
    assert re.search("10 now .*\nThe step 'train' failed: killed.\n.* ollama run", fake.improve(), re.S)
    assert fake.called == ["run", "run", "export"]
    sampled = {request.id for request in fake.requests if request.cycle < 2}

    fake.folder = fake.folder.rename(fake.folder.with_name("moved"))
    fake.crashes_in_cycle, fake.called, fake.requests = None, [], []
    assert "failed" not in fake.improve()
    assert fake.called == ["run", "export"], "the model is another, so it is exported again"
    assert sampled.isdisjoint(request.id for request in fake.requests)


@pytest.mark.long
def test_the_last_cycle_is_measured_again_after_more_training_without_a_gain(fake):
    fake.learns, fake.crashes_in_cycle = False, 2
    with pytest.raises(RunStopped, match="That is the last cycle"):
        fake.improve(**{"raft.max_undos": 0})

    fake.crashes_in_cycle, fake.called = None, []
    fake.improve(**{"raft.max_undos": 0})
    assert fake.called == ["run", "after"]


def test_each_export_that_fails_gives_way_to_a_simpler_one_and_only_the_export_is_retried(fake):
    fake.fails = {"export"}
    ending = "The step 'export' failed: out of memory.\nThe best model is in"
    with pytest.raises(RunStopped, match=f"(?s)10 now .*{ending} .*/run;"):
        fake.improve()

    fake.fails, fake.called = {"gguf"}, []
    assert "The exported model was not measured.\nTo use the model: vllm serve" in fake.improve()
    assert fake.called == ["export", "export", "export"]


def test_a_model_that_has_forgotten_is_exported_at_the_strength_that_keeps_skill_and_gain(fake, monkeypatch):
    monkeypatch.setattr(exporting, "MIN_QUANTISATION_TASKS", 8)
    fake.forgets_above = 5
    summary = fake.improve()
    assert re.search(r"before +scaled\n.*80 → 80 of 80.* passed over, because it solves only 0", summary, re.S)
    assert "(F16: 50%), and is the smallest that keeps the gain" in summary
    assert [fake.exported[key] for key in ("model", "baseline", "reference")] == ["run", 0, 1]
    assert (fake.folder / "run/final_model").resolve().name == "scaled_50_of_cycle_2_final"


@pytest.mark.few(1)
@pytest.mark.parametrize(
    ("change", "words"),
    [
        ({"forgets_above": 0}, r"better, and .* regression on general coding tasks \(80 → 0(.|\n)*No model gained"),
        ({"learns": False}, "That is the last cycle"),
    ],
)
def test_nothing_is_exported_unless_a_model_is_better_and_keeps_its_skill(fake, change, words):
    vars(fake).update(change)
    assert re.search(f"{words}.* nothing is exported", fake.improve(**{"raft.num_cycles": 1}))
    assert "export" not in fake.called
    assert ("general skill fell" in (fake.folder / "report.html").read_text()) == ("forgets_above" in change)


@pytest.mark.few(1)
@pytest.mark.parametrize(("share", "words"), [(0, "no answer passed.*larger model"), (1, "every answer passed")])
def test_without_references_a_model_that_cannot_learn_is_not_trained(fake, share, words):
    fake.training_share = share
    with pytest.raises(RunStopped, match=f"will not work.*{words}"):
        fake.improve()
    assert not RunFolder(fake.folder / "run").has_begun(1)


def test_references_are_trained_on_and_give_a_few_shot_baseline(fake):
    write_tasks(fake.source, 40, reference=PROGRAM.format(end=";"))
    fake.training_share = 0
    assert re.search(r"before +few-shot +trained\nall 10 +0 +5 +10\n", fake.improve())


@pytest.mark.long
def test_a_teacher_is_asked_about_the_training_tasks_that_are_never_solved(fake, monkeypatch):
    write_tasks(fake.source, 40, "python", tests="assert f() == 1")
    fake.training_share = 0
    with serve_chat(monkeypatch) as service:
        service.replies = ["```python\ndef f():\n    return 1\n```"] * 40
        fake.improve(teacher=TeacherRequest("m", "openai", service.url), **{"raft.prompts_per_cycle": 8})

    asked = {one["messages"][-1]["content"].partition("\n")[0] for one in service.asked}
    assert asked == {task.text.partition("\n")[0] for task in read_parts(fake.folder)[0]}
    assert RunFolder.read(fake.folder / "run").reference_cycles


def test_the_flags_of_a_teacher_are_checked_at_once(tmp_path):
    file = write_tasks(tmp_path / "tasks.jsonl", 40)
    for words in (["--url=x"], ["--teacher=m", "--url=http://127.0.0.1:9", "--max-cost=1"]):
        assert CliRunner().invoke(app, ["improve", str(file), "--hours=1", *words]).exit_code == 2


def test_the_next_night_is_offered_when_the_file_grows(fake, caplog):
    fake.improve()
    first = ImproveFolder(fake.folder)
    warn_of_new_tasks(fake.source, first, ["improve", "tasks.jsonl"])
    assert "not in this folder's split" not in caplog.text

    write_tasks(fake.source, 80)
    warn_of_new_tasks(fake.source, first, ["improve", "tasks.jsonl"])
    assert f"improve tasks.jsonl --model '{first.run}/final_model' --output '{first.path}-2'" in caplog.text


def test_bad_input_is_named_before_a_model_is_loaded_and_can_be_corrected(fake):
    with pytest.raises(BadInput, match="less than 5 minutes"):
        fake.improve(hours=0.01)
    with pytest.raises(BadInput, match="q_porj"):
        fake.improve(**{"lora.target_modules": ["q_porj"]})

    write_tasks(fake.source, 40, evaluation_only=True)
    with pytest.raises(BadInput, match=f"{fake.source} .*for evaluation only"):
        fake.improve()
    write_tasks(fake.source, 8)
    with pytest.raises(BadInput, match=r"tasks to train on and 2 unrelated ones.*data prepare --dataset"):
        fake.improve()
    assert fake.called == []

    fake.folder = fake.model
    with pytest.raises(BadInput, match="is not empty"):
        fake.improve()


def test_too_little_time_is_refused_with_the_time_that_does():
    with pytest.raises(RunStopped, match=r"will not work in 1:00:00.* --hours 1\.3 or more"):
        require_time(evaluations_s=2000, duration_s=3600)
    require_time(evaluations_s=2000, duration_s=1.3 * 3600)


@pytest.mark.parametrize(("template", "expected"), [("qwen3", False), ("qwen2_5", None)])
def test_reasoning_is_off_where_the_template_can_and_the_user_says_nothing(fake, template, expected):
    (fake.model / "chat_template.jinja").write_text(read_trl_template(template))
    folder = ImproveFolder(fake.folder)
    folder.create({"source": "tasks.jsonl"}, {"model.name": str(fake.model)})
    model = yaml.safe_load(folder.settings.read_text())["model"]
    assert model.get("chat_template_kwargs", {}).get("enable_thinking") is expected


def test_a_project_that_gives_no_tasks_ends_the_command_before_a_model_is_loaded(fake, tmp_path):
    fake.source = write_files(tmp_path / "untested", {"a.py": ""})
    with pytest.raises(RunStopped, match="make a few tasks") as raised:
        fake.improve()
    assert (raised.value.exit_code, fake.called) == (2, [])


@pytest.mark.long
def test_a_project_is_measured_on_other_functions_whose_answers_no_training_prompt_shows(fake, tmp_path, monkeypatch):
    monkeypatch.setattr(defaults, "choose_mining_size", lambda seconds: (90, 1024))
    fake.source = write_small_project(tmp_path / "lists")
    assert re.search(r"\ngap (\d+) +0 .* \1\n", fake.improve(**{"generation.max_new_tokens": 64}))

    trained, _, measured = read_parts(fake.folder)
    assert {task.place.function for task in trained}.isdisjoint(task.place.function for task in measured)
    shown = ShownCode(task.text for task in trained)
    assert not any(shown.has(task.reference) for task in measured)


@pytest.mark.long
@pytest.mark.parametrize(("enough", "kinds"), [(2, {"function", "gap"}), (24, {"function", "gap", "repair"})])
def test_a_model_that_fills_in_the_middle_gets_repairs_only_if_other_tasks_are_too_few(
    fake, tmp_path, monkeypatch, enough, kinds
):
    tokenizer = load_tokenizer(fake.model)
    tokenizer.add_special_tokens({"extra_special_tokens": ["<|fim_prefix|>", "<|fim_suffix|>", "<|fim_middle|>"]})
    tokenizer.save_pretrained(model := shutil.copytree(fake.model, tmp_path / "filling"))
    monkeypatch.setattr(tasks, "FIRST_TASKS", enough)
    fake.model, fake.source = model, write_project(tmp_path / "calc", {**CALC, "tests/test_prices.py": TEST})
    with pytest.raises(BadInput, match="tasks to train on"):
        fake.improve(**{"generation.max_new_tokens": 64})
    assert {task.metadata["category"] for task in read_prompts(fake.folder / "tasks.jsonl")} == kinds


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
    assert re.search("before +few-shot +trained", summary)
    # Whether so small a model loses ordinary code depends on the machine's rounding. Either ending must be true.
    files = [*(tmp_path / "home/improved/lists").glob("export/*.gguf")]
    if "No model gained without a regression" in summary:
        assert ("Training caused a regression" in summary, files) == (True, [])
    else:
        assert re.search("In llama.cpp the .* ollama run lists$", summary, re.S)
        assert len(files) == 1
    again = finish(command(tmp_path, *line.split(), module="haloforge"))
    assert (again.endswith(summary), "\n# " in again) == (True, False)
