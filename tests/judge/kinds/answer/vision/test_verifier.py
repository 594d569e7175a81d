"""Answers about pictures: the metrics of the benchmarks, the gate, and what can only take a reward away."""

from __future__ import annotations

import random
import shutil
from importlib.util import find_spec

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import ImageFile, Solution, Task
from haloforge.judge.kinds.answer.vision import reading
from haloforge.judge.kinds.answer.vision.arithmetic import find_steps
from haloforge.judge.kinds.answer.vision.reading import Detector
from haloforge.judge.kinds.answer.vision.scores import score_answer
from haloforge.judge.kinds.answer.vision.verifier import read_answer
from haloforge.judge.verifiers import get_verifier
from tests.support.tiny_models import change_last_weight


def judged(text, *answers, metric="exact", shows=None, asked="What is it?", images=()):
    task = Task("p", asked, images=images, solution=Solution(answers, metric, shows))
    return get_verifier("vision", max_workers=1).verify(text, task)


def stages(result):
    """What output, perception and reasoning said."""
    signs = {"passed": "+", "failed": "-", "not checked": "0"}
    return " ".join(signs[said] for said in result.metadata["stages"].values())


# ---- the scores -------------------------------------------------------------------------------------------


def test_chartqa_and_docvqa_score_as_pix2struct_publishes_it():
    """Predictions, answers and results of pix2struct's own metrics_test.py."""
    said = ["abc", "abc", "Abc", "100%", "100%", "100%", "100%", "Don't"]
    right = ["abc", "Abc", "abc", "96%", "94%", "0.96", "0.94", "Won't"]
    for metric, published in (("relaxed", 62.5), ("anls", 47.5)):
        mean = sum(score_answer(metric, one, [answer]) for one, answer in zip(said, right, strict=True)) / len(said)
        assert 100 * mean == pytest.approx(published, abs=0.05)


@pytest.mark.parametrize(
    ("text", "published"), [("The Coca", 0.0), ("CocaCola", 0.89), ("Coca cola", 1.0), ("Cola", 0.0), ("Cat", 0.0)]
)
def test_docvqa_scores_the_examples_of_its_task_page(text, published):
    assert score_answer("anls", text, ["Coca Cola", "Coca Cola Company"]) == pytest.approx(published, abs=0.005)


def test_docvqa_counts_exactly_a_half_and_spaces_earn_nothing():
    assert score_answer("anls", "ab", ["abcd"]) == 0.5
    assert score_answer("anls", "ab", ["abcde"]) == 0
    assert score_answer("anls", "no" + " " * 500 + "way", ["a stop sign"]) == 0


@pytest.mark.parametrize(("people", "published"), [(0, 0), (1, 0.3), (2, 0.6), (3, 0.9), (4, 1), (10, 1)])
def test_textvqa_leaves_one_person_out_at_a_time(people, published):
    answers = ["stop"] * people + [f"other {number}" for number in range(10 - people)]
    assert score_answer("textvqa", "Stop!", answers) == pytest.approx(published)


@pytest.mark.parametrize(
    ("text", "answer", "same"),
    [
        ("The  Stop sign.", "stop sign", True), ("two", "2", True), ("dont walk", "don't walk", True),
        ("1,000", "1000", True), ("top/bottom", "top bottom", True), ("3.5", "35", False), ("!", "a", False),
        ("thats", "that's", False),
    ],
)  # fmt: skip
def test_textvqa_compares_what_its_script_compares(text, answer, same):
    assert score_answer("textvqa", text, [answer] * 10) == same


@pytest.mark.parametrize(
    ("text", "answer", "right"),
    [
        ("2008", "2010", True),  # a year is a number like any other
        ("2%", "2", False),
        ("95", "100", True), ("100", "95", False),  # the tolerance is that of the right answer
        ("0.01", "0", False), ("0", "0", True),
        ("nan", "5", False), ("inf", "5", False),
        ("The value is 100", "100", False),  # sentences score 0
    ],
)  # fmt: skip
def test_chartqa_has_its_known_traps(text, answer, right):
    assert score_answer("relaxed", text, [answer]) == right


