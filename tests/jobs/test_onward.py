"""A run that starts from an earlier run's model: the command that starts it, and the roles that its tasks keep.

The folders are written as a job writes them, with an empty adapter in place of a training.
tests/end_to_end/test_onward.py trains.
"""

from __future__ import annotations

import hashlib
import json
import random
import shlex
import shutil
from pathlib import Path

import numpy as np
import pytest
from safetensors.numpy import save_file
from typer.testing import CliRunner

from haloforge.benchmark.contamination import find_trained_tasks
from haloforge.config import RaftConfig, SftConfig
from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.data.history import HISTORY_FILE
from haloforge.jobs import raft, sft
from haloforge.jobs.onward import list_set_keys
from haloforge.jobs.raft_setup import _record_identity
from haloforge.model.checkpoint import StartPoint
from haloforge.run.folders.output import PYTHON_SOURCE, resolve_config
from haloforge.run.folders.task_excerpts import write_excerpts
from haloforge.run.folders.task_store import STORE_FILE
from haloforge.run.reports.model_card import make_portable
from tests.support.cli import app
from tests.support.tiny_models import build_model


def say(seed):
    chance = random.Random(seed)
    return " ".join(f"w{chance.randrange(5000)}" for _ in range(24))


def write_tasks(numbers, file="tasks.jsonl", word=say):
    """Tasks with ids by position. Each has its number in a column, by which the tests recognise it."""
    rows = [{"id": str(place), "prompt": word(n), "answer": str(n), "n": n} for place, n in enumerate(numbers)]
    Path(file).write_text("".join(json.dumps(row) + "\n" for row in rows))


