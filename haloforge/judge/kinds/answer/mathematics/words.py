"""Compares final answers that are words or option letters, and finds the line of a reply that holds its result."""

from __future__ import annotations

import re
from collections.abc import Mapping

from haloforge.judge.answers.final_answer import HEDGE_WORDS, remove_markup
from haloforge.judge.answers.options import find_options

# Only words, with at least one of three letters, or a single word of two: "New York", "no".
_WORDS = re.compile(r"(?=.*[^\W\d_]{3}|[^\W\d_]{2}$)[^\W\d_]+(?:(?:[ '’-]|\. )[^\W\d_]+)*")
_LETTER = re.compile(r"\(?([A-Ja-j])\)?")
# LaTeX fonts (group 1 is their content), spacing and math delimiters, and Markdown's bold marks.
_STYLE = re.compile(
    r"\\(?:text|math)(?:bf|rm|it|sf)?\s*\{([^{}]*)\}|\\[ ,;:!]|\\q?quad|[~$]|\\[()]"
    r"|(?<![\w)])\*\*|\*\*(?![\w(-])"  # bold, but not the power in x**3
)
# An option letter at the start of an answer: "(b)", "B", "b)", "Option B".
_CHOICE = re.compile(r"(?:(?i:option|choice|letter) )?(?:[(\[] ?([A-Ja-j]) ?[)\]]|([A-J])(?![\w'’])|([a-j])(?=\)|$))")
# An option letter within a sentence: "option B", "(B)", "it is B."
_CHOICE_IN_SENTENCE = re.compile(r"(?:\b(?i:option|choice) |\()([A-J])\b|\b(?:is|be):? ([A-J])(?=[.):]|$)")
# A further letter that is offered beside the chosen one: "or C", "and C", ", C".
_OTHER_CHOICE = re.compile(
    rf"(?:(?i:{HEDGE_WORDS})|\band\b|^\W*[,;/&+]|^)\W{{0,3}}(?i:option )?([A-J])(?![\w'’]| [a-z])"
)
_FORMULA_OR_WORD_FOLLOWS = re.compile(r" [a-z]|\s*[-+*/^=_<>]\S| [+*/=<>]")
_END_OF_CLAIM = re.compile(r"[.!] (?!Or\b|Maybe|Perhaps)|\b(?:because|since)\b")
_SENTENCE_BREAK = re.compile(r"(?<=[a-z\d]{2}\.) (?=(?!Or\b|Maybe|Perhaps)[A-Z])|(?<= \d\.) (?=The\b)")
_DENIAL = re.compile(r"\bnot\b|n't\b|\b(?:incorrect|wrong)\b")
# Where an explanation starts after a short answer: "Yes, because …", "Yes. The …", "Yes (…)".
_EXPLANATION = re.compile(r"[.!](?= [A-Z])|,? (?:because|since)\b|[,;] (?:as|which|so|it|the)\b| [-–—] | \(")
# One word and a colon at the start: "Total: ", "**A:** ".
_SHORT_LABEL = re.compile(r"\A[*_]{0,2}[^\W\d_]{1,12}[*_]{0,2}[:：][*_]{0,2}(?:\s+|(?<=[A-Z]:)(?=[-$\d]))")
_PLEASANTRY = re.compile(
    r"(?:^|(?<=[.!?]) )[^\w\n]{0,9}(?:please )?(?:let me know|(?:I )?hope (?:this|that|it)|feel free|would you like|"
    r"do you want|if you (?:have|need|want|would)|is there anything|(?:I'm |I am )?(?:happy|glad) to|good luck)\b.*",
    re.I | re.M,
)
# A short first line, followed by "Explanation" or "Reasoning".
_EXPLAINED = re.compile(r"(.{1,40})\n\W*(?:Explanation|Reason(?:ing)?)\b")
# The marker of a list item that continues with a word: "1. ", "- ", "Step 2: ".
_ITEM = re.compile(r"\A\s*(?:\d{1,2}[.)]|[-*•]|Step \d+:) (?=[*\[]*[^\W\d_]{2})")
_HAS_MATHEMATICS = re.compile(r"\d|\\[a-z(\[\]]|\$.+\$|\$\$|[=π√]")
# A displayed formula at the end of the text: \[…\], $$…$$ or \begin…\end.
_LAST_DISPLAY = re.compile(r"(?:\\\[(?:(?!\\\[).)*\\\]|\$\$(?:(?!\$\$).)*\$\$|\\begin\{.*\\end\{\w+\*?\})\W*\Z", re.S)
# Two or more closing lines that are each an option ("A. …"), or each a number.
_OPTION_LINES = re.compile(r"(?:^(?:[-*•] )?\(?[A-J][.)](?: .*)?(?:\n|\Z)){2,}\Z", re.M)
_BARE_NUMBERS = re.compile(r"(?:^(?:[-*•] )?-?[\d./]+(?:\n|\Z)){2,}\Z", re.M)


