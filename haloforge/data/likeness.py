"""Finds near-duplicate texts: problems that recur under another name, or with other numbers.

Texts are compared as sets of word n-grams. MinHash proposes candidate pairs, so the cost is linear in the number of
texts. The Jaccard similarity of each candidate pair is then computed exactly.
"""

from __future__ import annotations

import random
import re
import unicodedata
from array import array
from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence, Set
from functools import cache
from itertools import accumulate
from typing import Any
from zlib import crc32

from haloforge.core.progress import log_progress

NGRAM_WORDS = 4
MIN_SIMILARITY = 0.6
"""The Jaccard similarity from which two texts count as the same problem."""
BANDS = 24
ROWS = 4
"""BANDS bands of ROWS min-hashes find a pair at MIN_SIMILARITY in 97% of cases, and one with 0.8 nearly always."""
SKETCH_ERROR = 0.1
"""Two standard errors of a similarity that is estimated from BANDS × ROWS min-hashes."""
_WORD = re.compile(r"\w+")
_WORD_SIZE = 30
"""The size of one word, in units that make the fractions of a word below whole numbers."""
_UNSPACED = {
    "\u3400-\u9fff\U00020000-\U0003ffff": _WORD_SIZE // 2,  # Chinese characters
    "\u3041-\u30fa\u30fc-\u30ff": _WORD_SIZE // 3,  # kana
    "\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff": _WORD_SIZE // 5,  # Thai, Lao, Burmese, Khmer
}
"""Scripts that are written without spaces, each with the fraction of a word that one character counts as."""
_NO_SPACES = "".join(_UNSPACED)
_VOWEL_SIGNS = "".join(sign for sign in map(chr, range(0x900, 0xE00)) if unicodedata.category(sign)[0] == "M")
"""The vowel signs of Indic scripts, which belong to words although regular expressions do not count them so."""
_IRREGULAR_SCRIPT = re.compile(f"[{_NO_SPACES}{_VOWEL_SIGNS}]")
_PIECE = re.compile("".join(f"([{script}])|" for script in _UNSPACED) + rf"(?:[^\W{_NO_SPACES}]|[{_VOWEL_SIGNS}])+")
"""Matches a word, or one character of an unspaced script. The number of the matching group indexes _PIECE_SIZES."""
_PIECE_SIZES = (_WORD_SIZE, *_UNSPACED.values())
_WORD_OR_SIGN = re.compile(rf"[^\W{_NO_SPACES}]+|\S")
_ACCENTS_AND_INVISIBLES = re.compile("[\u00ad\u0300-\u0337\u064b-\u0652\u200b-\u200f\u2060\ufeff]")
"""Accents and invisible characters."""
_PLAIN_SIGNS = dict(zip("‘’“”„–—−。、", '\'\'"""---.,', strict=True))


def _fold_spelling(text: str) -> str:
    """Normalise case, width and Unicode form, and remove accents."""
    if text.isascii():
        return text.lower()
    bare = _ACCENTS_AND_INVISIBLES.sub("", unicodedata.normalize("NFKD", text).casefold())
    text = unicodedata.normalize("NFC", bare)
    for sign, plain_sign in _PLAIN_SIGNS.items():  # many times as quick as `translate`
        text = text.replace(sign, plain_sign)
    return text


def squeeze_text(text: str) -> str:
    """Return `text` in normalised spelling without any spaces. Texts that `normalise_text` equates are equal here."""
    return "".join(_fold_spelling(text).split())


def normalise_text(text: str) -> str:
    """Return `text` in normalised spelling, with words and punctuation one space apart."""
    return " ".join(_WORD_OR_SIGN.findall(_fold_spelling(text)))


def list_ngrams(text: str, length: int = NGRAM_WORDS) -> frozenset[str]:
    """Return the word n-grams of `text`, ignoring punctuation. A text shorter than `length` gives one."""
    text = _fold_spelling(text)
    if text.isascii() or not _IRREGULAR_SCRIPT.search(text):
        words = _WORD.findall(text)
        runs = zip(*(words[start:] for start in range(length)), strict=False)
        return frozenset(map(" ".join, runs)) or frozenset([" ".join(words)])

    # Characters of unspaced scripts count as fractions of a word, so cut the n-grams by accumulated size.
    pieces = list(_PIECE.finditer(text))
    words = [piece[0] for piece in pieces]
    offsets = [0, *accumulate(_PIECE_SIZES[piece.lastindex or 0] for piece in pieces)]
    ends = (bisect_left(offsets, begin + _WORD_SIZE * length) for begin in offsets[:-1])
    ngrams = frozenset(" ".join(words[start:end]) for start, end in enumerate(ends) if end < len(offsets))
    return ngrams or frozenset([" ".join(words)])


