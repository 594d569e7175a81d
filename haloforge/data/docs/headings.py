"""Splits Markdown, reStructuredText and plain text at their headings. Code and examples stay as they are written."""

from __future__ import annotations

import html
import re
from collections import Counter
from typing import NamedTuple

from markdown_it import MarkdownIt
from markdown_it.token import Token

_FRONT_MATTER = re.compile(r"\A---\n.*?\n---\n", re.S)
_HTML_MARKUP = re.compile(r"<!--.*?(?:-->|\Z)|<[^<>]*>", re.S)
_ADORNMENT = re.compile(r"""([=\-~^"'*+#_])\1{2,}\s*""")
"""Matches the line under a heading of reStructuredText, which plain text uses too."""
_RST_IMAGE = re.compile(r"^\.\. (?:\|[^|\n]+\| )?image::.*\n(?:[ \t]+:.*\n)*", re.M)
_OVERSTRIKE = re.compile(".\b")
"""Matches how `man` prints bold and underlined letters."""
_HYPHENATION = re.compile("\u2010\n *")
_MAN_INDENT = 4
"""A man page indents its text by at least this much, and its headings by less."""


class _Heading(NamedTuple):
    start: int
    end: int
    """It takes the lines from `start` up to `end`."""
    level: int
    title: str


def split_markdown(text: str) -> list[tuple[str, str]]:
    """Return each title and its text, without badges, tables of contents and HTML tags."""
    text = _FRONT_MATTER.sub("", text)
    lines = text.split("\n")
    tokens = MarkdownIt().parse(text)
    headings = []
    for index, token in enumerate(tokens):
        if token.map is None:
            continue

        start, end = token.map
        if token.type == "heading_open" and token.level == 0:
            headings.append(_Heading(start, end, int(token.tag[1]), _read_words(tokens[index + 1])))
        elif token.type == "html_block":
            words = html.unescape(_HTML_MARKUP.sub("", token.content)).strip()
            lines[start:end] = [words] + [""] * (end - start - 1)
        elif token.type == "paragraph_open" and _has_only_links(tokens[index + 1]):
            lines[start:end] = [""] * (end - start)
    return _split_at(lines, headings)


def _read_words(inline: Token) -> str:
    pieces = [child.content if child.type in ("text", "code_inline") else " " for child in inline.children or ()]
    return " ".join("".join(pieces).split())


def _has_only_links(inline: Token) -> bool:
    depth = 0
    has_link = False
    for child in inline.children or ():
        has_link |= child.type in ("link_open", "image")
        depth += {"link_open": 1, "link_close": -1}.get(child.type, 0)
        if depth == 0 and child.type in ("text", "code_inline") and re.search(r"[^\W\d]", child.content):
            return False
    return has_link


def split_plain_text(text: str) -> list[tuple[str, str]]:
    """Return each title and its text. Headings are underlined, or stand out to the left as in a man page."""
    text = _HYPHENATION.sub("", _OVERSTRIKE.sub("", _RST_IMAGE.sub("", text)))
    lines = text.split("\n")
    if headings := _find_underlined_headings(lines):
        return _split_at(lines, headings)

    indents = Counter(_measure_indent(line) for line in lines if line.strip())
    margins = [indent for indent in indents.elements() if indent >= _MAN_INDENT]
    if not margins or len(margins) < 0.7 * indents.total():
        return split_markdown(text) if re.search(r"^#{1,3} \w.*\n\n", text, re.M) else [("", text)]

    margin = min(margins)
    for number, line in enumerate(lines):
        indent = _measure_indent(line)
        if line.strip() and indent < margin:
            headings.append(_Heading(number, number + 1, indent, " ".join(line.split())))
        elif indent == margin:  # justified text has extra spaces
            lines[number] = " ".join(line.split())
        else:
            lines[number] = line.expandtabs()[margin:]
    return _split_at(lines, headings)


def _measure_indent(line: str) -> int:
    line = line.expandtabs()
    return len(line) - len(line.lstrip())


def _find_underlined_headings(lines: list[str]) -> list[_Heading]:
    headings = []
    styles: list[tuple[str, bool]] = []  # a style's level is given by the order of first use
    is_fenced = False
    for number, line in enumerate(lines[:-1]):
        is_fenced ^= line.startswith("```")
        title = line.strip()
        underline = lines[number + 1].rstrip()
        if is_fenced or not title or _ADORNMENT.fullmatch(title) or not _ADORNMENT.fullmatch(underline):
            continue

        above = lines[number - 1].rstrip() if number else ""
        has_overline = above == underline
        if len(underline) < len(title) or not (has_overline or (not above and line.startswith(title))):
            continue

        style = (underline[0], has_overline)
        if style not in styles:
            styles.append(style)
        headings.append(_Heading(number - has_overline, number + 2, styles.index(style), title))
    return headings


def _split_at(lines: list[str], headings: list[_Heading]) -> list[tuple[str, str]]:
    """Return the text before the first heading, and under each. A title includes that of the parent."""
    starts = [*(heading.start for heading in headings), len(lines)]
    chapters = [("", lines[: starts[0]])]
    parents: list[_Heading] = []
    for heading, end in zip(headings, starts[1:], strict=True):
        parents = [*(parent for parent in parents if parent.level < heading.level), heading]
        chapters.append((" > ".join(parent.title for parent in parents[-2:]), lines[heading.end : end]))
    return [(title, re.sub(r"\n(?:[ \t]*\n){2,}", "\n\n", "\n".join(body))) for title, body in chapters]
