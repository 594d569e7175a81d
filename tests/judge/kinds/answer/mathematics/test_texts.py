"""Final answers that are text: the expected one always passes, and no other that math-verify would find equal."""

from __future__ import annotations

import random

import pytest

from haloforge.core.errors import BadInput
from haloforge.judge.importers.guesses.final_answers import MAX_ANSWER_CHARACTERS
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.tasks.writing import format_prompt_row
from haloforge.judge.verifiers import get_verifier
from haloforge.rewards import compute_score

pytestmark = pytest.mark.xdist_group("mathematics")
GRID = "1 2\n3 4"


@pytest.fixture(scope="module")
def passes():
    verifier = get_verifier("math", max_workers=2)

    def judge(reply, expected, question="What is it?"):
        task = parse_task({"prompt": question, "answer": expected})
        assert parse_task(format_prompt_row(task)) == task
        verifier.check([task])
        return verifier.verify(reply, task).success

    yield judge
    verifier.cleanup()


@pytest.mark.few(15)
@pytest.mark.parametrize(
    ("expected", "also_right", "wrong"),
    [
        ("6 2 8 1", "**6  2 8 1**.", "6 1 8 2"),
        ("6 2 8 1", "Answer: 6 2 8 1", "17"),
        ("17", "17.0", "6 2 8 1"),
        (r"6 \quad 2 \quad 8", "6 2 8", r"6 \quad 8 \quad 2"),
        ("16", "16.0", r"6 \quad 2 \quad 8"),
        ("00000101", "**00000101**", "101"),
        ("025", "25", "52"),
        ("1011_2", "1011_{2}", "1011_3"),
        ("40_{9}", "40", "40_8"),
        ("2x_1", r"x_1 \cdot 2", "2x_2"),
        ("3 -2", "`3 -2`", "1"),
        ("712 345", "712 345.", "712345"),
        ("1 000 000", "10^6", "1"),
        ("3, 1, 2", "3,1,2.0", "1, 2, 3"),
        ("3, 1", "(3, 1)", "1, 3"),
        ("1, 1, 2", "1,1,2", "1, 2"),
        (r"\frac{1}{2}; 3", "0.5, 3", "3; 0.5"),
        ("(1, 2), (3, 4)", "(1,2),(3,4)", "(3, 4), (1, 2)"),
        ("2*x**3 - 5*x", "-5*x + 2*x**3", "2*x**3 + 5*x"),
        ("x=1, y=2", "y=2, x=1", "x=2, y=1"),
        ("x=1, y=2", "(1, 2)", "2, 1"),
        ("x_1=1, x_2=2", "2, 1", "1, 3"),
        ("F=5,I=8", "I=8, F=5", "F=5,I=9"),
        ("i=4, j=2", "j=2, i=4", "i=3, j=2"),
        ("e=1/2", "e=0.5", "e=1/3"),
        ("f(1)=3", "3=f(1)", "f(1)=2"),
        (r"4 \cdot 6=24", "6*4=24", "1=1"),
        ("x^2+2=0", "x^2=-2", "x^2+1=0"),
        ("y=2x+1", "2y=4x+2", "y=2x"),
        ("[3, 1, 2]", "[3,1,2]", "[1, 2, 3]"),
        ("[5, 5]", "[5,5]", "5"),
        ("[[1, 2], [3, 4]]", "[[1, 2],\n [3, 4]]", "[[3, 4], [1, 2]]"),
        ("['3.5', '12.0']", '["3.5", "12.0"]', "12.0"),
        ('{"root": 2}', "{'root': 2}", "2"),
        ("0x2c", "0x2C", "0x7f"),
        ("0x130", "0X130", "0"),
        ("0", "0.0", "0x130"),
        ("2ab", "2AB", "2ba"),
        ("1a", "1A", "a"),
        ("D3", "d3", "3D"),
        ("06:09", "Answer: 06:09", "02:03"),
        ("2020-01-05", "**2020-01-05**", "2020-05-01"),
        ("A-B-C", "A - B - C", "A-C-B"),
        ("A → B", "A→B", "B → A"),
        ("go, up", "go,up", "up, go"),
        ("2 × 2 × 5", "2×2×5", "20"),
        ("4*8 - 6 - 2", "4 * 8-6-2", "24"),
        ("Ann lies, and Bo is honest.", "Ann lies, and Bo is honest", "Bo lies, and Ann is honest."),
        ("The answer is in the wind, 2", "The answer is in the wind, 2.", "2"),
        ("return it to me, please", "return it to me, please.", "please return it to me"),
        (r"It is $\pi$ or less", r"It is $\pi$ or less.", r"It is or $\pi$ less"),
        ("3 days", "3", "3 weeks"),
        ("2 left up", "2 left up.", "2 up left"),
        ("5 cm", "5 centimeters", "5 km"),
        ("6.32098837209", "6.320988372", "6.32098837208"),
        ("0.30000000000000004", "0.3", "0.31"),
        ("_ Q _", "_  Q _", "Q"),
        (GRID, "```\n1 2 \n3 4\n```", "1 2 3 4"),
        (GRID, "1 2\r\n3 4", "0 0\n1 2\n3 4"),
        ("1 5", "1 5.", "2 2\n1 5"),
        ("#.#\n#..\n#####", "\n#.#\n#..\n#####\n", "#.#\n#.\n#####"),
    ],
)
def test_the_expected_text_passes_and_a_text_of_equal_value_does_not(passes, expected, also_right, wrong):
    verdicts = [passes(f"<answer>{reply}</answer>", expected) for reply in (expected, also_right, wrong)]
    assert verdicts == [True, True, False]
    assert passes(expected, expected)


