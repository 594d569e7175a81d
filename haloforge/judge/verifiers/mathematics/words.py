"""Final answers that are words, or the letter of an option, and the line of a text that holds its result."""

from __future__ import annotations

import re
from collections.abc import Mapping

from haloforge.judge.answers.final_answer import HEDGE_WORDS, remove_markup
from haloforge.judge.tasks.options import find_options

_WORDS = re.compile(r"(?=.*[^\W\d_]{3}|[^\W\d_]{2}$)[^\W\d_]+(?:(?:[ '’-]|\. )[^\W\d_]+)*")
_LETTER = re.compile(r"\(?([A-Ja-j])\)?")
_STYLE = re.compile(
    r"\\(?:text|math)(?:bf|rm|it|sf)?\s*\{([^{}]*)\}|\\[ ,;:!]|\\q?quad|[~$]|\\[()]"
    r"|(?<![\w)])\*\*|\*\*(?![\w(-])"  # bold, but not the power in x**3
)
_CHOICE = re.compile(r"(?:(?i:option|choice|letter) )?(?:[(\[] ?([A-Ja-j]) ?[)\]]|([A-J])(?![\w'’])|([a-j])(?=\)|$))")
_CHOICE_IN_SENTENCE = re.compile(r"(?:\b(?i:option|choice) |\()([A-J])\b|\b(?:is|be):? ([A-J])(?=[.):]|$)")
_OTHER_CHOICE = re.compile(
    rf"(?:(?i:{HEDGE_WORDS})|\band\b|^\W*[,;/&+]|^)\W{{0,3}}(?i:option )?([A-J])(?![\w'’]| [a-z])"
)
_EXPLANATION = re.compile(r"[.!](?= [A-Z])|,? (?:because|since)\b|[,;] (?:as|which|so|it|the)\b| [-–—] | \(")
_SHORT_LABEL = re.compile(r"\A[*_]{0,2}[^\W\d_]{1,12}[*_]{0,2}[:：][*_]{0,2}(?:\s+|(?<=[A-Z]:)(?=[-$\d]))")
_PLEASANTRY = re.compile(
    r"(?:^|(?<=[.!?]) )[^\w\n]{0,9}(?:please )?(?:let me know|(?:I )?hope (?:this|that|it)|feel free|would you like|"
    r"do you want|if you (?:have|need|want|would)|is there anything|(?:I'm |I am )?(?:happy|glad) to|good luck)\b.*",
    re.I | re.M,
)
_EXPLAINED = re.compile(r"(.{1,40})\n\W*(?:Explanation|Reason(?:ing)?)\b")
_ITEM = re.compile(r"\A\s*(?:\d{1,2}[.)]|[-*•]|Step \d+:) (?=[*\[]*[^\W\d_]{2})")
_HAS_MATHEMATICS = re.compile(r"\d|\\[a-z(\[\]]|\$.+\$|\$\$|[=π√]")
_LAST_DISPLAY = re.compile(r"(?:\\\[(?:(?!\\\[).)*\\\]|\$\$(?:(?!\$\$).)*\$\$|\\begin\{.*\\end\{\w+\*?\})\W*\Z", re.S)
_OPTION_LINES = re.compile(r"(?:^(?:[-*•] )?\(?[A-J][.)](?: .*)?(?:\n|\Z)){2,}\Z", re.M)
_BARE_NUMBERS = re.compile(r"(?:^(?:[-*•] )?-?[\d./]+(?:\n|\Z)){2,}\Z", re.M)


def is_in_words(expected: str) -> bool:
    """Whether an expected answer is only words, or a letter. As mathematics "on" would be o times n, and equal "no"."""
    bare = remove_markup(expected)
    return bool(_WORDS.fullmatch(bare) or (_LETTER.fullmatch(bare) and not bare.islower()))


def fold(text: str) -> str:
    """Return `text` without markup, case and surplus white space."""
    return " ".join(remove_markup(remove_styles(text)).strip("()").casefold().split())


def remove_short_label(text: str) -> str:
    """Return `text` without a word and colon in front, as in "A: 56" and "Total: 56"."""
    return remove_markup(_SHORT_LABEL.sub("", text))


