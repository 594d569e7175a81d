"""Final answers: how they are found in a text and in a row, and what math-verify makes of them in the sandbox."""

from __future__ import annotations

import json

import pytest

from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.records import Solution
from haloforge.judge.kinds.answer.mathematics import verifier as mathematics
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.tasks.writing import format_prompt_row
from haloforge.judge.verifiers import check_tasks, get_verifier
from haloforge.rewards import code_reward, compute_score, load_rows, load_verl_rows

pytestmark = pytest.mark.xdist_group("mathematics")
TOWER = "9^{9^{9^{9^{9}}}}"


@pytest.fixture(scope="module")
def math():
    return get_verifier("math", max_workers=2)


def ask(expected):
    return parse_task({"prompt": "What are the solutions?", "answer": expected})


@pytest.mark.few(6)
@pytest.mark.parametrize(
    ("expected", "right", "wrong"),
    [
        ("72", r"48 + 24 = 72, so \boxed{72}.", r"72 is near, but it is \boxed{73}"),
        ("72", "48/2 = 24\n48+24 = 72\n#### 72", "48+24 = 72\n#### 27"),
        ("1,000", "She has 10 bags.\nSo she earns $1000 in all.", "She has 1000 bags.\nSo she earns $10 in all."),
        ("18", "The answer is 18 dollars.", "The answer is 17 or 18 dollars."),
        ("18", "<think>\\boxed{17}</think><answer>18</answer>", "<think>\\boxed{18}</think>No idea."),
        ("-3", r"Answer: **x = -3**", "Answer: 3"),
        ("5", "It is\n$$\n5\n$$", "It is\n$$\n6\n$$"),
        (r"\frac{1}{2}", r"\boxed{0.5}", r"\boxed{0.51}"),
        (r"2\sqrt{2}", r"\boxed{\sqrt{8}}", r"\boxed{\sqrt{2}}"),
        ("x^2+2x+1", r"\boxed{(x+1)^2}", r"\boxed{(x-1)^2}"),
        (r"(-\infty, 3]", r"\boxed{\left( -\infty, 3 \right]}", r"\boxed{(-\infty, 3)}"),
        (r"90^\circ", r"\boxed{90}", r"\boxed{45^\circ}"),
        (r"\$5.50", r"\boxed{5.5 \text{ dollars}}", r"\boxed{55}"),
        (r"\begin{pmatrix} 1 \\ 2 \end{pmatrix}", "\\boxed{\\begin{pmatrix}\n1 \\\\\n2\n\\end{pmatrix}}", "(2, 1)"),
        ("2, 3", r"\boxed{x = 2 \text{ or } x = 3}", "The answer is 2"),
        ("18", "Answer: 18", "Answer: 17 or 18"),
        ("[1, 2]", "So:\n[1, 2]", "So:\n[1, 3]"),
        ("2, 3", r"\boxed{3} and \boxed{2}", r"\boxed{2}"),
        ("4", r"\boxed{4}, once more: \boxed{ 4 }", r"Maybe \boxed{3}. Or rather \boxed{4}."),
        ("4", r"I put it into \boxed{}: \boxed{4}", r"\boxed{4} \boxed{5}"),
        ("4", r"\boxed{2+2}", r"\boxed{3 \text{ or } 4}"),
        ("no", r"\boxed{\text{No}}", r"\boxed{on}"),
        (r"\text{Evelyn}", "The answer is Evelyn.", "The answer is Evelyn or Carla."),
        ("B", "Answer: (B)", "Answer: A, B"),
        (["Paris", "1/2"], r"\boxed{\frac12}", "Pairs"),
        (0, r"\boxed{0}", ""),
        (
            r"\frac{3-\sqrt5}{2}, \frac{3+\sqrt5}{2}",
            r"\boxed{x = \frac{3 \pm \sqrt5}{2}}",
            r"\boxed{\frac{3 \pm 5}{2}}",
        ),
        (r"\frac{1 \pm \sqrt5}{2}", r"\boxed{\frac{1+\sqrt5}{2}, \frac{1-\sqrt5}{2}}", r"\boxed{\frac{1+\sqrt5}{2}}"),
        (r"\frac{1+\sqrt5}{2}", r"\boxed{\frac{\sqrt5+1}{2}}", r"\boxed{\frac{1 \pm \sqrt5}{2}}"),
        (r"0, \frac32, -\frac12", "Answer: 0, (1 ± 2)/2", "Answer: (1 ± 2)/2"),
        (
            r"\frac{1 \pm \sqrt5}{2}",
            r"The roots are $\frac{1 \pm \sqrt{5}}{2}$ here.",
            r"So $\frac{1 \pm \sqrt{3}}{2}$ it is.",
        ),
        ("(1, -2), (-1, 2)", r"\boxed{(\pm 1, \mp 2)}", r"\boxed{(\pm 1, \pm 2)}"),
        (r"\{2, -2\}", r"\boxed{\{\pm 2\}}", r"\boxed{\{\pm 2, 0\}}"),
        (r"2 \pm \sqrt3", r"\boxed{x = 2 \pm \sqrt{3}}", r"\boxed{2 + \sqrt3}"),
        (r"1, -1, 3", r"\boxed{x = \pm 1 \text{ or } x = 3}", r"\boxed{\pm 1, \pm 3}"),
    ],
)
def test_an_equal_answer_is_right_and_another_is_wrong(math, expected, right, wrong):
    task = ask(expected)
    math.check([task])
    verdicts = math.verify_batch([right, wrong], task)
    assert [(one.status, one.reward) for one in verdicts] == [("passed", 1.0), ("wrong_answer", 0.0)], verdicts