@pytest.mark.parametrize(
    ("text", "answer", "right"),
    [
        ("47.0", "47", True), ("1,000", "1000", True), ("no  parking.", "No Parking", True), ("10 %", "10%", True),
        ("4 7", "47", False), ("47", "74", False), ("4", "47", False),
    ],
)  # fmt: skip
def test_exact_minds_neither_case_nor_spaces_nor_a_full_stop(text, answer, right):
    assert score_answer("exact", text, [answer]) == right


@pytest.mark.parametrize(
    ("text", "answers", "right"),
    [
        ("C. 1995", ["C", "1995"], True), ("(C) 1995", ["C"], True), ("C.", ["C"], True),
        ("C. 1990", ["C", "1995"], False), ("B. 1995", ["C", "1995"], False), ("a: b", ["b"], False),
        ("(C)", ["C", "1995"], True),
    ],
)  # fmt: skip
def test_an_option_may_be_named_by_its_letter_and_its_text(text, answers, right):
    assert score_answer("exact", text, answers) == right


@pytest.mark.parametrize("metric", ["exact", "textvqa", "anls", "relaxed"])
def test_an_empty_answer_is_never_right(metric):
    assert [score_answer(metric, text, [answer] * 10) for text in ("", " \n") for answer in ("", "42")] == [0] * 4
    assert judged("", "", metric=metric).reward == 0


# ---- the final answer -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "final"),
    [
        ("42", "42"),
        ("<think>\nIt may be 41.\n</think>\n42.", "42"),
        ("I read 41. <answer> 42 </answer> Bye.", "42"),
        (r"So it is \boxed{\text{STOP}}.", "STOP"),
        ("Answer: 41?\nNo.\n**Answer:** 42\nThat was hard.", "42"),
        ('The answer is "Stop".', "Stop"),
        ("4+7=11", "11"), (r"\(4 + 7 = 11\)", "11"), ("<answer>4+7=11</answer>", "11"),
        ("e=mc2", "e=mc2"),
        ("First 41, then 42", "First 41, then 42"),
    ],
)  # fmt: skip
def test_one_part_of_a_text_is_its_answer(text, final):
    assert read_answer(text) == final


# ---- sums -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "hold"),
    [
        ("4+7=11", [True]), ("4 + 7 = 12", [False]), ("x = 4×7 = 28", [True]), ("(12+18)/2=15", [True]),
        ("12+18=30/2=15", [False, True]), ("10/3=3.33", [True]), ("7/2=4", [False]), ("12,000 - 500 = 11,500", [True]),
        ("60% - 20% = 40%", [True]), ("1/4 = 25%", [True]), ("7 % 3 = 1", [True]), ("8÷2=4, 4*3=13", [True, False]),
        ("2x+3=7", []), ("x + 7 = 11", []), ("2^3+1=9", []), ("f(2)+1=3", []), ("2(3+4)=14", []), ("1/0=3", []),
        ("a year = 2010", []), ("9" * 400 + "+1=2", []), ("(" * 400 + "1+1=2", [True]),
    ],
)  # fmt: skip
def test_each_sum_is_found_and_calculated(text, hold):
    assert [step.holds for step in find_steps(text)] == hold


def test_sums_are_right_where_python_says_so():
    draw = random.Random(7)
    for _ in range(300):
        sides = [str(draw.randint(1, 99))]
        for _ in range(draw.randint(1, 4)):
            sides += [draw.choice("+-*"), str(draw.randint(1, 99))]
        true = eval("".join(sides))
        told = true + draw.choice((0, 0, 1, -1, 10))
        (step,) = find_steps(f"Thus {draw.choice(('', ' ')).join(sides)} = {told}.")
        assert step.holds == (told == true)


