"""A whole small run for real: vLLM, gcc in the sandbox, PEFT, Ray; ended and taken up again."""

from __future__ import annotations

import json
import signal
from collections import Counter
from pathlib import Path

import pytest

from haloforge.export.source import find_source
from tests.support.whole_runs import (
    CASES,
    PHRASES,
    PROGRAM,
    command,
    finish,
    nothing_left,
    play_in_sittings,
    results,
    statistics,
)

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("runs")]  # the whole run of a push is `make demo`


@pytest.fixture(scope="module")
def place(small_base):
    return small_base


@pytest.fixture(scope="module")
def undisturbed(place):
    finish(command(place, "--config", "run.yaml", "--output", "undisturbed"))
    return place / "undisturbed"


def test_the_base_of_these_runs_was_fine_tuned_and_learnt(place):
    assert json.loads((place / "sft/sft_statistics.json").read_text())["finished"]
    rows = [json.loads(line) for line in (place / "sft/metrics.jsonl").read_text().splitlines()]
    losses = [row["train_loss"] for row in rows if row["train_loss"] is not None]
    assert losses[-1] < 0.1 * losses[0]


def test_a_run_improves_and_leaves_what_is_promised(small_run):
    found = statistics(small_run)
    assert [e["cycle"] for e in found["cycles"]] == [0, 1, 2]
    for entry in found["cycles"][1:]:
        assert entry["kept"] > 0
        assert entry["optimizer_steps"] >= 8
        assert entry["weight_change"] > 0
        assert entry["loss_after"] < entry["loss_before"]
        assert entry["swap"]["proof"]["tensors"] == 28
        assert set(entry["levels"]) == {"ns"}
        assert entry["entropy"] > 0
    assert found["cycles"][2]["pass_rate"] > found["cycles"][1]["pass_rate"]
    for name in ("resolved_config.yaml", "versions.json", "final_model/adapter_config.json"):
        assert (small_run / name).exists()
    statuses = Counter(json.loads(line)["status"] for line in (small_run / "cycle_1_verified.jsonl").open())
    assert statuses["passed"] > 0
    assert statuses["compile_error"] > 0


def test_a_run_that_was_killed_went_on_without_doing_anything_twice(small_run):
    went_on(small_run, sittings=2)
    curves(small_run)


def went_on(run: Path, sittings: int) -> None:
    for file in run.glob("cycle_*_samples.jsonl"):
        ids = [json.loads(line)["id"] for line in file.open()]
        assert len(ids) == len(set(ids)), f"{file.name}: drawn twice"
    told = json.loads((run / "progress.json").read_text())
    assert (told["state"], told["stage"]["name"], told["stage"]["cycle"]) == ("finished", "evaluate", 2)
    assert (run / "raft.log").read_text().count("INFO run folder: ") == sittings


def test_a_run_that_was_killed_comes_to_what_an_undisturbed_one_does(small_run, undisturbed):
    assert results(small_run) == results(undisturbed)
    assert curves(small_run) == curves(undisturbed)


@pytest.mark.parametrize(
    ("name", "signals"),
    [("ended", (signal.SIGTERM, signal.SIGKILL, signal.SIGINT)), ("killed", 3 * (signal.SIGKILL,))],
)
def test_a_run_that_is_ended_at_three_moments_does_too(place, undisturbed, name, signals):
    run = play_in_sittings(place, name, signals)
    went_on(run, sittings=4)
    assert results(run) == results(undisturbed)
    assert curves(run) == curves(undisturbed)


def curves(run: Path) -> list[dict]:
    rows = [json.loads(line) for line in (run / "metrics.jsonl").read_text().splitlines()]
    steps = {e["cycle"]: e["optimizer_steps"] for e in statistics(run)["cycles"][1:]}
    assert [(r["cycle"], r["step"]) for r in rows] == [(c, s) for c in steps for s in range(1, steps[c] + 1)]
    assert all(r["train_loss"] > 0 and r["learning_rate"] > 0 and 0 < r["epoch"] <= 4 for r in rows)
    return rows


def test_the_same_command_again_does_nothing(place, small_run):
    before = results(small_run)
    quiet = finish(command(place, "--config", "run.yaml", "--output", small_run.name, "--quiet"))
    assert quiet.startswith(("Too few tasks to tell: ", "Better: ")), (
        "with --quiet only warnings, errors and the ending"
    )
    output = finish(command(place, "--config", "run.yaml", "--output", small_run.name))
    assert "Cycle 1 already complete, skipping..." in output
    assert "Cycle 2 already complete, skipping..." in output
    assert results(small_run) == before


def test_a_run_continues_an_adapter_of_its_own_base(place, small_run):
    checkpoint = f"{small_run.name}/cycle_2_final"
    finish(command(place, "--config", "run.yaml", "--checkpoint", checkpoint, "--cycles", "1", "--output", "more"))
    found = statistics(place / "more")
    assert found["cycles"][0]["swap"]["proof"]["tensors"] == 28, "the adapter is served and proved before cycle 1"
    assert found["cycles"][1]["swap"]["proof"]["decided_by"] == "exact and behaviour"
    assert found["cycles"][1]["pass_rate"] > statistics(small_run)["cycles"][1]["pass_rate"]
    config = json.loads((place / "more/cycle_1_final/adapter_config.json").read_text())
    assert Path(config["base_model_name_or_path"]).resolve() == (place / "base").resolve()