@pytest.mark.parametrize(
    "reply", ["I fill it in.\n\n{}", "The grid is:\n{}", "**Answer:**\n{}\n\nDone.", "So:\n```\n{}\n```\nDone."]
)
def test_several_lines_are_found_in_a_reply(passes, reply):
    assert passes(reply.format(GRID), GRID)
    assert not passes(reply.format(f"0 0\n{GRID}"), GRID)


@pytest.mark.parametrize(
    ("question", "is_set"),
    [
        ("Find all roots of x^2 - 4x + 3.", True),
        ("Solve x^2 = 4x - 3.", True),
        ("Name two odd numbers below 4, in any order.", True),
        ("Give the roots of x^2 - 4x + 3 in increasing order.", False),
        ("List all divisors of 3 from lowest to highest.", False),
        ("List all divisors of 3, starting with the smallest.", False),
        ("Solve the puzzle: which values does the program print?", False),
    ],
)
def test_the_order_of_a_list_counts_unless_the_question_asks_for_a_set(passes, question, is_set):
    assert passes(r"\boxed{3, 1}", "1, 3", question) == is_set
    assert not passes(r"\boxed{1, 3, 3}", "1, 3", question)


def test_an_answer_behind_a_label_needs_no_letter_or_digit(passes):
    assert [passes(f"The stack is [ <. So the answer is {reply}.", "> ]") for reply in ("> ]", "] >")] == [True, False]


def test_a_brace_behind_a_label_belongs_to_the_answer_unless_it_ends_latex(passes):
    reply = "The stack is < {. So the answer is } >."
    assert passes(reply, "} >")
    assert not passes(reply, ">")
    assert passes(r"\text{The \emph{final} answer is } up", "up")
    assert passes(r"{\bf Answer: } up", "up")


def test_the_digits_of_a_numeral_with_a_base_are_no_product(passes):
    replies = ("1A3_{16}", "1A3", "3A1_{16}", "3A1")
    verdicts = [passes(rf"\boxed{{{reply}}}", "1A3_{16}", "Convert 419 to hexadecimal.") for reply in replies]
    assert verdicts == [True, True, False, False]


def test_a_fraction_must_be_reduced_where_the_question_says_so(passes):
    assert passes("2/4", "1/2")
    assert not passes("2/4", "1/2", "Write 2/4 in lowest terms.")