def write_rows(numbers, word=say):
    rows = [{"prompt": word(n), "completion": str(n)} for n in numbers]
    Path("rows.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))


@pytest.fixture(scope="module")
def base(tmp_path_factory):
    return build_model(tmp_path_factory.mktemp("base"))


@pytest.fixture(autouse=True)
def place(tmp_path, monkeypatch, home, base):
    monkeypatch.chdir(tmp_path)
    Path("base").symlink_to(base)
    Path("reward.py").write_text("def score(completions, **columns):\n    return [1.0] * len(completions)\n")
    # Trying the reward takes a process of its own, and says nothing about the split.
    monkeypatch.setattr("haloforge.jobs.preparation.raft.try_own_verifier", lambda *_: None)


def write_model(folder):
    folder.mkdir()
    base = Path("base").resolve()
    config = {"peft_type": "LORA", "r": 8, "base_model_name_or_path": str(base)}
    (folder / "adapter_config.json").write_text(json.dumps(config))
    module = "base_model.model.model.layers.0.self_attn.q_proj"
    weights = {f"{module}.lora_A.weight": np.zeros((8, 64)), f"{module}.lora_B.weight": np.zeros((64, 8))}
    save_file(weights, folder / "adapter_model.safetensors")
    make_portable(folder, base, "model")


def run_raft(output, start="base", config_file=None, **settings):
    """Return the numbers of the training, validation and test tasks."""
    typed = {"model.name": start, "prompts": "tasks.jsonl", "output_dir": output, "verifier.type": "reward.py:score"}
    resolved = raft.resolve_config(config_file, {key: value for key, value in (typed | settings).items() if value})
    config, prepared, folder = raft._check_inputs(resolved, False, None)
    with folder.hold(False):
        raft._compare_with_stored_run(folder, config, prepared)
        _record_identity(folder, prepared.identity(config), config, prepared, {})
        write_excerpts(folder.path, prepared.training, {"validation": prepared.validation, **prepared.held_out})
        if not (folder.path / "final_model").exists():
            write_model(folder.final(1))
            folder.link("final_model", folder.final(1))

    test = [task for members in prepared.test_sets.values() for task in members.values()]
    parts = (prepared.training.values(), prepared.validation.values(), test)
    return [{task.metadata["n"] for task in tasks} for tasks in parts]


def run_sft(output, start="base", **settings):
    """Return the numbers of the training and validation rows."""
    typed = {"model.name": start, "data.train_file": "rows.jsonl", "output_dir": output}
    resolved = resolve_config(SftConfig, None, typed | settings)
    config, prepared, folder = sft._check_inputs(resolved, False, None, None)
    with folder.hold(False):
        sft._begin(folder, config, prepared, list_set_keys(resolved, folder))
        folder.find_resume_point(None)
        folder.on_log({"step": 1})
        write_model(folder.final_model)
    return [{int(row.completion) for row in rows} for rows in prepared.parts]


def assert_roles_kept(before, after, present):
    for earlier, later in zip(before, after, strict=True):
        assert earlier & set(present) <= later


# ── the split ───────────────────────────────────────────────────────────────────────────────────────────────────────


def test_tasks_keep_their_roles_when_they_are_shuffled_removed_and_put_back_and_their_runs_are_deleted():
    write_tasks(range(100))
    first = run_raft("first")

    second_tasks = random.Random(0).sample(range(50, 200), 150)
    write_tasks(second_tasks)
    second = run_raft("second", "first/final_model", seed=1)
    assert_roles_kept(first, second, second_tasks)
    assert all(part & set(range(100, 200)) for part in second), "each set gets some of the new tasks"
    assert run_raft("second", "first/final_model") == second, "a resumed run keeps its split"

    shutil.copytree("second/final_model", "kept")
    for run in ("first", "second"):
        shutil.rmtree(run)
    write_tasks(range(249, -1, -1))
    third = run_raft("third", "kept", seed=2)
    assert_roles_kept(first, third, range(250))
    assert_roles_kept(second, third, range(250))
    assert say(0).split()[0] not in Path("kept", HISTORY_FILE).read_text(), "a shared model gives no task away"


def test_a_few_new_tasks_are_mostly_trained_on_even_if_the_held_out_sets_are_small():
    write_rows(range(200))
    trained, validation = run_sft("sft")
    write_tasks(range(220))
    parts = run_raft("raft", "sft")
    assert [len(part - set(range(200))) for part in parts] == [14, 4, 2]
    assert_roles_kept([trained, validation, set()], parts, range(200))


def test_a_model_that_knows_none_of_the_tasks_gets_the_split_of_a_base_model():
    write_rows(range(500, 600))
    run_sft("sft")
    write_tasks(range(100))
    assert run_raft("from-sft", "sft") == run_raft("from-base")


@pytest.mark.parametrize(
    ("word", "order"),
    [
        (lambda n: f"{say(n)} please", range(99, -1, -1)),
        (lambda n: f"{say(n)}. Answer with a number, and explain nothing at all, in no words.", range(99, -1, -1)),
        (lambda n: say(n + 1000), range(100)),
    ],
    ids=["a word more", "a new instruction", "reworded in place"],
)
def test_an_edited_task_keeps_its_role(word, order):
    write_tasks(range(100))
    first = run_raft("first")
    write_tasks(order, word=word)
    assert run_raft("second", "first", seed=1) == first


def test_a_reworded_row_is_recognised_by_its_answer():
    write_rows(range(100))
    first = run_sft("first")
    write_rows(range(99, -1, -1), word=lambda n: say(n + 1000))
    assert run_sft("second", "first", seed=1) == first


@pytest.mark.parametrize("originals", [range(100), ()], ids=["beside the originals", "in their place"])
def test_a_new_near_duplicate_joins_its_family(originals):
    write_tasks(range(100))
    first = run_raft("first")
    write_tasks([*range(1099, 999, -1), *originals], word=lambda n: say(n % 1000) + " again" * (n >= 1000))
    second = run_raft("second", "first", seed=1)
    assert [{n - 1000 for n in part if n >= 1000} for part in second] == first


def test_new_tasks_of_one_template_can_be_held_out():
    def word(n):
        return f"{say(0)} {n}"

    write_tasks(range(100), word=word)
    run_raft("first", train_on_evaluation_data=True)
    write_tasks(range(200), word=word)
    assert [len(part) for part in run_raft("second", "first", train_on_evaluation_data=True)] == [140, 40, 20]


def test_a_few_examples_of_a_template_leave_its_other_tasks_free():
    def word(n):
        return f"How many people live in the capital of state{n}?"

    write_rows(range(500, 504), word=word)
    run_sft("sft")
    write_tasks(range(100), word=word)
    assert run_raft("from-sft", "sft") == run_raft("from-base")

    write_tasks(range(200, 210), "test.jsonl", word=word)
    named = {"evaluation.prompts": "test.jsonl", "train_on_evaluation_data": True}
    assert run_raft("named", "sft", **named)[2] == set(range(200, 210))


def test_a_label_of_a_few_earlier_rows_relates_no_new_row_to_them():
    def write_labelled(numbers):
        rows = [{"prompt": say(n), "completion": str(n % 2)} for n in numbers]
        Path("rows.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))

    write_labelled(range(10))
    run_sft("first")
    write_labelled(range(100, 300))
    assert run_sft("second", "first")[1] == {0, 1}


def test_sft_after_raft_leaves_the_test_tasks_for_the_next_run():
    write_tasks(range(100))
    trained, validation, test = run_raft("raft")
    write_rows(range(100))
    assert run_sft("sft", "raft") == [trained, validation]
    assert run_sft("sft", "raft") == [trained, validation], "also when it is resumed"
    assert run_raft("again", "sft", seed=1) == [trained, validation, test]


def test_a_named_test_set_loses_what_was_trained_or_validated_on_and_the_earlier_test_tasks_stay_untrained(caplog):
    write_tasks(range(100))
    trained, validation, test = run_raft("first")
    write_tasks([min(trained), min(validation), min(test), 500], "test.jsonl")
    named = {"evaluation.prompts": "test.jsonl"}
    second = run_raft("second", "first", **named)
    assert second == [trained, validation, {min(test), 500}]
    assert "2 of the 4 tasks of the set heldout are left out" in caplog.text
    assert run_raft("second", "first", **named) == second


def test_held_out_tasks_are_trained_on_only_if_the_user_asks_for_it():
    write_tasks(range(100))
    trained, _, _ = run_raft("first")
    no_sets = {"evaluation.holdout": "0", "evaluation.validation_share": "0"}
    assert run_raft("second", "first", **no_sets) == [trained, set(), set()]
    assert run_raft("third", "first", **no_sets, train_on_evaluation_data=True)[0] == set(range(100))


def test_a_file_of_earlier_validation_tasks_selects_again_and_tests_nothing():
    write_tasks(range(20))
    write_tasks(range(100, 110), "dev.jsonl")
    first = run_raft("first", **{"evaluation.prompts": {"validation": "dev.jsonl"}})
    assert run_raft("second", "first", **{"evaluation.prompts": "dev.jsonl"}) == [first[0], first[1], set()]


def test_replayed_rows_count_as_trained_on():
    write_rows(range(100, 200))
    write_tasks(range(100))
    run_raft("first", **{"replay.file": "rows.jsonl"})
    write_tasks(range(200))
    assert run_raft("second", "first")[0] >= set(range(100, 200))


def test_a_run_whose_best_model_is_its_base_hands_on_its_split():
    write_tasks(range(100))
    first = run_raft("first")
    Path("first/final_model").unlink()
    Path("first/final_model").symlink_to(Path("base").resolve())
    assert run_raft("second", "first/final_model", seed=1) == first


def forget_history(*outputs):
    for output in outputs:
        for file in list(Path(output).rglob(HISTORY_FILE)):
            file.unlink()

        # Such an SFT also has the digest of its time.
        if (file := Path(output, "sft_statistics.json")).exists():
            _, *rows = map(json.loads, Path(output, STORE_FILE).read_text().splitlines())
            pairs = repr([(row["prompt"], row["completion"]) for row in rows])
            statistics = json.loads(file.read_text())
            statistics["run"]["identity"]["data_digest"] = hashlib.sha256(pairs.encode()).hexdigest()[:16]
            file.write_text(json.dumps(statistics | {"schema": 1}))


def test_the_history_of_an_earlier_release_is_reconstructed_through_its_whole_chain():
    write_rows(range(100))
    trained, validation = run_sft("sft")
    write_tasks(range(100, 200))
    second = run_raft("raft", "sft/final_model")
    forget_history("sft", "raft")

    write_rows(range(150))
    write_tasks(range(249, -1, -1))
    third = run_raft("third", "raft", seed=1)
    assert_roles_kept([trained, validation, set()], third, range(250))
    assert_roles_kept(second, third, range(250))


def test_edited_rows_of_an_earlier_release_all_count_as_trained_on(caplog):
    write_rows(range(100))
    run_sft("first")
    forget_history("first")
    write_rows(range(119, -1, -1))
    assert run_sft("second", "first") == [set(range(120)), set()]
    assert "did not store which rows it held out" in caplog.text


def list_trained(model, numbers):
    """Return the numbers of the tasks that a benchmark of the model reports apart."""
    tasks = {str(n): Task(str(n), say(n)) for n in numbers}
    return set(map(int, find_trained_tasks(StartPoint(str(model)), tasks)))


@pytest.mark.parametrize("has_history", [True, False], ids=["today", "earlier release"])
def test_a_benchmark_knows_the_rows_of_an_sft_from_another_folder_and_after_more_were_added(monkeypatch, has_history):
    write_rows(range(100))
    trained, _ = run_sft("first")
    write_rows(range(120))
    model = Path("first/final_model").absolute()
    if not has_history:
        forget_history("first")

    monkeypatch.chdir("first/final_model")
    assert list_trained(model, range(120)) == trained


def test_a_benchmark_knows_the_training_set_of_a_model_without_its_run():
    write_tasks(range(100))
    trained, _, _ = run_raft("first")
    shutil.copytree("first/final_model", "kept")
    shutil.rmtree("first")

    assert list_trained("kept", range(120)) == trained


def test_a_benchmark_counts_the_drawn_tasks_of_a_first_run_and_the_training_sets_of_a_chain():
    def draw(run, number):
        Path(run, "cycle_1_samples.jsonl").write_text(json.dumps({"prompt": say(number)}) + "\n")

    write_tasks(range(100))
    first, _, _ = run_raft("first")
    draw("first", min(first))
    assert list_trained("first/final_model", range(200)) == {min(first)}

    write_tasks(range(100, 200))
    second, _, _ = run_raft("second", "first/final_model")
    draw("second", min(second))
    shutil.rmtree("first")
    assert list_trained("second/final_model", range(200)) == first | second


def test_a_damaged_history_is_named():
    write_tasks(range(20))
    run_raft("first")
    Path("first", HISTORY_FILE).write_text('{"tasks": [{"role": "tr')
    with pytest.raises(BadInput, match=f"first/{HISTORY_FILE} is damaged"):
        run_raft("second", "first")


# ── the command ─────────────────────────────────────────────────────────────────────────────────────────────────────


def read_offer(*arguments):
    """Return the arguments of the command that a refused one offers."""
    result = CliRunner().invoke(app, [*arguments, "--dry-run"])
    assert result.exit_code == 2, result.output
    return shlex.split(result.output.splitlines()[-1])[1:]


def resolve_offer(arguments, monkeypatch):
    """Run the command as a dry run, and return its settings."""
    job = raft if arguments[0] == "raft" else sft
    dry_run = job.dry_run
    seen = []
    with monkeypatch.context() as patch:
        patch.setattr(job, "dry_run", lambda resolved, *more: seen.append(resolved) or dry_run(resolved, *more))
        result = CliRunner().invoke(app, [*arguments, "--dry-run"])
    assert result.exit_code == 0, result.output
    return seen[0].config


def test_the_offered_command_keeps_what_the_user_has_set_and_nothing_else(monkeypatch):
    write_tasks(range(20), "my tasks.jsonl")
    Path("my.yaml").write_text("model: base\nraft: {samples_per_prompt: 3}\n")
    settings = {
        "prompts": "my tasks.jsonl",
        "training.learning_rate": RaftConfig().training.learning_rate,
        "training.refining_rate": 1e-5,
        "generation.system_prompt": 'It\'s "$HOME";\nже: #1',
        "verifier.args.api_key": "sk-0123456789abcdef0123",
        "hardware.env": {"LIMIT": "1e-5"},
    }
    run_raft("Monday's run", None, "my.yaml", **settings)
    write_tasks(range(30), "my tasks.jsonl")

    for given in (["--config", "my.yaml"], []):
        offer = read_offer("raft", "train", "--output", "Monday's run", "--cycles", "4", *given)
        assert "sk-0123" not in str(offer)
        config = resolve_offer(offer, monkeypatch)
        assert config.model_dump(exclude_unset=True, exclude={"model"}) == {
            "sft_checkpoint": "Monday's run/final_model",
            "output_dir": "Monday's run-2",
            "prompts": "my tasks.jsonl",
            "raft": {"num_cycles": 4, "samples_per_prompt": 3},
            "training": {"learning_rate": settings["training.learning_rate"], "refining_rate": 1e-5},
            "generation": {"system_prompt": settings["generation.system_prompt"]},
            "hardware": {"env": {"LIMIT": "1e-5"}},
            "verifier": {"type": "reward.py:score", "args": {"api_key": "sk-0123456789abcdef0123"}},
        }
        assert config.model.name is None


def test_sft_with_more_rows_is_offered_its_command(monkeypatch):
    write_rows(range(20))
    run_sft("my sft", **{"training.epochs": 7})
    write_rows(range(30))
    config = resolve_offer(read_offer("sft", "train", "--output", "my sft"), monkeypatch)
    assert (config.model.name, config.output_dir, config.training.epochs) == ("my sft/final_model", "my sft-2", 7)


def test_a_run_whose_data_set_has_changed_on_the_hub_is_offered_the_newer_rows(monkeypatch, caplog):
    def serve(commit):
        monkeypatch.setattr("haloforge.judge.importers.sources.hub_copies._ask_for_commit", lambda *_: commit)

    rows = [{"prompt": say(n), "answer": str(n), "n": n} for n in range(20)]
    monkeypatch.setattr(
        "haloforge.judge.importers.sources.hub_copies.stream_hub_rows", lambda *_: (row for row in rows)
    )
    serve("a" * 40)
    run_raft("run", prompts="lab/tasks")
    repeated = raft.resolve_config(None, {"output_dir": "run"})
    raft.dry_run(repeated)
    assert "final_model" not in caplog.text

    serve("b" * 40)
    raft.dry_run(repeated)
    assert "--checkpoint run/final_model --output run-2 --tasks lab/tasks --set" in caplog.text


def test_the_third_day_goes_on_from_the_second_also_if_the_first_is_gone():
    write_tasks(range(20))
    run_raft("run")
    write_tasks(range(30))
    run_raft("run-2", "run/final_model")
    write_tasks(range(40))
    wanted = ["--checkpoint", "run-2/final_model", "--output", "run-3"]
    assert read_offer("raft", "train", "--output", "run")[2:6] == wanted
    shutil.rmtree("run")
    assert read_offer("raft", "train", "--output", "run-2")[2:6] == wanted


def test_other_settings_alone_get_no_offer():
    write_tasks(range(20))
    run_raft("run")
    with pytest.raises(BadInput, match="seed: 0 → 1") as error:
        raft.dry_run(raft.resolve_config(None, {"output_dir": "run", "seed": 1}))
    assert "final_model" not in str(error.value)


def test_a_python_call_is_told_its_arguments():
    write_tasks(range(20))
    run_raft("run")
    write_tasks(range(30))
    with pytest.raises(BadInput, match=r"repeat the call with model='.*run/final_model', output_dir='.*run-2'"):
        raft.dry_run(resolve_config(RaftConfig, None, {"output_dir": "run"}, typed_in=PYTHON_SOURCE))