def test_another_run_with_the_same_answers_takes_their_verdicts_from_the_cache(small_base):
    for output in ("first", "second"):
        finish(
            command(small_base, "--config", "run.yaml", "--output", output, "--cycles=1", "--set=verifiers.cache=true")
        )
    first, second = small_base / "first", small_base / "second"
    assert results(first) == results(second)
    rows = [json.loads(line) for line in (second / "cycle_1_verified.jsonl").read_text().splitlines()]
    kept = [row for row in rows if row["metadata"].get("ended_by") != "wall_limit"]
    assert kept
    assert all(row["cached"] for row in kept)
    fresh = [json.loads(line)["cached"] for line in (first / "cycle_1_verified.jsonl").read_text().splitlines()]
    assert not all(fresh)


PICKY_VERIFIER = """
from haloforge.judge.verifiers import Verifier, VerifyResult


class Picky(Verifier):
    def verify(self, code, task):
        passes = task.metadata["wanted"] in code
        return VerifyResult(passes, float(passes), "looked for a piece of text")
"""


def test_an_engine_that_serves_full_models_goes_back_to_the_base_once_references_are_dropped(place):
    """The references add, so the model unlearns to multiply. Only the validation task asks for that."""
    task = {"language": "c", "tests": CASES}
    reference = PROGRAM.format(end=";").replace("n * 2", "n + n")
    opening, _, _ = reference.partition("n + n")
    taught = [{"prompt": text, "reference": reference, "wanted": opening, **task} for text in PHRASES[:-1]]
    (place / "taught.jsonl").write_text("".join(json.dumps(row) + "\n" for row in taught))
    (place / "dev.jsonl").write_text(json.dumps({"prompt": PHRASES[-1], "wanted": "n * 2", **task}))
    (place / "picky.py").write_text(PICKY_VERIFIER)

    tasks = "--tasks=taught.jsonl", "--set=evaluation.prompts={validation: dev.jsonl}", "--verifier=picky.py:Picky"
    training = "--set=method=full", "--set=training.epochs=4"
    output = finish(command(place, "--config", "run.yaml", "--output", "dropped", *tasks, *training))

    _, sft, sampled = statistics(place / "dropped")["cycles"]
    assert (sft["references"], sft["loss_after"] < sft["loss_before"] / 2) == ("dropped", True), output
    assert "n * 2);" in (place / "dropped/cycle_2_kept.jsonl").read_text(), "the engine has the base again"
    assert sampled["loss_before"] < 0.1, "the trainer finds these samples likely, so it has the base too"


def test_a_deadline_ends_a_training_that_would_take_a_day(place):
    options = "--set=raft.prompts_per_update=3", "--set=raft.min_prompts=1", "--set=training.epochs=1000000"
    output = finish(command(place, "--config", "run.yaml", "--output", "late", "--hours=0.05", *options))
    assert "the run ends after 0 of the 2 updates" in output, output
    assert ("continue: " in output, "Traceback" in output) == (True, False), output
    assert (place / "late/cycle_1_kept.jsonl").read_text()
    assert nothing_left(place)


REWARDS = """
from haloforge.rewards import run_in_sandbox


def compiles(completions, language, **_):
    built = [run_in_sandbox(["/usr/bin/gcc", "-fsyntax-only", "a.c"], {"a.c": text}) for text in completions]
    return [-1.0 if outcome.ok else -3.0 for outcome in built]


def is_short(completion_ids):
    return [-len(ids) for ids in completion_ids]


REWARDS = [compiles, (is_short, 0.001)]
"""


def test_grpo_raises_the_mean_of_reward_functions_and_logs_each_step(place):
    (place / "rewards.py").write_text(REWARDS)
    settings = ("--verifier=rewards.py:REWARDS", "--objective=grpo", "--samples=12", "--cycles=4")
    steps = ("--set=training.batch_size=1", "--set=training.refining_rate=1e-3", "--set=evaluation.every=4")
    output = finish(command(place, "--config", "run.yaml", "--output", "scored", *settings, *steps))
    assert "the mean reward on 2 held-out tasks" in output

    first, *_, last = statistics(place / "scored")["cycles"][1:]
    assert -3.2 < first["mean_reward"] < last["mean_reward"] < -1
    row = json.loads((place / "scored/metrics.jsonl").read_text().splitlines()[0])
    assert row["grad_norm"] > 0
    assert {"clipped_share", "entropy", "reward", "equal_reward_share"} <= row.keys()

    # The finished run, once more with a reward that gives every answer 10 more.
    before = statistics(place / "scored")["cycles"][0]["eval"]["heldout"]["greedy"]
    assert find_source(str(place / "scored"), None, 2, None).outcomes
    (place / "rewards.py").write_text(REWARDS.replace("-1.0 if outcome.ok else -3.0", "9.0 if outcome.ok else 7.0"))
    assert not find_source(str(place / "scored"), None, 2, None).outcomes, "an export has no scores to compare with"
    assert "the reward has changed" in finish(command(place, "--output", "scored"))
    assert statistics(place / "scored")["cycles"][0]["eval"]["heldout"]["greedy"] == pytest.approx(before + 10)