def is_in_words(expected: str) -> bool:
    """Whether an expected answer is only words, or a capital letter. As a formula, "on" would be o·n and equal "no"."""
    bare = remove_markup(expected)
    is_capital_letter = _LETTER.fullmatch(bare) and not bare.islower()
    return bool(_WORDS.fullmatch(bare) or is_capital_letter)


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

    text = _PLEASANTRY.sub("", text)
    lines = [line.rstrip() for line in text.split("\n") if re.search(r"[\w$\]]", line)]
    if needs_mathematics:
        lines = _cut_after_mathematics(lines)
    text = "\n".join(lines)

    # A closing list is one answer with several parts, so that its last entry cannot pass alone.
    if numbers := _BARE_NUMBERS.search(text):
        return ", ".join(line.split()[-1] for line in numbers[0].splitlines())
    if options := _OPTION_LINES.search(text):
        return " or ".join(options[0].splitlines())

    display = _LAST_DISPLAY.search(text)
    if display and "\n" in display[0]:
        return remove_markup(" ".join(display[0].split()))

    last_line = text.rpartition("\n")[2]
    return remove_markup(_ITEM.sub("", last_line))


def _cut_after_mathematics(lines: list[str]) -> list[str]:
    """Return the lines up to the last one with mathematics; all of them if none has any."""
    for index in reversed(range(len(lines))):
        if _HAS_MATHEMATICS.search(lines[index]):
            return lines[: index + 1]
    return lines


def says_words(final: str, expected: str) -> bool:
    """Whether `final` is the expected words, alone or followed by an explanation."""
    text = remove_short_label(remove_styles(final))
    readings = [final, text]

    claim, *explanation = _EXPLANATION.split(text, maxsplit=1)
    is_hedged = explanation and re.match(rf"\W*(?:{HEDGE_WORDS})", explanation[0], re.I)
    if not is_hedged:
        readings.append(claim.rstrip("!"))
    return fold(expected) in map(fold, readings)


def list_options(question: str, expected: str) -> dict[str, str]:
    """Return capital letter → text of the options; their letters may be lowercase if the expected one is."""
    options = find_options(question)
    if not options and re.fullmatch("[a-e]", expected):
        return find_options(question.upper())
    return options


def read_letter(expected: str, options: Mapping[str, str]) -> str:
    """Return the capital letter of the option that an expected answer names by its letter; else ""."""
    match = _LETTER.fullmatch(remove_markup(expected))
    if match is None:
        return ""
    letter = match[1]
    # A lowercase letter may as well be a variable.
    return letter.upper() if letter.isupper() or letter.upper() in options else ""


def find_choice(final: str, options: Mapping[str, str]) -> str:
    """Return the letter of the option that `final` chooses by letter, text or both; "" for none or several."""
    text = remove_markup(remove_styles(final))
    text = re.sub(r"\AA: (?=\(?[A-J]\b)", "", text)

    matching_letters = _list_named(fold(text), options)
    if len(matching_letters) == 1 and not _CHOICE.fullmatch(text):
        return matching_letters[0]

    if " or " in text:
        choices = {find_choice(alternative, options) for alternative in text.split(" or ")}
        if len(choices) == 1:
            return choices.pop()

    if leading := _CHOICE.match(text):
        return _read_leading_choice(leading, text[leading.end() :], options)
    return _find_choice_in_sentence(_SENTENCE_BREAK.split(text)[-1])


def _read_leading_choice(leading: re.Match[str], rest: str, options: Mapping[str, str]) -> str:
    """Return the letter that an answer begins with, or "" if the rest of the answer puts it in doubt."""
    letter = leading[leading.lastindex or 0].upper()
    following_text = fold(re.sub(r"\A\s*(?:[.:,)]|[-–—] )", "", rest))
    matching_letters = _list_named(following_text, options)
    if letter in matching_letters or not following_text:
        return letter
    if matching_letters:
        return ""  # the text of another option

    is_bracketed = bool(leading[1])
    if not is_bracketed and _FORMULA_OR_WORD_FOLLOWS.match(rest) and not _EXPLANATION.match(rest):
        return ""  # the word "A" or "I", or a variable

    claim = _END_OF_CLAIM.split(rest.lstrip(".:) "))[0]
    other_letters = set(_OTHER_CHOICE.findall(claim)) - {letter}
    return "" if other_letters else letter


def _find_choice_in_sentence(sentence: str) -> str:
    """Return the letter of a sentence such as "It must be B.", if it names no other and denies nothing."""
    chosen = {match[1] or match[2] for match in _CHOICE_IN_SENTENCE.finditer(sentence)}
    mentioned = chosen | set(_OTHER_CHOICE.findall(sentence))
    if not chosen or len(mentioned) > 1 or _DENIAL.search(sentence):
        return ""
    return chosen.pop()


def _list_named(folded: str, options: Mapping[str, str]) -> list[str]:
    """List the letters of the options whose text, after `fold`, equals `folded`."""
    if not folded:
        return []
    return [letter for letter, text in options.items() if fold(text) == folded]


def remove_styles(text: str) -> str:
    """Return `text` in one line, without LaTeX's fonts, spaces and dollars."""

    def unstyle(style: re.Match[str]) -> str:
        styled_text = style[1]
        if styled_text:
            return f" {styled_text} "
        return "" if style[0] == "**" else " "

    return " ".join(_STYLE.sub(unstyle, text).split())