# ---- the verdict ------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("4+7=11", "+ + +"),
        ("11", "+ 0 0"),
        ("5+6=11", "+ - +"),  # the right sum of digits that are not there
        ("4+8=11", "+ - -"),
        ("4+7=12", "- + -"),
        ("First, looking at the image… Therefore, the answer is clear.", "- 0 0"),
        ('It says "47", so 4+7=11', "+ + +"),
        ('It says "56". Answer: 11', "+ - 0"),
        ("<think>5+5=11</think>\n11", "+ 0 0"),
        ("4+7=11, 11+1=12, 12-1=11", "+ - +"),  # 11 and 12 are derived, 1 is not
    ],
)
def test_the_answer_decides_and_the_rest_can_only_take_away(text, said):
    result = judged(text, "11", shows=("47",))
    assert stages(result) == said
    good = "-" not in said
    assert (result.success, result.reward, result.status) == (good, float(good), "passed" if good else "tests_failed")
    assert (result.passed, result.total) == (said.count("+"), 3 - said.count("0"))


def test_a_verdict_names_the_stage_that_failed_and_what_was_claimed():
    assert judged("5+6=11", "11", shows=("47",)).details == (
        "perception: the answer claims to see '5', '6', which the image does not show"
    )
    assert judged("99", "42").details == "output: the answer is '99'; right is '42'"
    assert judged("4+8=11", "11", shows=("48",)).details == "reasoning: 4+8=11 is wrong"


def test_partial_scores_are_only_told():
    result = judged("CocaCola", "Coca Cola", metric="anls")
    assert (result.reward, result.metadata["score"]) == (0, 0.8889)


def test_what_the_question_says_and_what_is_asked_for_need_not_be_in_the_picture():
    assert stages(judged("47+5=52", "52", shows=("47",), asked="What is 5 more?")) == "+ + +"
    assert stages(judged('The answer is "cold".', "cold", shows=("HOT",))) == "+ 0 0"
    assert stages(judged("(12+18)/2=15", "15", shows=("12", "18"))) == "+ + +"


def test_texts_are_found_across_lines_and_spaces_but_not_inside_words():
    for claim, there in (("no parking", True), ("NOPARKING", True), ("8 to 12", True), ("park", False), ("9", False)):
        result = judged(f'It says "{claim}".\nAnswer: x', "x", shows=("No", "Parking", "8 to 12"))
        assert result.success == there, claim


def test_answers_that_differ_only_in_case_and_spaces_are_one():
    codes = {judged(text, "stop").code for text in ("Stop", " stop\n", "STOP")}
    assert len(codes) == 1
    assert judged("Answer: stop", "stop").code not in codes


def test_tasks_that_cannot_be_judged_are_refused(caplog):
    vision = get_verifier("vision")
    with pytest.raises(BadInput, match="prompt 'q': it has no right answer"):
        vision.check([Task("p", "", solution=Solution(("1",), shows=())), Task("q", "")])
    with pytest.raises(BadInput, match="ten people answered, and the row has 1"):
        vision.check([Task("p", "", solution=Solution(("1",), "textvqa"))])
    assert vision.verify("1", Task("q", "")).status == "unknown"
    vision.check([Task("p", "", solution=Solution(tuple("abcdefghij"), "textvqa", ()))])
    assert "not even their own answers are right for prompt 'p'" in caplog.text


@pytest.mark.parametrize("name", ["auto", "gcc", "rust", "execution", "asserts", "powershell"])
def test_verifiers_of_programs_name_the_one_that_compares_answers(name):
    with pytest.raises(BadInput, match="use verifier vision for prompt 'p'"):
        get_verifier(name).check([Task("p", "What number?", solution=Solution(("42",)))])


# ---- reading ----------------------------------------------------------------------------------------------


@pytest.fixture
def picture(tmp_path, home):
    """A picture of the number 47."""
    image = pytest.importorskip("PIL.Image")
    from PIL import ImageDraw, ImageFont

    from haloforge.judge.importers.guesses.images import parse_images

    drawn = image.new("RGB", (64, 64), "white")
    ImageDraw.Draw(drawn).text((16, 16), "47", font=ImageFont.load_default(24), fill="black")
    drawn.save(tmp_path / "47.png")
    reading.read_texts.cache_clear()
    return parse_images({"image": "47.png"}, tmp_path)[0]


