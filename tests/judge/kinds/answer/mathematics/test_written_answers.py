"""Final answers as models write them: each text passes for the value that it gives, and for no other that it names."""

from __future__ import annotations

import pytest

from haloforge.core.errors import BadInput
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.tasks.writing import format_prompt_row
from haloforge.judge.verifiers import get_verifier
from haloforge.rewards import code_reward, compute_score

pytestmark = pytest.mark.xdist_group("mathematics")
CHAIRS = "A hall has 7 rows of 8 chairs. How many chairs?"
PRIMES = "Which is prime? (A) 21 (B) 27 (C) 29 (D) 33"


@pytest.fixture(scope="module")
def passes():
    verifier = get_verifier("math", max_workers=2)

    def judge(text, expected, question=CHAIRS):
        return verifier.verify(text, parse_task({"prompt": question, "answer": expected})).success

    yield judge
    verifier.cleanup()


@pytest.mark.few(19)
@pytest.mark.parametrize(
    "text",
    [
        "Multiply 7 by 8.\n\n**Final Answer: 56**", "*Answer: 56*", "__Answer: 56__", "`Answer: 56`",
        "**The answer is 56.**", "**Final Answer: 56 chairs**", "**Answer: $56$**", "### Final Answer: 56 ✅",
        "**Answer**: **56**", r"$\text{Answer: } 56$", r"\textbf{Answer:} 56", r"\boxed{\text{Answer: } 56}",
        "**Final Answer:**\n\\[\n56\n\\]\nThat is 7 rows.", "Answer:\n$$\n7 \\times 8 = 56\n$$",
        "Answer:\n```\n56\n```",
        "## Final Answer\n\n56\n\nIt has 7 rows.", "Final answer: The number of chairs is:\n\\[\n56\n\\]",
        "7*8 = <<7*8=56>>56\nA: 56", "7 rows.\nResult: 56", "Ans: 56", "7 rows.\nTotal: $56", "7 * 8. #### 56",
        "The answer is 56 chairs in 7 rows.", "Answer: 56 (7 rows of 8)", "The answer is 56, because 56 / 8 = 7.",
        "The answer is 56, not 7.", "The answer is $56$ chairs in $7$ rows.", "The answer is 56. There are 7 rows.",
        "The answer is 7 * 8 = 56 chairs in 7 rows.", "Answer: there are **56** chairs in 7 rows.",
        "So there are 56 chairs in 7 rows.", "3. Thus the difference between them is $56.",
        "Final answer: 7 × 8 = 56", "The answer is about 56 chairs in 7 rows.",
        "7 * 8 = 56 chairs.\n\nI hope this helps!", "There are 56 chairs. Let me know if you have 7 more!",
        "#### 56\n\nQuestion: What is 3 + 4?\n#### 7", "The answer is 56.\nQ: What is 3 + 4?\nA: The answer is 7.",
        "\\boxed{56}\n\nProblem:\nAdd 3 and 4.\nSolution: \\boxed{7}", "It has 56.\n\nQuestion: 3 + 4?\nIt is 7.",
        "Problem: 7 rows of 8.\nSo \\boxed{56}.", "The answer is 56.\nI checked that the answer is correct.",
        "It is \\boxed{7}.\n\nWait, they are multiplied.\n\n**Final Answer**\n\\boxed{56}",
        "\\boxed{7}. Sorry, I meant \\boxed{56}.", "\\boxed{7}. No, that is wrong. The answer is 56.",
        "There are \\boxed{7} rows.\nEach has 8 chairs, which gives\n\\[ \\boxed{56} \\]",
        "Answer: 7\nThat was a mistake.\nAnswer: 56", '{"rows": 7, "answer": "56"}',
        "56\n\nExplanation: it has 7 rows.",
        "**Final Answer:**\n\n> **56**", "**Answer: 56**\n\nThe answer is a multiple of 7.",
        "Die Antwort lautet 56 Stühle in 7 Reihen.", "Réponse : 56", "**答案：56**", "所以答案是56把椅子，共7排。",
        "<|begin_of_box|>56<|end_of_box|> in 7 rows", r"$\boxed 56$",
    ],
)  # fmt: skip
def test_the_result_is_found_and_no_other_number_of_the_text(passes, text):
    assert (passes(text, "56"), passes(text, "7")) == (True, False)