def jaccard_similarity(a: Set[object], b: Set[object]) -> float:
    """Return the Jaccard similarity of two sets."""
    return len(a & b) / len(a | b) if a or b else 1.0


def group_near_duplicates(texts: Sequence[str]) -> list[int]:
    """Return a group number for each text. Texts that are alike, directly or through others, share one."""
    ngram_hashes = [_hash_ngrams(text) for text in log_progress(texts, "hashed", "texts")]

    def are_alike(a: int, b: int) -> bool:
        return jaccard_similarity(set(ngram_hashes[a]), set(ngram_hashes[b])) >= MIN_SIMILARITY

    return join_pairs(len(texts), _find_candidate_pairs(ngram_hashes), only_if=are_alike)


def make_sketch(text: str) -> str:
    """Return one byte of each min-hash, in hex. That is enough to recognise a near-duplicate without the text."""
    return bytes((minimum >> 32) & 0xFF for minimum in _min_hashes(_hash_ngrams(text))).hex()


def list_sketch_bands(sketch: str) -> list[str]:
    """Return a sketch's bands. Near-duplicates nearly always share one."""
    return [f"{start}:{sketch[start : start + 2 * ROWS]}" for start in range(0, len(sketch), 2 * ROWS)]


def are_sketches_alike(a: str, b: str) -> bool:
    """Whether the texts are near-duplicates. The share of equal min-hashes estimates their Jaccard similarity."""
    equal = sum(ours == theirs for ours, theirs in zip(bytes.fromhex(a), bytes.fromhex(b), strict=True))
    return equal / (BANDS * ROWS) >= MIN_SIMILARITY - SKETCH_ERROR


def group_sketches(sketches: Sequence[str]) -> list[int]:
    """Like `group_near_duplicates`, for texts of which only the sketches are known."""

    def find_candidate_pairs() -> Iterable[tuple[int, int]]:
        last_with_band: dict[str, int] = {}
        for index, sketch in enumerate(sketches):
            for band in list_sketch_bands(sketch):
                if band in last_with_band:
                    yield last_with_band[band], index
                last_with_band[band] = index

    def are_alike(a: int, b: int) -> bool:
        return are_sketches_alike(sketches[a], sketches[b])

    return join_pairs(len(sketches), find_candidate_pairs(), only_if=are_alike)


def _hash_ngrams(text: str) -> Sequence[int]:
    return array("I", [crc32(ngram.encode("utf-8", "replace")) for ngram in list_ngrams(text)])


def join_pairs(count: int, pairs: Iterable[tuple[int, int]], only_if: Callable[..., bool] | None = None) -> list[int]:
    """Return, for each of `count` items, the lowest item that `pairs` connect it to (union-find).

    A pair that `only_if` rejects connects nothing.
    """
    parent = list(range(count))

    def root(item: int) -> int:
        while parent[item] != item:
            parent[item] = parent[parent[item]]  # path halving
            item = parent[item]
        return item

    for a, b in pairs:
        low, high = sorted((root(a), root(b)))
        if low != high and (only_if is None or only_if(a, b)):
            parent[high] = low
    return [root(item) for item in range(count)]


def _find_candidate_pairs(ngram_hashes: Sequence[Sequence[int]]) -> Iterable[tuple[int, int]]:
    """Yield pairs with equal min-hashes in a band. Neighbours are enough, because grouping is transitive."""
    keys = array("q")
    for hashes in log_progress(ngram_hashes, "indexed", "texts"):
        minima = tuple(_min_hashes(hashes))
        keys.extend(hash(minima[start : start + ROWS]) for start in range(0, len(minima), ROWS))

    for band in log_progress(range(BANDS), "compared the texts in", "rounds"):
        last_with_key: dict[int, int] = {}
        for index, key in enumerate(keys[band::BANDS]):
            if key in last_with_key:
                yield last_with_key[key], index
            last_with_key[key] = index


_RNG = random.Random(0)
# With smaller factors the product would hardly ever overflow, and every hash function would pick the same n-gram.
_FACTORS = [_RNG.getrandbits(64) | 1 for _ in range(BANDS * ROWS)]
_SHIFTS = [_RNG.getrandbits(64) for _ in range(BANDS * ROWS)]


def _min_hashes(hashes: Sequence[int]) -> list[int]:
    import numpy as np  # here, as most commands that import this module compare no texts

    factors, shifts = _make_columns()
    minima: list[int] = (np.array(hashes, np.uint64) * factors + shifts).min(axis=1).tolist()
    return minima


@cache
def _make_columns() -> list[Any]:
    import numpy as np

    return [np.array(numbers, np.uint64)[:, None] for numbers in (_FACTORS, _SHIFTS)]
