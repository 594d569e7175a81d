"""How right a short answer is, by the metrics of the public benchmarks: `score("anls", "12/15/89", ["12/15/88"])`.

Each does what its official script does, quirks included, so that figures can be compared with published ones. Where a
script would pay for an answer that says nothing, or for spaces, ours does not; the functions say so.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping, Sequence
from decimal import Decimal

PASSING_SCORE = 0.9
"""A score from here on is a right answer. Less is partial credit, which is for reports."""
MIN_PEOPLE = 4
"""With fewer answers of people, `textvqa` gives no answer a score that passes."""

_NUMBER = re.compile(r"[+-]?(?:\d{1,3}(?:,\d{3})+|\d+)(?:\.\d+)?|[+-]?\.\d+", re.A)
_IDLE_SPACE = re.compile(r"(?<!\d)\s+|\s+(?!\d)")

_OPTIONS = (
    re.compile(r"(?:option |choice )?[(\[]?(?P<letter>[a-z])(?:[.):\]]+| [-–—]|$) ?(?P<text>.*)", re.I),
    re.compile(r"(?:option |choice )?(?P<letter>[a-z]) \((?P<text>.*)\)", re.I),
    re.compile(r"(?P<text>.*) \((?:option |choice )?(?P<letter>[a-z])\)", re.I),
)
_OTHER_LETTER = re.compile(r"\b[B-H]\b|\bA\b(?! [a-z])|\b[a-h](?:[.):]|$)")
_LETTER = re.compile(r"[a-z]")

_TOLERANCE = 0.05
"""The relative tolerance of `relaxed`."""

_NUMBER_WORDS = {
    "none": "0", "zero": "0", "one": "1", "two": "2", "three": "3", "four": "4", "five": "5", "six": "6", "seven": "7",
    "eight": "8", "nine": "9", "ten": "10",
}  # fmt: skip
_ARTICLES = ("a", "an", "the")
_MARKS = ';/[]"{}()=+\\_-><@`,?!'
_CONTRACTED = """
    ain't aren't can't could've couldn't couldn't've didn't doesn't don't hadn't hadn't've hasn't haven't he'd he'd've
    he's how'd how'll how's isn't it'd it'd've it'll ma'am might've mightn't mightn't've must've mustn't needn't not've
    o'clock oughtn't 'ow's'at shan't she'd've should've shouldn't shouldn't've somebody'd somebody'd've somebody'll
    somebody's someone'd someone'd've someone'll someone's something'd something'd've something'll that's there'd
    there'd've there're there's they'd they'd've they'll they're they've 'twas wasn't we'd've we've weren't what'll
    what're what's what've when's where'd where's where've who'd who'd've who'll who's who've why'll why're why's won't
    would've wouldn't wouldn't've y'all y'all'd've y'all'll you'd you'd've you'll you're you've
