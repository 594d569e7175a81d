"""Finds the final answer in a model's text, without looking at the expected answer.

Words, option letters and answers about images are found here too, so this module does not need math-verify.
kinds/answer/mathematics/inside.py decides which expression in a sentence is meant.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple

from haloforge.judge.answers.lexing import find_closing_bracket
from haloforge.judge.answers.turns import remove_thoughts

HEDGE_WORDS = r"\b(?:or|maybe|perhaps|possibly|alternatively|otherwise|oder|vielleicht|ou|или)\b|或"
"""Words that introduce an alternative answer, as in "3 or maybe 4"."""

_TAG = re.compile(r"<answer>", re.I)
_TAG_END = re.compile(r"</answer>", re.I)
_BOX = re.compile(r"\\(?:boxed|fbox)(?:\s{0,9}\{| (?=[-\d]))")
r"""Matches the start of a box: `\boxed{`, `\fbox{`, or `\boxed ` before a number."""
_ANSWER = r"answer|antwort|réponse(?: finale)?|respuesta(?: final)?|resposta(?: final)?|risposta|ответ"
_LABEL = re.compile(
    rf"(?<![^\W_])(?:{_ANSWER}|(?:correct|right|best) (?:option|choice))[*_\"}}]{{0,3}}"
    r"(?: ?[:：]|(?: to (?:the|this|your) \w{1,20})? (?:is|would be|should be|must be|ist|lautet|est|es)\b:?)"
    r"|(?:答案|答え|정답)[*_]{0,2}(?:[是为は은][:：]?|[:：])"
    r"|^[^\w\n]{0,9}(?:final )?answer[*_ ]{0,4}$"
    r"|(?<![^\s])#### (?=[^\s#]{0,40}\d\S{0,40}[ \t]*$|[^\n]{1,40}\s*\Z)",
    re.I | re.M,
)
"""Matches a label that announces the answer: "Answer:", "the answer is", a heading "Final answer", GSM8K's "#### "."""
_COMMENT = re.compile(
    r"(?:indeed |also |therefore )?(?:correct|right|consistent|reasonable|valid|verified|confirmed|the same|"
    r"not (?:among|listed|one of|in the)|"
    r"(?:given|rounded|expressed|obtained|based|found) \w+)\b(?![^\n]{0,200}(?::|\\\[))",
    re.I,
)
"""Matches what follows "the answer is" in a remark that states no answer, as in "the answer is correct"."""
_HAS_CONTENT = re.compile(r"\w|(?<!\\)[()\[\]{}<>]")
"""Markup alone is no answer, but brackets may be one."""
_OPEN_GROUP = re.compile(r"(?:\\[a-zA-Z]++ ?\{|\{\\[a-zA-Z])(?>(?:[^{}]++|\{[^{}]*+\})*)\Z")
"""A group of LaTeX that is not yet closed at the end of a text."""
_MAX_GROUP_CHARACTERS = 500
_OPTION = re.compile(r"\**\(?[A-J]\)?\**\.?")
_DISPLAY = re.compile(r"\\\[.*?\\\]|\$\$.*?\$\$|\\begin\{(\w+\*?)\}.*?\\end\{\1\}|```\w*\n(?P<fenced>.*?)```", re.S)
"""Matches displayed LaTeX math or a fenced block."""
_BULLETS = re.compile(r"(?:(?:[-*•]|\d[.)]) [^\n]*(?:\n|\Z))+")
_HEDGE = re.compile(rf"{HEDGE_WORDS}|\b(?:(?:could|might|may) (?:also |well )?be|guess|possib\w+|candidate)\b", re.I)
_STARTS_WITH_HEDGE = re.compile(rf"\W{{0,9}}(?:{HEDGE_WORDS})", re.I)
_CORRECTION = re.compile(
    r"\b(?:wait|actually|oops|sorry|apolog\w+|mistaken?|error|wrong|incorrect|correct(?:ion|ed)|instead|scratch that|"
    r"I meant?|not (?:right|correct)|re-?(?:check|calculat|comput|consider)\w*|correct (?:answer|result|value)|"
    r"falsch|fehler|erreur)\b|\bno[,.:!]|不对|错",
    re.I,
)
_CONCLUSION = re.compile(r"\b(?:final|therefore|thus|hence|so)\b|最终|所以|因此", re.I)
_SENTENCE_END = re.compile(r"[.!?](?=\s)|[。\n]")
_NEXT_QUESTION = re.compile(
    r"(?:^[ \t#*]{0,9}(?:\[Question\]|(?:Question|Problem|Exercise|Q|User|Human|问题)(?: ?\d{1,3})?\*{0,2}[:：])"
    r"|(?<=[.$])(?:Question|Problem|Human):)",
    re.M,
)
"""Matches the heading of a new question, such as "Question 2:" or "[Question]"."""
_MARKUP_PAIRS = (
    ("**", "**"), ("__", "__"), ("*", "*"), ("_", "_"), ("`", "`"), ("$$", "$$"), ("$", "$"), ("\\(", "\\)"),
    ("\\[", "\\]"), ("\\text{", "}"), ("\\textbf{", "}"), ("\\mathrm{", "}"), ("\\mathbf{", "}"),
    ('"', '"'), ("“", "”"), ("„", "“"), ("«", "»"), ("'", "'"), ("‘", "’"),
)  # fmt: skip
"""The opening and closing marks of markup and quotations."""
_MAX_MARKUP_LAYERS = 5
_MAX_MARKS = 200
"""Only this many of the last boxes and labels are considered."""
_MAX_LABELLED_CHARACTERS = 2000
_MIN_WORDS_OF_WORK = 4
"""Boxes with fewer words between them count as a list of answers, and not as steps of a derivation."""


