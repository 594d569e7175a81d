"""`haloforge benchmark` and `forecast`: figures, comparisons, how benchmarks ask, and the commands."""

from __future__ import annotations

import asyncio
import json
import math
import os
import re
import subprocess
import sys
from dataclasses import replace
from itertools import combinations
from pathlib import Path

import pytest

from haloforge.benchmark import comparing, figures, forms, job
from haloforge.benchmark.contamination import find_trained_tasks
from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.core.records import Form, Task, VerifiedSample
from haloforge.demo import functions
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.model.checkpoint import StartPoint
from haloforge.model.rendering import load_tokenizer, render_prompt
from haloforge.run.loop.forecast import Forecast, forecast
from tests.support.fake_runs import make_run, play
from tests.support.fakes import FakeGenerator, judged, prompt
from tests.support.shop import write_database
from tests.support.tiny_models import build_model
from tests.support.whole_runs import command, finish


def test_pass_at_k_is_the_share_of_draws_of_k_that_have_a_right_one():
    for samples, passed, k in ((5, 2, 1), (5, 2, 3), (6, 1, 4), (4, 0, 2), (4, 4, 2)):
        draws = [any(i < passed for i in draw) for draw in combinations(range(samples), k)]
        assert figures.estimate_pass_at(samples, passed, k) == pytest.approx(sum(draws) / len(draws))
    assert figures.choose_ks(None, 7) == (1, 5)
    with pytest.raises(BadInput, match="--k 20 cannot be measured with 10 samples per task: use --samples 20"):
        figures.choose_ks((1, 20), 10)


def answers(id_: str, greedy: str, *others: str, cut_off: bool = False) -> list[VerifiedSample]:
    made = [judged(id_, n, status) for n, status in enumerate((greedy, *others))]
    finish_reason = "length" if cut_off else "stop"
    first = replace(made[0].sample, temperature=0.0, finish_reason=finish_reason)
    return [VerifiedSample(first, made[0].result), *made[1:]]


def test_a_summary_has_the_documented_keys_and_keeps_trained_tasks_apart():
    all_of_them = [
        *answers("a", "passed", "passed", "wrong_answer"),
        *answers("b", "wrong_answer", "wrong_answer", "unknown"),
        *answers("c", "passed", "passed", "passed"),
    ]
    known = {id_: prompt(id_) for id_ in "abc"}
    result = figures.summarise_outcomes(figures.collect_task_outcomes(all_of_them, known, {}), ["c"], (1, 2))
    assert (result["tasks"], result["total"], result["passed"]) == (2, 3, 1)
    assert result["pass_rate"] == pytest.approx(1 / 3), "the share of samples that pass"
    assert result["pass_at_k"] == {"1": 0.25, "2": 1.0}, "a task with fewer samples than k is not in that figure"
    assert (result["greedy"], result["trained_on"]["greedy"]) == (0.5, 1.0)
    assert result["problems"]["c"]["trained_on"]
    assert result["by_language"]["c"]["tasks"] == 2


def test_a_difference_says_what_was_won_and_whether_it_may_be_chance():
    known = {str(n): prompt(str(n)) for n in range(12)}
    before, after = [], []
    for id_ in known:
        right = int(id_) < 10
        before += answers(id_, "wrong_answer" if right else "passed", "wrong_answer", cut_off=int(id_) < 3)
        after += answers(id_, "passed", "passed" if right else "wrong_answer")
    results = [
        figures.summarise_outcomes(figures.collect_task_outcomes(drawn, known, {}), [], (1,))
        for drawn in (before, after)
    ]
    found = comparing.compare_results(*results)
    assert (len(found.greedy.won), found.greedy.lost, found.won_cut_off) == (10, [], 3)
    assert found.sampled.gain.mean == pytest.approx(10 / 12)
    assert 0 < found.sampled.interval[0] < 10 / 12 < found.sampled.interval[1] <= 1
    words = comparing.format_difference(
        results[0], {**results[1], "settings": {"temperature": 1.0}}, ("before", "after")
    )
    assert "  not measured alike: temperature differ" in words
    assert f"  greedy: 10 won, 0 lost (significant, p = {math.erfc(9 / math.sqrt(20)):.3g})" in words
    assert comparing.compare_results(results[0], {"pass_at_k": {"1": 0.5}}) is None, "a result of halo-forge"