@pytest.mark.few(9)
@pytest.mark.parametrize(
    "text",
    [
        r"\boxed{55} \boxed{56}", r"\boxed{55}, \boxed{56}", "- \\boxed{55}\n- \\boxed{56}",
        r"It is \boxed{55}. Or maybe it is \boxed{56}.", "It could be \\boxed{55}.\nIt could also be \\boxed{56}.",
        "Guess 1: \\boxed{55}\nGuess 2: \\boxed{56}", r"Wait, it is \boxed{55} or, actually, \boxed{56}",
        "The answer is 55 or 56 chairs.", "Answer: 55, 56", "The answer is 55, 56 chairs.", "Answer:\n- 55\n- 56",
        "The answer is 55 chairs, or perhaps 56.", "The answer is 55. Or maybe the answer is 56.", "Answer: 55\nor 56",
        "The answer is 55.\nThe answer is 56.", "It is between 55 and 56 chairs.", "The answer is not 56.", "55\n56",
        "**Answer: 55 or 56**", "The answer is 55 (or 56).", "The answer is 55 to 56 chairs.",
        "The answer is **55** or **56**.", "The answer is $55$ or $56$.",
    ],
)  # fmt: skip
def test_several_guesses_earn_nothing(passes, text):
    assert (passes(text, "55"), passes(text, "56")) == (False, False)


def test_the_boxes_of_several_parts_are_one_list_unless_one_is_taken_back(passes):
    assert passes("(a) We add them up: \\boxed{2}.\n(b) So the other one is \\boxed{3}.", "2, 3")
    assert not passes("\\boxed{2}. Wait, that is wrong: \\boxed{3}.", "2, 3")


@pytest.mark.parametrize(
    "text",
    [
        r"\boxed{C: 29}", r"$\boxed{\textbf{(C)}\ 29}$", r"\boxed{\text{(C) } 29}", "Answer: C) 29", "Answer: C. 29",
        "**Answer: C**", "Answer: **C** (29)", "The correct option is C.", "The answer is option (C).", "Answer: c",
        "The answer is C because A and B are multiples of 3.", r"\boxed{29}", "Answer: C - 29", "(C) 29", "A: C",
        "21 is not prime. The only one that is prime is (C).", r"It is \boxed{30 - 1}. The answer is (C).",
        "The answer is not among the options. The answer is (C).",
        "Only 29 has no divisor, so it must be (C).", "The answer is (C).\n\nI hope this helps!",
    ],
)  # fmt: skip
def test_an_option_is_chosen_by_its_letter_its_text_or_both(passes, text):
    assert [passes(text, one, PRIMES) for one in ("A", "B", "C", "27")] == [False, False, True, False]


@pytest.mark.parametrize(
    "text",
    [
        "Answer: C or D",
        "Answer: (C), (D)",
        "Answer: C and D",
        r"\boxed{C: 33}",
        "It is not (C).",
        "Answer: A prime.",
        "(C) 29\n(D) 33",
    ],
)
def test_two_options_are_none(passes, text):
    assert not any(passes(text, one, PRIMES) for one in "ACD")