def test_a_picture_is_read_once_and_only_for_right_answers(picture, monkeypatch):
    read: list[ImageFile] = []
    monkeypatch.setattr(reading, "find_reader", lambda: {"rapidocr": "0"})
    monkeypatch.setattr(reading, "_read", lambda picture: read.append(picture) or ["47"])
    assert stages(judged("4+7=12", "11", images=(picture,))) == "- 0 -"
    assert not read
    assert stages(judged("4+7=11", "11", images=(picture,))) == "+ + +"
    reading.read_texts.cache_clear()  # as in another process
    assert stages(judged("5+6=11", "11", images=(picture,))) == "+ - +"
    assert read == [picture]


def test_without_a_program_that_reads_perception_is_not_checked(picture, monkeypatch, caplog):
    monkeypatch.setattr(reading, "find_reader", lambda: None)
    assert stages(judged("5+6=11", "11", images=(picture,))) == "+ 0 +"
    get_verifier("vision").check([Task("p", "", images=(picture,), solution=Solution(("11",)))])
    assert "1 of 1 tasks do not say which texts are in their images" in caplog.text


@pytest.fixture(scope="module")
def detector(tmp_path_factory):
    """A tiny YOLOS that sees a dog in every picture, and nothing else."""
    torch = pytest.importorskip("torch")
    from transformers import YolosConfig, YolosForObjectDetection
    from transformers.models.yolos.image_processing_pil_yolos import YolosImageProcessorPil

    folder = tmp_path_factory.mktemp("detector")
    size = {"hidden_size": 32, "num_hidden_layers": 1, "num_attention_heads": 2, "intermediate_size": 32}
    names = {0: "N/A", 1: "dog", 2: "cat", 3: "person"}
    config = YolosConfig(**size, image_size=[64, 64], num_detection_tokens=2, id2label=names)
    model = YolosForObjectDetection(config)
    last = model.class_labels_classifier.layers[-1]
    with torch.no_grad():
        last.weight.zero_()
        last.bias.copy_(torch.tensor([0.0, 9.0, 0.0, 0.0, 0.0]))
    model.save_pretrained(folder)
    YolosImageProcessorPil(size={"height": 64, "width": 64}).save_pretrained(folder)
    return str(folder)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("One dog runs. Answer: 2", "+ + 0"),
        ("Two Dogs and a CAT. Answer: 2", "+ - 0"),
        ("Three people. Answer: 2", "+ - 0"),
        ("Many animals. Answer: 2", "+ 0 0"),
        ("A cat. Answer: 3", "- 0 0"),
    ],
)
def test_objects_that_an_answer_names_must_be_in_the_picture(picture, detector, text, said):
    task = Task("p", "How many legs?", images=(picture,), solution=Solution(("2",)))
    assert stages(get_verifier("vision", max_workers=1, detector=detector).verify(text, task)) == said


def test_objects_that_the_question_names_are_no_claims(picture, detector):
    task = Task("p", "How many legs has the cat?", images=(picture,), solution=Solution(("4",)))
    assert (
        stages(get_verifier("vision", max_workers=1, detector=detector).verify("The cat has 4. Answer: 4", task))
        == "+ 0 0"
    )


def test_what_a_detector_found_is_not_taken_for_one_with_other_weights(detector, tmp_path):
    other = shutil.copytree(detector, tmp_path / "other")
    assert Detector(str(other)).identity == Detector(detector).identity
    change_last_weight(other)
    assert Detector(str(other)).identity != Detector(detector).identity


def test_a_detector_must_be_one(tmp_path):
    (tmp_path / "config.json").write_text('{"architectures": ["LlamaForCausalLM"], "id2label": {"0": "dog"}}')
    with pytest.raises(BadInput, match="is no model for object detection"):
        get_verifier("vision", detector=str(tmp_path))


@pytest.mark.long
@pytest.mark.skipif(not find_spec("rapidocr"), reason="rapidocr is not installed")
def test_rapidocr_reads_a_drawn_number(picture):
    assert reading.read_texts(picture) == ("47",)
    assert stages(judged("4+7=11", "11", images=(picture,))) == "+ + +"
    assert stages(judged("5+6=11", "11", images=(picture,))) == "+ - +"