@dataclass(frozen=True, slots=True)
class FinalAnswer:
    """The final answer of a text, without the markup around it."""

    text: str
    is_marked: bool = True
    """Whether the answer is in tags, in a box or after a label. Otherwise `text` is the model's whole reply."""
    boxed: str = ""
    """All boxes that the model did not retract, if they say more than `text`: several parts, or an option's value."""


class _Mark(NamedTuple):
    """A box, or a label together with the answer that follows it."""

    start: int
    end: int
    content: str


def find_final_answer(text: str, as_it_stands: bool = False) -> FinalAnswer:
    r"""Return the content of `<answer>…</answer>`, of the last `\boxed{…}`, or after the last label like "Answer:".

    Thoughts, and any next question that the model made up, are ignored. Alternatives such as "3 or 4" are returned
    together as one answer, so a model gains nothing by guessing several times.

    Args:
        as_it_stands: `text` has no thoughts to remove.
    """
    text = text.replace("<|begin_of_box|>", "\\boxed{").replace("<|end_of_box|>", "}")  # these marks end no turn
    reply = _drop_next_question(text if as_it_stands else remove_thoughts(text))
    is_tagged = bool(_TAG.search(reply))
    reply = _unwrap_answer_tags(reply)
    boxes = _find_boxes(reply)[-_MAX_MARKS:]
    labels = _find_labels(reply)

    # An option letter after the last box is the answer, as in "\boxed{12}. Answer: B".
    ends_with_label = boxes and labels and labels[-1].start >= boxes[-1].end
    if ends_with_label and _OPTION.fullmatch(labels[-1].content):
        value = "" if _CORRECTION.search(reply, boxes[-1].end, labels[-1].start) else boxes[-1].content
        if not _OPTION.fullmatch(remove_markup(boxes[-1].content)):  # the box has the value of that option
            return FinalAnswer(remove_markup(labels[-1].content), boxed=value)

    # Otherwise boxes take precedence over labels, and labels over the whole reply.
    if boxes and not (labels and _replaces_box(reply, boxes[-1], labels[-1])):
        last_boxes = _join(_take_last_run(reply, boxes, _separates_boxes), ", ")
        unretracted_boxes = _join(_take_last_run(reply, boxes, _retracts), ", ")
        inner_labels = _find_labels(last_boxes)
        content = inner_labels[-1].content if inner_labels else last_boxes
        boxed = "" if unretracted_boxes == last_boxes else unretracted_boxes
        return FinalAnswer(remove_markup(content), boxed=boxed)
    if labels:
        alternatives = _take_last_run(reply, labels, _separates_labels)
        return FinalAnswer(remove_markup(_join(alternatives, " or ")))
    return FinalAnswer(remove_markup(reply), is_marked=is_tagged)


def read_whole_answer(text: str, as_it_stands: bool = False) -> str:
    """Return the whole content of `<answer>…</answer>`, or else the whole reply without its thoughts."""
    return _unwrap_answer_tags(text if as_it_stands else remove_thoughts(text)).strip()


def find_final_lines(text: str, as_it_stands: bool = False) -> str:
    """Return a final answer that may have several lines, such as a grid.

    The last box wins. Otherwise, after the last label, it is the last code block or else the first paragraph. Without a
    label it is the last code block, else the content of the answer tags, else the last paragraph.
    """
    reply = read_whole_answer(text, as_it_stands)
    if boxes := _find_boxes(reply):
        return boxes[-1].content

    *before, after_label = _LABEL.split(reply)
    blocks = after_label.split("```")[1::2]
    if blocks:
        return blocks[-1].partition("\n")[2]
    if before:
        return re.sub(r"\A[*_]*(?=\s)", "", after_label).strip().partition("\n\n")[0]
    return reply if _TAG.search(text) else re.split(r"\n\n|:\**\n", reply)[-1]