def test_benchmarks_ask_chat_models_and_base_models_as_their_own_programs_do(tmp_path):
    code = Task("HumanEval/0", "def add(a, b):\n    '''Adds.'''\n", "python", tests="assert add(1, 2) == 3")
    asked, form = forms.build_question("humaneval", code, chat=True)
    assert f"```\n{code.text.strip()}\n```" in asked.text
    assert form.prefill.endswith("tests:\n```python\n")
    assert forms.build_question("humaneval", code, chat=False)[0].text == code.text
    assert forms.build_question("humaneval", code, chat=False)[1].continues
    mbpp = Task("1", "Write add.\n\n```python\ndef add(a, b):\n```", "python", tests="assert add(1, 2) == 3\nassert 1")
    assert forms.build_question("mbpp", mbpp, chat=False)[0].text == '"""\nWrite add.\nassert add(1, 2) == 3\n"""\n'
    live, _ = forms.build_question("livecodebench", mbpp, chat=True)
    assert "### Question:\nWrite add.\n\n### Format: You will use the following starter code" in live.text
    assert "```python\ndef add(a, b):\n```" in live.text
    rust = forms.build_question("multipl_e", Task("r", "fn f() {", "rust"), chat=False)[1]
    assert (rust.stop, rust.keeps_stop) == (("\n}",), True)
    assert forms.build_question("mine", code, chat=True) == (code, Form())

    tokenizer = load_tokenizer(build_model(tmp_path / "model"))
    usual = render_prompt(tokenizer, "Add.")
    assert render_prompt(tokenizer, "Add.", form=Form(prefill="```c\n")) == usual + tokenizer.encode("```c\n")
    assert tokenizer.decode(render_prompt(tokenizer, "int f(", form=Form(continues=True))).endswith("int f(")


def test_the_tasks_for_real_models_are_solved_by_their_references_and_held_out_by_family():
    trained, held_out = functions.make_tasks(False), functions.make_tasks(True)
    assert len(functions.TRAINED_KINDS) + len(functions.HELD_OUT_KINDS) >= 80
    assert len(held_out) >= 150
    assert not {t.metadata["category"] for t in trained} & {t.metadata["category"] for t in held_out}
    assert (
        len({t.text for t in trained + held_out}) == len({t.id for t in trained + held_out}) == len(trained + held_out)
    )


def in_folder(tmp_path, *arguments: str, code: int = 0) -> str:
    env = {**os.environ, "HALOFORGE_HOME": str(tmp_path / "home"), "COLUMNS": "200"}
    done = subprocess.run(
        [sys.executable, "-m", "haloforge", *arguments], cwd=tmp_path, env=env, capture_output=True, text=True
    )
    assert done.returncode == code, done.stdout + done.stderr
    assert "Traceback" not in done.stderr
    return done.stdout + done.stderr


@pytest.mark.parametrize(("output", "problem"), [(".", "is the folder"), ("file/result.json", "is a file")])
def test_an_output_that_cannot_be_written_is_refused_before_any_verdict(tmp_path, monkeypatch, output, problem):
    (tmp_path / "file").touch()
    tasks = {"a": Task("a", "Write f.", "python", tests="assert f()", tests_kind="python", reference="f = object")}
    monkeypatch.setattr(job, "judge_texts", lambda *_: pytest.fail("the answers were verified"))
    benchmark = job.Benchmark(RaftConfig(), "tasks", tasks, tmp_path / output)
    with pytest.raises(BadInput, match=problem):
        job.judge_answers(benchmark, job.collect_references(tasks), "reference")


@pytest.mark.long
def test_a_reward_function_is_measured_by_its_mean(tmp_path):
    (tmp_path / "rewards.py").write_text("def is_short(completions):\n    return [-len(c) for c in completions]\n")
    (tmp_path / "tasks.jsonl").write_text(json.dumps({"id": "a", "prompt": "Say it."}) + "\n")
    answers = [{"task_id": "a", "completion": text} for text in ("it", "it is")]
    (tmp_path / "answers.jsonl").write_text("".join(json.dumps(answer) + "\n" for answer in answers))

    options = "--tasks tasks.jsonl --answers answers.jsonl --verifier rewards.py:is_short --output result.json"
    in_folder(tmp_path, "benchmark", "run", *options.split())

    result = json.loads((tmp_path / "result.json").read_text())
    assert (result["mean_reward"], result["pass_rate"]) == (-3.5, None)