def find_last_line(text: str, needs_mathematics: bool) -> str:
    """Return the last line or displayed formula of a text that marks no answer; closing pleasantries are left out."""
    if explained := _EXPLAINED.match(text):
        return remove_markup(explained[1])
    lines = [line.rstrip() for line in _PLEASANTRY.sub("", text).split("\n") if re.search(r"[\w$\]]", line)]
    ends = (at for at in range(len(lines), 0, -1) if _HAS_MATHEMATICS.search(lines[at - 1]))
    text = "\n".join(lines[: next(ends, None)] if needs_mathematics else lines)
    if numbers := _BARE_NUMBERS.search(text):
        return ", ".join(line.split()[-1] for line in numbers[0].splitlines())
    if listed := _OPTION_LINES.search(text):
        return " or ".join(listed[0].splitlines())
    display = _LAST_DISPLAY.search(text)
    if display and "\n" in display[0]:
        return remove_markup(" ".join(display[0].split()))
    return remove_markup(_ITEM.sub("", text.rpartition("\n")[2]))


def says_words(final: str, expected: str) -> bool:
    """Whether `final` is the expected words, alone or with an explanation behind them."""
    text = remove_short_label(remove_styles(final))
    head, *rest = _EXPLANATION.split(text, maxsplit=1)
    is_hedged = rest and re.match(rf"\W*(?:{HEDGE_WORDS})", rest[0], re.I)
    return fold(expected) in (fold(final), fold(text), *(() if is_hedged else (fold(head.rstrip("!")),)))


def list_options(question: str, expected: str) -> dict[str, str]:
    """Return capital letter → text of the options; their letters may be lowercase if the expected one is."""
    return find_options(question) or (find_options(question.upper()) if re.fullmatch("[a-e]", expected) else {})


def read_letter(expected: str, options: Mapping[str, str]) -> str:
    """Return the capital letter of the option that an expected answer names by its letter; else ""."""
    found = _LETTER.fullmatch(remove_markup(expected))
    return found[1].upper() if found and (found[1].isupper() or found[1].upper() in options) else ""


def find_choice(final: str, options: Mapping[str, str]) -> str:
    """Return the letter of the option that `final` chooses by letter, text or both; "" for none or several."""
    text = remove_markup(remove_styles(final))
    text = re.sub(r"\AA: (?=\(?[A-J]\b)", "", text)
    if len(named := _list_named(fold(text), options)) == 1 and not _CHOICE.fullmatch(text):
        return named[0]
    if " or " in text and len(offered := {find_choice(one, options) for one in text.split(" or ")}) == 1:
        return offered.pop()
    if found := _CHOICE.match(text):
        letter = found[found.lastindex or 0].upper()
        rest = text[found.end() :]
        beside = fold(re.sub(r"\A\s*(?:[.:,)]|[-–—] )", "", rest))
        named = _list_named(beside, options)
        if letter in named or not beside:
            return letter
        if not found[1] and re.match(r" [a-z]|\s*[-+*/^=_<>]\S| [+*/=<>]", rest) and not _EXPLANATION.match(rest):
            return ""  # the word "A" or "I", or a variable
        explanation = re.split(r"[.!] (?!Or\b|Maybe|Perhaps)|\b(?:because|since)\b", rest.lstrip(".:) "))[0]
        return "" if named or {*_OTHER_CHOICE.findall(explanation)} - {letter} else letter
    text = re.split(r"(?<=[a-z\d]{2}\.) (?=(?!Or\b|Maybe|Perhaps)[A-Z])|(?<= \d\.) (?=The\b)", text)[-1]
    letters = {one[1] or one[2] for one in _CHOICE_IN_SENTENCE.finditer(text)} | {*_OTHER_CHOICE.findall(text)}
    is_denied = re.search(r"\bnot\b|n't\b|\b(?:incorrect|wrong)\b", text)
    return letters.pop() if len(letters) == 1 and _CHOICE_IN_SENTENCE.search(text) and not is_denied else ""


def _list_named(folded: str, options: Mapping[str, str]) -> list[str]:
    return [letter for letter, text in options.items() if folded and fold(text) == folded]


def remove_styles(text: str) -> str:
    """Return `text` in one line, without LaTeX's fonts, spaces and dollars."""
    return " ".join(_STYLE.sub(lambda found: f" {found[1]} " if found[1] else " " * (found[0] != "**"), text).split())