def _unwrap_answer_tags(reply: str) -> str:
    """Return the content of the last `<answer>…</answer>`, or the reply if it has none."""
    *before, last = _TAG.split(reply)
    return _TAG_END.split(last)[0] if before else reply


def list_boxes(text: str) -> list[str]:
    """Return the distinct contents of all `\\boxed{…}`."""
    return _list_distinct(_find_boxes(text))


def remove_markup(text: str) -> str:
    """Return `text` without markup, quotation marks and a final full stop around it."""
    text = text.strip()
    for _ in range(_MAX_MARKUP_LAYERS):
        previous = text
        text = text if text.endswith("\\right.") else text.removesuffix(".").removesuffix("。").rstrip()
        for opening, closing in _MARKUP_PAIRS:
            inside = text[len(opening) : len(text) - len(closing)]
            has_marks = len(text) > len(opening + closing) and text == opening + inside + closing
            if has_marks and _is_enclosed(inside, opening):
                text = inside.strip()
        if text == previous:
            break
    return text


def _is_enclosed(inside: str, opening: str) -> bool:
    """Whether the opening mark before `inside` pairs with the closing mark after it, unlike in `$a$ + $b$`."""
    if opening in ("_", "*") and inside != inside.strip():  # cells of a grid, as in `_ Q _`
        return False
    return _find_closing_brace(inside) == len(inside) if opening.endswith("{") else opening not in inside


def _drop_next_question(text: str) -> str:
    """Cut off a next question that a base model made up.

    A question that precedes any result only repeats the task, and is kept.
    """
    for index, question in enumerate(_NEXT_QUESTION.finditer(text)):
        before = text[: question.start()].rstrip()
        last_line = before.rpartition("\n")[2]
        has_result = re.search(r"\d", last_line) and not re.search(r"^\W*(?:#|step)|[:?*]$", last_line, re.I)
        has_marked_answer = _find_boxes(before) or _find_labels(before)
        if has_marked_answer or (has_result and index == 0):
            return before
        if index > 2:
            break
    return text


def _find_boxes(text: str) -> list[_Mark]:
    """Find all boxed answers. An empty box only repeats the prompt, and is left out."""
    boxes = []
    for match, next_match in pairwise([*_BOX.finditer(text), None]):
        assert match
        piece = text[match.end() : next_match.start() if next_match else None]
        end = _find_closing_brace(piece) if "{" in match[0] else len(re.split(r"[$\n]", piece, maxsplit=1)[0])
        if content := piece[:end].strip():
            boxes.append(_Mark(match.start(), match.end() + end + 1, content))
    return boxes


def _find_closing_brace(text: str) -> int:
    """Return the index of the brace that closes one opened before `text`, or `len(text)` if there is none."""
    mask = "{" + re.sub(r"\\[{}]", "  ", text)
    return find_closing_bracket(mask, 0, len(mask)) - 1


def _find_labels(text: str) -> list[_Mark]:
    labels: list[_Mark] = []
    for match, next_match in pairwise([*_LABEL.finditer(text), None][-_MAX_MARKS:]):
        assert match
        rest = text[match.end() : next_match.start() if next_match else None][:_MAX_LABELLED_CHARACTERS]
        start = _skip_markup(text[max(0, match.end() - _MAX_GROUP_CHARACTERS) : match.end()], rest)
        content, length = _read_label_content(rest[start:])
        if next_match and length == len(rest) - start:  # the next label is on the same line
            content = _SENTENCE_END.split(content)[0]
            length = len(content)

        # Skip remarks such as "the answer is correct" or, after an earlier label, "the answer is an integer".
        is_comment = _COMMENT.match(content) or (labels and content.startswith(("a ", "an ")))
        if _HAS_CONTENT.search(content) and not is_comment:
            labels.append(_Mark(match.start(), match.end() + start + length, _balance_markup(content, match[0])))
    return labels


def _skip_markup(before: str, rest: str) -> int:
    """Return where the answer begins in the text after a label. `before` ends with the label."""
    # A brace ends `\text{The answer is }`. Where nothing has opened it, it is a part of the answer.
    brace = r"|\s*\}" if _OPEN_GROUP.search(before) else ""
    return len(rest) - len(re.sub(rf"\A(?:[*_]{{1,3}}(?=\s)|\*\*{brace})?[\s:]*(?:(?<=\n)> )?", "", rest))


