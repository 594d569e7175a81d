"""What an answer claims to see, and whether it is in the image.

Claims are texts in quotation marks, and the numbers that a derivation starts from.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from fractions import Fraction
from itertools import accumulate, takewhile

from haloforge.judge.verifiers.vision.arithmetic import Operand, Step

_QUOTED = re.compile(
    r"\"([^\"\n]{1,200})\"|“([^“”\n]{1,200})”|„([^„“\n]{1,200})“|«([^«»\n]{1,200})»"
    r"|(?<![\w'])'([^'\n]{1,200})'(?!\w)|‘([^‘’\n]{1,200})’(?!\w)"
)
_WORD = re.compile(r"[^\W_]+")
_NUMBER = re.compile(r"(?:\d{1,3}(?:,\d{3})+(?!\d)|\d+)(?:\.\d+)?", re.A)
_ALIKE = str.maketrans("i1|0", "lllo")
"""Characters that OCR confuses."""
_MOST_CLAIMS = 200
_USUAL_FACTORS = (2, 100)


def find_quoted_texts(text: str) -> list[str]:
    """Return the texts in quotation marks, each once."""
    found = ("".join(filter(None, quote.groups())).strip() for quote in _QUOTED.finditer(text))
    return list(dict.fromkeys(claim for claim in found if _WORD.search(claim)))[:_MOST_CLAIMS]


def find_underived_numbers(steps: Iterable[Step]) -> list[str]:
    """Return the numbers that no earlier step has derived, each once.

    A factor or divisor that no image needs to show is none of them: 2, 100, and the 3 in (4+5+9)/3.
    """
    seen: list[Operand] = []
    derived: set[Fraction] = set()
    for step in steps:
        for operand in step.operands:
            counts = operand.scales and operand.value in (*_USUAL_FACTORS, len(seen))
            if operand.value not in derived and not counts:
                seen.append(operand)
        derived |= set(step.results)
    return list(dict.fromkeys(operand.text for operand in seen))[:_MOST_CLAIMS]


class TextIndex:
    """Texts that something can be looked up in."""

    def __init__(self, texts: Sequence[str], *, digits: bool = False) -> None:
        """With `digits`, each digit of a number also counts as a number."""
        self._words = [word for text in texts for word in _words(text)]
        self._known = set(self._words)
        numbers = [number for text in texts for number in _NUMBER.findall(text)]
        self._numbers = {_value(number) for number in numbers}
        if digits:
            self._numbers |= {Fraction(digit) for number in numbers for digit in number if digit.isdigit()}

    def has_number(self, number: str) -> bool:
        return _value(number) in self._numbers

    def has(self, claim: str) -> bool:
        """Whether all words of a claim are there, in any order, or the same letters in a row with other spaces."""
        if _NUMBER.fullmatch(claim) and self.has_number(claim):
            return True
        words = _words(claim)
        return self._known.issuperset(words) or self._has_row("".join(words))

    def _has_row(self, letters: str) -> bool:
        """Whether some words in a row spell these letters."""
        rows = (accumulate(self._words[start:]) for start in range(len(self._words)))
        return any(letters in takewhile(letters.startswith, growing) for growing in rows)


def _words(text: str) -> list[str]:
    return [word.casefold().translate(_ALIKE) for word in _WORD.findall(text)]


def _value(number: str) -> Fraction:
    return Fraction(number[:300].replace(",", ""))