def test_a_sequence_passes_in_its_own_order_only(passes):
    chance = random.Random(0)
    alphabets = (range(-3, 12), range(100, 1000), "abcxyz", ["up", "to", "left"], ["1.5", "0.25", "2/3"], "ABCD")
    for alphabet in alphabets:
        for separator in (" ", ", ", "; ", "\n", " -> "):
            items = [str(item) for item in chance.sample(list(alphabet), 3)]
            expected = separator.join(items)
            swapped = separator.join([items[1], items[0], items[2]])
            assert passes(f"<answer>{expected}</answer>", expected), expected
            assert not passes(f"<answer>{swapped}</answer>", expected), expected


def test_an_answer_may_be_as_long_as_the_limit(passes):
    longest = ("10 " * MAX_ANSWER_CHARACTERS)[:MAX_ANSWER_CHARACTERS]
    assert passes(f"Here it is.\n{longest}", longest)
    assert not passes(f"2{longest[1:]}", longest)
    with pytest.raises(BadInput, match="at most 10,000 characters"):
        passes("", longest + "0")


def test_a_list_is_several_answers_only_where_the_row_says_so(passes):
    assert parse_task({"prompt": "?", "answers": "['a', 'b']"}).solution.answers == ("a", "b")
    assert passes("14", "['14']")
    assert passes("['14']", "['14']")
    assert not passes("14", "['14']", "Answer with a list.")
    assert passes("[]", "[]", "Answer with a list.")
    with pytest.raises(BadInput, match="one answer or several"):
        passes("", [3, 1], "Sort 1 and 3 downwards.")


def test_the_ground_truth_of_verl_may_have_several_lines():
    assert [compute_score("any", reply, GRID)["score"] for reply in (GRID, "3 4\n1 2")] == [1, 0]


@pytest.mark.parametrize(
    ("expected", "chain"),
    [
        ("U=1", "U=2=1"), ("1", "U=2=1"), ("1", "2=1"), ("U=1", "U=2=1=1"), ("U=1", "So we get $U = 2 = 1$."),
        ("A=7,U=1", "A=7,U=2=1"), ("A=7,U=1", "A=6=7, U=1"), ("6", "x = 2+3 = 6"), ("0.2", "x = 0.3 = 0.2"),
        ("0.35", "1/3 = 0.35"), ("1/3", r"\boxed{x = \frac{1}{2} = \frac{1}{3}}"), ("1001", "x = 1,000 = 1,001"),
        ("1/3", "x = 1/2 = 1/3"), ("2/3", "4/3 = 2/3"),
    ],
)  # fmt: skip
def test_a_false_chain_fails_although_it_ends_in_the_expected_value(passes, expected, chain):
    assert not passes(f"<answer>{chain}</answer>", expected)


@pytest.mark.parametrize(
    ("expected", "chain"),
    [
        ("5", "x = 2+3 = 5"), ("x=5", "x = 2+3 = 5"), ("U=1", "U=1=1"), ("0.33", "1/3 = 0.33"), ("4", "10/3 = 4"),
        ("1/3", "x = 0.33 = 1/3"), ("113.04", r"36\pi = 113.04"), ("2", "120 minutes = 2 hours"),
        ("25", r"0.25 \times 100 = 25\%"), ("10", "20% of 50 = 10"), ("10", "2 + 3 = 5 * 2 = 10"), ("6", "2(3) = 6"),
        ("2", "4(1/2) = 2"), ("2.5", "2 1/2 = 2.5"), ("56", "- 7 * 8 = 56"), ("-2", "(-8)^{1/3} = -2"),
        ("0", "1/3 - 1/3 = 0"), ("x=1, y=2", "x=3-2=1, y=4/2=2"), ("-2", "x = 3 - 5 = -2"), ("8", "2**3 = 8"),
        ("1/2", "2/4 = 1/2"), ("2", "8/2 = 4/2 = 2"),
    ],
)  # fmt: skip
def test_a_chain_may_calculate_round_and_convert_units(passes, expected, chain):
    assert passes(f"<answer>{chain}</answer>", expected)