def _read_label_content(text: str) -> tuple[str, int]:
    """Return the formula, list or line with which `text` begins, and how many characters that takes."""
    display = _DISPLAY.match(text)
    if display and "\n" in display[0]:
        return " ".join((display["fenced"] or display[0]).split()), display.end()
    if bullets := _BULLETS.match(text):
        items = [line.partition(" ")[2] for line in bullets[0].splitlines()]
        if len(items) > 1 or text[0] in "*•":
            return ", ".join(items), bullets.end()

    # Take one line. If it only introduces the answer, take the next instead; if the next begins with "or", take both.
    line, _, rest = text.partition("\n")
    following = rest.lstrip()
    display = _DISPLAY.match(following)
    introduces_formula = display and not re.search(r"\d", line)
    is_introduction = line.rstrip("* ").endswith(":") or introduces_formula
    if following and (is_introduction or _STARTS_WITH_HEDGE.match(following)):
        continuation = display[0] if display else following.partition("\n")[0]
        length = len(text) - len(following) + len(continuation)
        content = continuation if is_introduction else f"{line} {continuation}"
        return " ".join(content.split()), length
    return line.strip(), len(line)


def _balance_markup(content: str, label: str) -> str:
    """Return `content` without the closing mark of markup that was opened before it, as in `**Answer: 56**`."""
    if '"' in label:  # the label is a JSON key
        quoted = re.match(r'"((?:\\.|[^"\\])*)"', content)
        return quoted[1].replace("\\\\", "\\") if quoted else content.rstrip(",} ")

    # Remove an unpaired emphasis mark.
    for mark in ("**", "__", "`"):
        pattern = rf"(?<![\w)]){re.escape(mark)}|{re.escape(mark)}(?![\w(-])"  # the stars of 2**10 are not markup
        marks = list(re.finditer(pattern, content))
        if len(marks) % 2:
            content = content[: marks[0].start()] + content[marks[0].end() :]
    if not content.startswith(("*", "_")):
        content = re.sub(r"(?<=[\w.)])[*_](?=\.?$)", "", content)

    # Remove an unpaired closing delimiter of LaTeX math.
    for opening, closing in (("\\(", "\\)"), ("\\[", "\\]"), ("$", "$")):
        bare = content.rstrip(". ")
        if bare.endswith(closing) and opening not in bare.removesuffix(closing):
            content = bare.removesuffix(closing).rstrip("$")
    return content.strip("✅✔️➡👉🎉 ")


def _replaces_box(text: str, box: _Mark, label: _Mark) -> bool:
    """Whether a label after the last box overrides it, by naming a value after a correction or as the final one."""
    is_value = re.match(r"[*$\\( ]*(?:-?\d|\\[a-z]|[A-J]\b(?! [a-z]))", label.content)
    if label.start < box.end or not is_value:
        return False

    gap = text[box.end : label.start]
    is_final = text.startswith("####", label.start) or re.search(r"(?i)final\W*$", gap[-20:])
    return bool(is_final or _CORRECTION.search(gap))


def _take_last_run(text: str, marks: Sequence[_Mark], separates: Callable[[str], object]) -> Sequence[_Mark]:
    """Return the last run of marks, which extends backwards until the text between two marks `separates` them."""
    first = len(marks) - 1
    while first and not separates(text[marks[first - 1].end : marks[first].start]):
        first -= 1
    return marks[first:]


def _separates_boxes(gap: str) -> bool:
    """Whether the text between two boxes retracts the first one, or reasons on from it."""
    if _offers_another(gap):
        return False
    if _CORRECTION.search(gap) or _CONCLUSION.search(gap) or _LABEL.search(gap):
        return True
    is_work = "=" in gap.rstrip("= $") or len(re.findall(r"(?<!\\)\b[^\W\d_]{2,}", gap)) >= _MIN_WORDS_OF_WORK
    return is_work and bool(_SENTENCE_END.search(gap))


def _retracts(gap: str) -> bool:
    return bool(_CORRECTION.search(gap)) and not _offers_another(gap)


def _separates_labels(gap: str) -> bool:
    return not _offers_another(gap) and not re.fullmatch(r"(?i)\W*(?:the )?", gap)


def _offers_another(gap: str) -> bool:
    """Whether the sentence before an answer presents it as an alternative, as in "or it could be"."""
    sentences = [sentence for sentence in _SENTENCE_END.split(gap[-500:]) if re.search(r"[^\W\d_]", sentence)]
    is_new_sentence = re.search(r"[.!?。][\s$\\\[(*]*\Z", gap[-50:]) and not _STARTS_WITH_HEDGE.match(gap)
    return bool(sentences and not is_new_sentence and _HEDGE.search(sentences[-1]))


def _list_distinct(marks: Sequence[_Mark]) -> list[str]:
    return list({"".join(remove_markup(mark.content).split()): mark.content for mark in marks}.values())


def _join(marks: Sequence[_Mark], separator: str) -> str:
    return separator.join(_list_distinct(marks))