@pytest.mark.few(1)
@pytest.mark.parametrize("answer", [TOWER, "(10^{10})!", "{" * 900 + "1" + "}" * 900])
def test_an_answer_that_takes_long_is_wrong_within_its_cpu_limit(math, answer):
    result = math.verify(rf"\boxed{{{answer}}}", ask("7"))
    assert (result.status, result.reward) == ("wrong_answer", 0.0)
    assert result.cpu_s < math.cpu_s + 1


def test_an_expected_answer_that_cannot_be_read_is_refused_before_the_start(math):
    tasks = [parse_task({"id": n, "prompt": "?", "answer": one}) for n, one in enumerate(["x+1", r"\frac{1}{", "y"])]
    with pytest.raises(BadInput, match=r"cannot read the expected answer of prompt '1'"):
        check_tasks(get_verifier("auto"), tasks)


def test_without_the_extra_the_message_names_it(math, monkeypatch):
    monkeypatch.setattr(mathematics, "_find_flavour", mathematics._find_flavour.__wrapped__)
    monkeypatch.setattr(mathematics, "_PACKAGES", ("no-such-package",))
    math.check([ask("Paris")])
    with pytest.raises(MissingTool, match=r"haloforge\[math\]"):
        math.check([ask("7")])


@pytest.mark.parametrize(
    "row",
    [
        {"question": "How many?", "answer": "She has 48/2 = <<48/2=24>>24.\n#### 72"},
        {"problem": "How many?", "level": "Level 1", "solution": "We add.\nSo it is $\\boxed{72}$."},
        {"problem": "How many?", "solution": "\\boxed{7}2", "answer": 72, "language": "en"},
        {"prompt": [{"role": "user", "content": "How many?"}], "data_source": "openai/gsm8k", "ability": "math",
         "reward_model": {"style": "rule", "ground_truth": "72"}, "extra_info": {"answer": "…\n#### 72"}},
        {"prompt": "How many?", "ground_truth": '["72"]'},
    ],
)  # fmt: skip
def test_rows_of_public_sets_are_read_and_written_back(row):
    task = parse_task(row)
    assert (task.text, task.tests_kind, task.solution) == ("How many?", "answers", Solution(("72",), "math"))
    assert parse_task(format_prompt_row(task)) == task


@pytest.mark.parametrize(
    "fields",
    [{"answer": "def f():\n    return 1"}, {"answer": "print(1)"}, {"answer": "7", "language": "python"}],
)
def test_a_program_is_not_taken_for_a_final_answer(fields):
    with pytest.raises(BadInput, match="no tests"):
        parse_task({"prompt": "Write it.", **fields})


def test_a_verifier_of_programs_says_which_one_to_take():
    with pytest.raises(BadInput, match="use verifier auto"):
        get_verifier("gcc").check([ask("7")])


def test_one_reward_pays_for_code_and_mathematics(tmp_path):
    rows = [{"prompt": "Half of 1?", "answer": r"\frac{1}{2}"}, {"prompt": "Write f.", "tests": "assert f() == 1"}]
    (tmp_path / "mixed.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    answers = [r"\boxed{0.5}", "def f():\n    return 1"]
    loaded = load_rows(tmp_path / "mixed.jsonl")
    columns = {name: [row[name] for row in loaded] for name in loaded[0]}
    assert (code_reward(answers, **columns), code_reward(answers[::-1], **columns)) == ([1.0, 1.0], [0.0, 0.0])
    truths = [row["reward_model"]["ground_truth"] for row in load_verl_rows(tmp_path / "mixed.jsonl")]
    assert [compute_score("any", *pair)["score"] for pair in zip(answers, truths, strict=True)] == [1.0, 1.0]
    info = {"split": "train", "answer": "48+24\n#### 72", "question": "How many?"}
    assert [compute_score("openai/gsm8k", f"#### {n}", "72", info)["score"] for n in (72, 27)] == [1.0, 0.0]