@pytest.mark.few(4)
@pytest.mark.parametrize(
    ("expected", "right", "wrong"),
    [
        (r"\dfrac{\pi}{3}", "pi/3", "pi/4"), (r"2\pi", "2π", "π"), (r"7 - 3\sqrt{3}", "7 - 3√3", "7 - 3√2"),
        (r"\frac{\sqrt{x+1}}{2}", "√(x+1)/2", "√x+1/2"), (r"3\sqrt{13}", "3*sqrt(13) metres", "3*sqrt(12) metres"),
        (r"\frac{\pi}{2}", "It is pi/2 radians", "It is pi/3 radians"), ("x^2+1", "x² + 1", "x³ + 1"),
        ("1024", "2**10", "2**9"), ("1024", "2^10", "2^9"), (r"\frac{3}{4}", "¾", "½"), ("-5", "−5", "5"),
        (r"[2,\infty)", "[2, ∞)", "(2, ∞)"), (r"x \le 3", "x <= 3", "x < 3"), (r"\ln 2", "ln(2)", "ln(3)"),
        ("3.2e7", r"3.2 \times 10^{7}", r"3.2 \times 10^{6}"), ("2.5e-3", "0.0025", "0.0026"),
        ("32000000", "3.2E+07", "3.2e6"), (1e-07, "10^-7", "10^-8"), ("6.02e23", "6.02 x 10^23", "6.03e23"),
        ("3e8", "The speed is 3 × 10⁸ metres a second", "The speed is 8 metres a second"),
        ("2e-1", "0.2", "2"), ("2e-1", r"-1 + 2e", "e"), ("np.arcsin(10/13)", r"\arcsin(10/13)", "1"),
        (r"1.6 \times 10^{-19}", "1.6e-19", r"9.1 \times 10^{-31}"), ("0.0000003", "3e-7", "0.0000001"),
        ("0", "0.0", "1e-9"), ("2^{-70}", r"\frac{1}{2^{70}}", "2^{-71}"), ("0.000012", "0.0000120", "0.0000124"),
        ("(1e-9, 2e-19)", "(10^{-9}, 2.0e-19)", "(3.0e-9, 2e-19)"), ("x = 1e-20", "1.0e-20", "x = 2e-20"),
        ("10^{-20} x", "x / 10^{20}", "10^{-21} x"), (r"\frac{1}{3}", "0.333333", "0.33"),
        ("100000000000000000001", "10^{20} + 1", "10^{20}"), ("12.5", r"12.5\%", r"12.6\%"), ("3t", "t + 2t", "3"),
        ("$3 x^{2}$;", "3x^2", "3x"),
        (r"$(-\infty, 0] \cup\{2\}$.", r"(-\infty, 0] \cup \{2\}", r"(-\infty, 0]"), (r"\(x+1\),", "1 + x", "x"),
        ("2.5", "2,5", "25"), ("2{,}5", "2.5", "25"), ("12400", r"12\,400", "12"), ("5", "five", "six"),
        ("1/2", "1/2 or 0.5", "1/2 or 0.6"), ("Paris", "Paris, which is large.", "Paris, London"),
        ("10 (trees)", "10", "9"), ("b > a > c", "b>a>c", "a > b > c"), ("-1./3", "-1/3", "-1"),
        ("２．５", "5/2", "25"), ("yes", "Yes, because 7 is odd.", "Yes. Or no."),
    ],
)  # fmt: skip
def test_equal_values_are_recognised_however_they_are_written(passes, expected, right, wrong):
    assert (passes(f"Answer: {right}", expected, "?"), passes(f"Answer: {wrong}", expected, "?")) == (True, False)


@pytest.mark.parametrize("value", ["2,5", "-0,125", "1.234,56", "12,50 €", "n/a", "N/A", "NaN", "null", "#DIV/0!", "-"])
def test_an_ambiguous_or_missing_expected_value_is_refused_by_name(value):
    with pytest.raises(BadInput, match=f"answer is '{value}', which (is ambiguous|tables write for a missing value)"):
        parse_task({"prompt": "What is half of five?", "answer": value})


def test_a_comma_is_a_list_where_the_row_says_so_and_the_row_is_written_back(passes, caplog):
    assert passes(r"\boxed{5, 2}", "2,5", "Enter the roots, separated by commas.")
    assert not caplog.text
    assert compute_score("any", r"\boxed{2, 5}", "2,5")["score"] == 1
    assert "'2,5' is read as two numbers" in caplog.text
    task = parse_task({"prompt": "Solve it.", "solution": r"So \boxed{2,5}."})
    assert parse_task(format_prompt_row(task)) == task


@pytest.mark.parametrize(
    ("fields", "answer"),
    [
        ({"solution": r"\frac{3}{4}"}, r"\frac{3}{4}"), ({"solution": 72}, "72"), ({"solution": "B"}, "B"),
        ({"solution": "48 + 24\n#### 72"}, "72"), ({"solution": "<answer> 72 </answer>"}, "72"),
        ({"answer": "48 + 24\nThe answer is 72."}, "72"), ({"answer": "abc + def"}, "abc + def"),
        ({"answer": "$x=1$\n$y=2$"}, "$x=1$, $y=2$"), ({"answer": "1,000"}, "1,000"), ({"answer": "Na"}, "Na"),
    ],
)  # fmt: skip
def test_expected_answers_of_public_rows_are_read(fields, answer):
    assert parse_task({"prompt": "?", **fields}).solution.answers == (answer,)


@pytest.mark.parametrize(
    "solution", ["lambda x: x + 1", "sorted(xs)[0]", "SELECT 1 FROM t", "ls -l", "We add them up and get 72 in all."]
)
def test_a_solution_that_is_no_bare_result_is_refused_with_the_field_to_use(solution):
    with pytest.raises(BadInput, match='into "answer"'):
        parse_task({"prompt": "?", "solution": solution})


def test_trl_rows_have_the_bare_answer_in_solution():
    texts = [r"It is \boxed{\frac{3}{4}}", r"It is \boxed{\frac{3}{8}}"]
    assert code_reward(texts, prompts=["3/8 + 3/8?"] * 2, solution=[r"\frac{3}{4}"] * 2) == [1.0, 0.0]