@pytest.mark.long
def test_answers_are_judged_without_a_model(tmp_path):
    row = {
        "task_id": "HumanEval/0", "prompt": 'def add(a, b):\n    """Adds."""\n', "entry_point": "add",
        "canonical_solution": "    return a + b\n", "test": "def check(f):\n    assert f(1, 2) == 3\n",
    }  # fmt: skip
    (tmp_path / "set.jsonl").write_text(json.dumps(row) + "\n")
    given = [
        {"task_id": "HumanEval/0", "completion": f"    return {result}\n"} for result in ("a + b", "3", "a", "b + a")
    ]
    (tmp_path / "given.jsonl").write_text("".join(json.dumps(one) + "\n" for one in given))
    evaluate = ("benchmark", "eval", "--benchmark", "HumanEval", "--input", "set.jsonl")
    in_folder(tmp_path, *evaluate, "--answers", "reference", "--output", "right.json")
    in_folder(tmp_path, *evaluate, "--answers", "given.jsonl", "--k", "1,2", "--output", "given.json")
    right, mixed = (json.loads((tmp_path / f"{name}.json").read_text()) for name in ("right", "given"))
    assert right["pass_at_k"] == {"1": 1.0}
    assert (mixed["total"], mixed["passed"], mixed["pass_rate"]) == (4, 3, 0.75)
    assert mixed["pass_at_k"] == {"1": 0.75, "2": 1.0}
    assert {"model_path", "timestamp", "by_category", "timing", "versions"} <= {*mixed}
    said = in_folder(tmp_path, "benchmark", "compare", "given.json", "right.json")
    assert "given → right, 1 common tasks" in said
    assert "did you mean humaneval?" in in_folder(
        tmp_path, "benchmark", "eval", "--benchmark", "humanevil", "--model", "m", code=2
    )
    assert "name a model with --model, or answers" in in_folder(tmp_path, *evaluate, code=2)


@pytest.mark.long
def test_published_samples_get_their_published_verdicts(tmp_path):
    """A part of them; `make conformance` has all."""
    if (folder := os.environ.get("HALOFORGE_TEST_DATA")) is None:
        pytest.skip("HALOFORGE_TEST_DATA is not set")
    rows = [json.loads(line) for line in Path(folder, "codegen16b_humaneval.jsonl").read_text().splitlines()][::6]
    by_task: dict[str, list] = {}
    for row in rows:
        by_task.setdefault(row["id"].rpartition("/")[0], []).append(row)
    fields = ("prompt", "entry_point", "tests", "tests_kind", "language")
    with (tmp_path / "tasks.jsonl").open("w") as file, (tmp_path / "samples.jsonl").open("w") as samples:
        for id_, group in by_task.items():
            file.write(json.dumps({"id": id_, **{key: group[0][key] for key in fields}}) + "\n")
            samples.writelines(json.dumps({"task_id": id_, "completion": row["completion"]}) + "\n" for row in group)
    in_folder(
        tmp_path, "benchmark", "run", "--prompts", "tasks.jsonl", "--answers", "samples.jsonl", "--output", "r.json"
    )
    problems = json.loads((tmp_path / "r.json").read_text())["problems"]
    assert {id_: problem["passed"] for id_, problem in problems.items()} == {
        id_: sum(row["verdict"] == "pass" for row in group) for id_, group in by_task.items()
    }


@pytest.mark.long
@pytest.mark.xdist_group("runs")
def test_a_run_is_measured_and_more_samples_are_added_to_the_first_ones(small_base, small_run):
    place = small_base
    options = (
        "--set=generation.max_model_len=256",
        "--set=generation.max_new_tokens=96",
        "--set=generation.dtype=float32",
    )
    measure = ("benchmark", "run", "--model", str(small_run), "--output", "measured.json", *options)
    finish(command(place, *measure, "--prompts", "heldout.jsonl", "--samples", "2", module="haloforge"))
    first = json.loads((place / "measured.json").read_text())
    assert (first["tasks"], first["total"]) == (2, 4)
    assert first["settings"]["chat_template"]
    rows = (place / "measured.samples/samples.jsonl").read_text()
    finish(command(place, *measure, "--prompts", "heldout.jsonl", "--samples", "3", module="haloforge"))
    assert (place / "measured.samples/samples.jsonl").read_text().startswith(rows)
    assert json.loads((place / "measured.json").read_text())["total"] == 6
    said = finish(command(place, *measure, "--prompts", "prompts.jsonl", "--samples", "0", module="haloforge"))
    assert "the model is measured again" in said
    assert (place / "measured.samples/earlier_rewards/1/samples.jsonl").read_text().startswith(rows)

    tasks = {text: Task(text, text) for text in ("print twice n", "twice the number n", "another task")}
    adapter = str(small_run / "final_model")
    assert find_trained_tasks(StartPoint(str(place / "base"), adapter), tasks) == ["print twice n"]

    # The same weights with their history are known to have seen the run's held-out tasks in SFT.
    fine_tuned = StartPoint(str(place / "sft/final_model"), adapter)
    assert find_trained_tasks(fine_tuned, tasks) == ["print twice n", "twice the number n"]


