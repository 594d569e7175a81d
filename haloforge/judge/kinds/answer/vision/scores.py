"""Scores a short answer by the public benchmarks' metrics: `score_answer("anls", "12/15/89", ["12/15/88"])`.

Each metric follows its official script, quirks included, so that results are comparable with published ones. The
exceptions are where a script rewards an empty answer or extra spaces; the functions document these.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping, Sequence
from decimal import Decimal

PASSING_SCORE = 0.9
"""An answer with at least this score is right. A lower score is partial credit, used only in reports."""
MIN_PEOPLE = 4
"""With fewer human answers than this, no answer can reach a passing `textvqa` score."""

_NUMBER = re.compile(r"[+-]?(?:\d{1,3}(?:,\d{3})+|\d+)(?:\.\d+)?|[+-]?\.\d+", re.A)
# White space that is not between two digits.
_INSIGNIFICANT_SPACE = re.compile(r"(?<!\d)\s+|\s+(?!\d)")

# An option's letter together with its text: "C. 1995", "C (1995)", "1995 (C)".
_OPTION_FORMS = (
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
_PUNCTUATION = ';/[]"{}()=+\\_-><@`,?!'
_CONTRACTED = """
    ain't aren't can't could've couldn't couldn't've didn't doesn't don't hadn't hadn't've hasn't haven't he'd he'd've
    he's how'd how'll how's isn't it'd it'd've it'll ma'am might've mightn't mightn't've must've mustn't needn't not've
    o'clock oughtn't 'ow's'at shan't she'd've should've shouldn't shouldn't've somebody'd somebody'd've somebody'll
    somebody's someone'd someone'd've someone'll someone's something'd something'd've something'll that's there'd
    there'd've there're there's they'd they'd've they'll they're they've 'twas wasn't we'd've we've weren't what'll
    what're what's what've when's where'd where's where've who'd who'd've who'll who's who've why'll why're why's won't
    would've wouldn't wouldn't've y'all y'all'd've y'all'll you'd you'd've you'll you're you've
"""


def _index_contractions() -> dict[str, str]:
    """Map each spelling that lacks one apostrophe to its word, such as "dont" to "don't"."""
    contractions = {}
    for word in _CONTRACTED.split():
        for index, character in enumerate(word):
            if character == "'":
                contractions[word[:index] + word[index + 1 :]] = word
    return contractions


_CONTRACTIONS = _index_contractions()


def score_answer(metric: str, text: str, answers: Sequence[str]) -> float:
    """Return how right `text` is, from 0 to 1; an empty one is never right.

    Args:
        metric: one of records.METRICS.
        answers: the right ones; with `textvqa`, what several people answered.
    """
    return float(_METRICS[metric](text, answers)) if text.strip() else 0.0


def exact(text: str, answers: Sequence[str]) -> float:
    """Return 1 for a right answer. Case, spaces and a final full stop do not matter; numbers compare as numbers.

    For an option such as `C. 1995`, both letter and text must be right. If only a letter is expected, that suffices.
    """
    prediction = _normalise(text)
    accepted = {_normalise(answer) for answer in answers}
    if prediction in accepted:
        return float(prediction != "")

    only_letters = all(_LETTER.fullmatch(str(answer)) for answer in accepted)
    line = " ".join(text.replace("**", "").split())
    for pattern in _OPTION_FORMS:
        option = pattern.fullmatch(line)
        if not option:
            continue
        option_text = option["text"]
        if only_letters:
            text_fits = not _OTHER_LETTER.search(option_text)
        else:
            text_fits = not option_text or _normalise(option_text) in accepted
        if option["letter"].casefold() in accepted and text_fits:
            return 1.0
    return 0.0


def textvqa(text: str, answers: Sequence[str]) -> float:
    """TextVQA's accuracy, as in mmf's m4c_evaluators.py.

    Each of the ten annotators is left out in turn, and the answer earns 1/3 for each other annotator who gave it, up
    to 1. The score is the mean of these.
    """
    prediction = _normalise_as_vqa(text)
    total = len(answers)
    matches = sum(_normalise_as_vqa(answer) == prediction for answer in answers)
    if not matches:
        return 0.0

    # Leaving out an annotator who agrees costs one match; leaving out any other costs none.
    thirds = matches * min(3, matches - 1) + (total - matches) * min(3, matches)
    return thirds / (3 * total)


def anls(text: str, answers: Sequence[str]) -> float:
    """DocVQA's ANLS: 1 − edit distance / length of the longer text, for the nearest answer. Below 0.5 it is 0.

    Lengths are counted after spaces are collapsed. The official script counts them before, so that a long run of spaces
    would give any answer a high score.
    """
    prediction = " ".join(text.lower().split())
    accepted = [" ".join(answer.lower().split()) for answer in answers]
    return max((_compute_similarity(prediction, answer) for answer in accepted), default=0.0)


def relaxed(text: str, answers: Sequence[str]) -> float:
    """ChartQA's relaxed accuracy, as in pix2struct's metrics.py.

    It is 1 for a number within 5 % of an expected one, or for the same text, ignoring case. `2%` is 0.02, and an
    expected 0 must be matched exactly.
    """
    return float(any(_is_relaxed_match(text.strip(), answer.strip()) for answer in answers))


_METRICS: Mapping[str, Callable[[str, Sequence[str]], float]] = {
    "exact": exact, "textvqa": textvqa, "anls": anls, "relaxed": relaxed
}  # fmt: skip


def _normalise(text: str) -> Decimal | str:
    text = text.strip().removesuffix(".").rstrip()
    if _NUMBER.fullmatch(text):
        return Decimal(text.replace(",", ""))
    return _INSIGNIFICANT_SPACE.sub("", " ".join(text.casefold().split()))


def _normalise_as_vqa(text: str) -> str:
    """Normalise as VQA's scripts do.

    If nothing would remain, as of the answer "A", the text is kept. Otherwise all articles and punctuation marks would
    count as the same answer.
    """
    text = text.lower().replace(",", "").replace("?", "").replace("'s", " 's").strip()
    text = text.replace("\n", " ").replace("\t", " ")

    spaced = text
    for mark in _PUNCTUATION:
        beside_space = f"{mark} " in text or f" {mark}" in text
        spaced = spaced.replace(mark, "" if beside_space else " ")
    spaced = re.sub(r"\.(?!\d)", "", spaced)

    words = [_NUMBER_WORDS.get(word, word) for word in spaced.split()]
    words = [_CONTRACTIONS.get(word, word) for word in words if word not in _ARTICLES]
    return " ".join(words) or text


def _compute_similarity(first: str, second: str) -> float:
    longer = max(len(first), len(second))
    min_distance = abs(len(first) - len(second))
    if not first or not second or 2 * min_distance > longer:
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
        for column, other_character in enumerate(second, start=1):
            substitution = previous[column - 1] + (character != other_character)
            current.append(min(substitution, previous[column] + 1, current[-1] + 1))
        previous = current
    return previous[-1]


def _is_relaxed_match(text: str, answer: str) -> bool:
    prediction = _parse_number(text)
    expected = _parse_number(answer)
    if prediction is not None and expected:
        return abs(prediction - expected) / abs(expected) <= _TOLERANCE
    return text.lower() == answer.lower()


def _parse_number(text: str) -> float | None:
    """Parse a number, dividing a percentage by 100. Return None unless it is a finite number."""
    try:
        value = float(text.rstrip("%")) / 100 if text.endswith("%") else float(text)
    except ValueError:
        return None
    return value if math.isfinite(value) else None