"""
_CONTRACTIONS = {
    word[:place] + word[place + 1 :]: word
    for word in _CONTRACTED.split()
    for place, character in enumerate(word)
    if character == "'"
}
"""A word that lacks one of its apostrophes → the word."""


def score_answer(metric: str, text: str, answers: Sequence[str]) -> float:
    """Return how right `text` is, from 0 to 1; an empty one is never right.

    Args:
        metric: one of records.METRICS.
        answers: the right ones; with `textvqa`, what several people answered.
    """
    return float(_METRICS[metric](text, answers)) if text.strip() else 0.0


def exact(text: str, answers: Sequence[str]) -> float:
    """Return 1 for a right answer. Case, spaces and a final full stop do not matter; numbers compare as numbers.

    Of an option with its letter, such as `C. 1995`, both must be right; or the letter, where that is the right answer.
    """
    prediction = _plain(text)
    right = {_plain(answer) for answer in answers}
    if prediction in right:
        return float(prediction != "")
    only_letters = all(_LETTER.fullmatch(str(answer)) for answer in right)
    line = " ".join(text.replace("**", "").split())
    for option in filter(None, (form.fullmatch(line) for form in _OPTIONS)):
        rest = option["text"]
        fits = not _OTHER_LETTER.search(rest) if only_letters else not rest or _plain(rest) in right
        if option["letter"].casefold() in right and fits:
            return 1.0
    return 0.0


def textvqa(text: str, answers: Sequence[str]) -> float:
    """TextVQA's accuracy, as in mmf's m4c_evaluators.py: each person in turn is left out, and the answer earns a third
    for each of the others who gave it, 1 at the most; the score is the mean. There are ten people."""
    prediction = _as_vqa(text)
    total = len(answers)
    same = sum(_as_vqa(answer) == prediction for answer in answers)
    return (same * min(3, same - 1) + (total - same) * min(3, same)) / (3 * total) if same else 0.0


def anls(text: str, answers: Sequence[str]) -> float:
    """DocVQA's similarity: 1 − edit distance / length of the longer text, of the nearest answer; below a half it is 0.

    Lengths are counted after spaces are collapsed. The official script counts them before, so that a long row of spaces
    would make any answer a good one.
    """
    prediction = " ".join(text.lower().split())
    return max((_compute_similarity(prediction, " ".join(answer.lower().split())) for answer in answers), default=0.0)


def relaxed(text: str, answers: Sequence[str]) -> float:
    """ChartQA's relaxed accuracy, as in pix2struct's metrics.py: 1 for a number within 5 % of a right one, or a text
    that is equal but for case. `2%` is 0.02, and a right answer of 0 allows no other number."""
    return float(any(_is_nearly(text.strip(), answer.strip()) for answer in answers))


_METRICS: Mapping[str, Callable[[str, Sequence[str]], float]] = {
    "exact": exact, "textvqa": textvqa, "anls": anls, "relaxed": relaxed
}  # fmt: skip


def _plain(text: str) -> Decimal | str:
    text = text.strip().removesuffix(".").rstrip()
    if _NUMBER.fullmatch(text):
        return Decimal(text.replace(",", ""))
    return _IDLE_SPACE.sub("", " ".join(text.casefold().split()))


def _as_vqa(text: str) -> str:
    """Normalise as VQA's scripts do. If nothing is left of a text, as of the answer "A", it is the text itself: else
    every article and every mark would be the same answer."""
    text = text.lower().replace(",", "").replace("?", "").replace("'s", " 's").strip()
    text = spaced = text.replace("\n", " ").replace("\t", " ")
    for mark in _MARKS:
        beside_space = f"{mark} " in text or f" {mark}" in text
        spaced = spaced.replace(mark, "" if beside_space else " ")
    words = [_NUMBER_WORDS.get(word, word) for word in re.sub(r"\.(?!\d)", "", spaced).split()]
    return " ".join(_CONTRACTIONS.get(word, word) for word in words if word not in _ARTICLES) or text


def _compute_similarity(first: str, second: str) -> float:
    longer = max(len(first), len(second))
    if not first or not second or 2 * abs(len(first) - len(second)) > longer:
        return 0.0
    similarity = 1 - _compute_edit_distance(first, second) / longer
    return similarity if similarity >= 0.5 else 0.0


def _compute_edit_distance(first: str, second: str) -> int:
    """Return the Levenshtein distance."""
    if first == second:
        return 0

    previous = list(range(len(second) + 1))
    for row, character in enumerate(first, start=1):
        current = [row]
        for column, against in enumerate(second, start=1):
            substitution = previous[column - 1] + (character != against)
            current.append(min(substitution, previous[column] + 1, current[-1] + 1))
        previous = current
    return previous[-1]


def _is_nearly(text: str, answer: str) -> bool:
    prediction = _value(text)
    right = _value(answer)
    if prediction is not None and right:
        return abs(prediction - right) / abs(right) <= _TOLERANCE
    return text.lower() == answer.lower()


def _value(text: str) -> float | None:
    """Parse a number, dividing a percentage by 100. Return None unless it is a finite number."""
    try:
        value = float(text.rstrip("%")) / 100 if text.endswith("%") else float(text)
    except ValueError:
        return None
    return value if math.isfinite(value) else None