def test_the_tasks_of_every_cycle_count_as_trained_on_and_held_out_ones_do_not(tmp_path):
    (tmp_path / "resolved_config.yaml").write_text("seed: 0\n")
    for name, text in (("1_samples", "first"), ("12_samples", "later"), ("1_eval_samples", "held out")):
        (tmp_path / f"cycle_{name}.jsonl").write_text(json.dumps({"prompt": text}) + "\n")
    tasks = {text: Task(text, text) for text in ("first", "held out", "later")}
    assert find_trained_tasks(StartPoint(str(tmp_path / "cycle_12_final")), tasks) == ["first", "later"]


def test_a_task_counts_as_trained_on_in_any_form_of_its_prompt(tmp_path):
    write_database(tmp_path / "shop.db")
    rows = [
        {"id": text, "question": text, "query": "SELECT 1", "database": "shop.db"} for text in ("How many?", "Where?")
    ]
    (tmp_path / "sql.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    without_values, _ = read_prompts(tmp_path / "sql.jsonl", hidden=["values"])

    sampled = ("Who?", "Add.\n\nWrite the answer in C or C++.", without_values.text)
    (tmp_path / "cycle_1_samples.jsonl").write_text("".join(json.dumps({"prompt": text}) + "\n" for text in sampled))
    tasks = {text: Task(text, text) for text in ("Who?\n\nBob did.", "Add.", "Who? Bob.")}
    tasks |= {task.id: task for task in read_prompts(tmp_path / "sql.jsonl")}
    trained = find_trained_tasks(StartPoint(str(tmp_path / "cycle_1_final")), tasks)
    assert trained == ["Who?\n\nBob did.", "Add.", "How many?"]


def test_a_forecast_counts_what_can_be_learnt_and_the_run_goes_on_from_it(tmp_path):
    """Prompt a is always solved, b and c sometimes, the others never."""

    def answer(request, served):
        id_ = request.task.id
        return "good" if id_ == "a" or (id_ in "bc" and request.index == 0) else "bad"

    run = make_run(tmp_path / "run", FakeGenerator(answer))
    found = asyncio.run(forecast(run, 60))
    assert (found.tried, found.always, found.sometimes, found.never) == (10, 1, 2, 7)
    assert any("many tasks are never solved" in line for line in found.lines())
    asked = len(run.generator.requests)
    play(run)
    assert not [r for r in run.generator.requests[asked:] if r.cycle == 1 and "eval" not in r.id], "none is drawn again"


@pytest.mark.parametrize("references", [None, object()])
def test_a_forecast_says_that_it_leaves_the_references_out(tmp_path, references):
    run = make_run(tmp_path / "run")
    run.references = references
    assert ("for RAFT alone" in " ".join(asyncio.run(forecast(run, 60)).lines())) == bool(references)


def test_a_forecast_says_what_to_do():
    def advice(**changes):
        usual = {"never": 4, "sometimes": 4, "always": 2, "cut_off": 0.0, "no_code": 0.0}
        return " ".join(Forecast(prompts=10, tried=10, samples=40, cycle_s=60, **{**usual, **changes}).lines())

    assert "only the run's held-out tasks can show whether the model gains" in advice()
    assert "no task was solved only sometimes" in advice(never=5, sometimes=0, always=5)
    assert "`reference`" in advice(never=10, sometimes=0, always=0)
    assert "too easy" in advice(always=9, never=0, sometimes=1)
    assert "--max-new-tokens" in advice(cut_off=0.4)


@pytest.mark.parametrize(("tokens", "end"), [(r"\s+|\S+", '"""'), (r"\n| +|\S+", '"""\n')])
def test_code_that_is_continued_ends_on_the_boundary_of_a_token(tokens, end):
    question = forms.build_question("humaneval", Task("t", 'def f():\n    """One."""\n'), chat=False)
    assert forms.end_on_token(question, re.compile(tokens).findall)[0].text == f'def f():\n    """One.{end}'
