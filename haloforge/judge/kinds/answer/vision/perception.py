"""Extracts what an answer claims to see, and checks it against the text in the image.

Claims are texts in quotation marks, and the numbers that a derivation starts from.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from fractions import Fraction
from itertools import accumulate

from haloforge.judge.kinds.answer.vision.arithmetic import Operand, Step

# A text in straight, curly, German or French quotation marks. Apostrophes within words do not count.
_QUOTED = re.compile(
    r"\"([^\"\n]{1,200})\"|“([^“”\n]{1,200})”|„([^„“\n]{1,200})“|«([^«»\n]{1,200})»"
    r"|(?<![\w'])'([^'\n]{1,200})'(?!\w)|‘([^‘’\n]{1,200})’(?!\w)"
)
_WORD = re.compile(r"[^\W_]+")
_NUMBER = re.compile(r"(?:\d{1,3}(?:,\d{3})+(?!\d)|\d+)(?:\.\d+)?", re.A)
_OCR_LOOKALIKES = str.maketrans("i1|0", "lllo")
"""Maps characters that OCR confuses to one representative."""
_MAX_CLAIMS = 200
_USUAL_FACTORS = (2, 100)


def find_quoted_texts(text: str) -> list[str]:
    """Return the texts in quotation marks, each once."""
    claims = []
    for groups in _QUOTED.findall(text):
        quote = "".join(groups).strip()  # only the group of one kind of quotation marks is filled
        if _WORD.search(quote):
            claims.append(quote)
    return list(dict.fromkeys(claims))[:_MAX_CLAIMS]


def find_underived_numbers(steps: Iterable[Step]) -> list[str]:
    """Return the numbers that the answer must have read from the image, because no earlier step derived them.

    Constant factors and divisors are skipped: 2, 100, and the count in a mean, such as the 3 in (4+5+9)/3.
    """
    underived: list[Operand] = []
    derived: set[Fraction] = set()
    for step in steps:
        for operand in step.operands:
            # A divisor that equals the number of operands so far is taken for the count in a mean.
            is_constant = operand.scales and operand.value in (*_USUAL_FACTORS, len(underived))
            if operand.value not in derived and not is_constant:
                underived.append(operand)
        derived |= set(step.results)
    return list(dict.fromkeys(operand.text for operand in underived))[:_MAX_CLAIMS]


class TextIndex:
    """An index of the words and numbers in some texts, tolerant of OCR errors."""

    def __init__(self, texts: Sequence[str], *, digits: bool = False) -> None:
        """With `digits`, each digit of a number also counts as a number."""
        self._words = [word for text in texts for word in _split_words(text)]
        self._known = set(self._words)

        numbers = [number for text in texts for number in _NUMBER.findall(text)]
        self._numbers = {_parse_number(number) for number in numbers}
        if digits:
            self._numbers |= {Fraction(digit) for digit in "".join(numbers) if digit.isdigit()}

    def has_number(self, number: str) -> bool:
        return _parse_number(number) in self._numbers

    def has(self, claim: str) -> bool:
        """Whether the index has all words of a claim in any order, or consecutive words that match without spaces."""
        if _NUMBER.fullmatch(claim) and self.has_number(claim):
            return True
        words = _split_words(claim)
        return self._known.issuperset(words) or self._has_consecutive_words("".join(words))

    def _has_consecutive_words(self, letters: str) -> bool:
        """Whether some consecutive words, joined without spaces, spell these letters."""
        for start in range(len(self._words)):
            for joined in accumulate(self._words[start:]):
                if joined == letters:
                    return True
                if not letters.startswith(joined):
                    break
        return False


def _split_words(text: str) -> list[str]:
    return [word.casefold().translate(_OCR_LOOKALIKES) for word in _WORD.findall(text)]


def _parse_number(number: str) -> Fraction:
    return Fraction(number[:300].replace(",", ""))
