"""Find the query in a model's answer. SQLite's parser decides what is a query; it runs nothing and sees no data."""

from __future__ import annotations

import json
import re
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from functools import lru_cache
from itertools import islice

from haloforge.judge.answers.fences import find_fenced_blocks
from haloforge.judge.answers.joining import MAX_BLOCKS
from haloforge.judge.answers.lexing import parse_literal
from haloforge.judge.answers.prose import is_prose
from haloforge.judge.answers.turns import remove_thoughts
from haloforge.judge.kinds.sql.text import OPAQUE, mask, split_queries, strip_end

MAX_CHARACTERS = 50_000
"""Only this many characters at the end of an answer are searched."""
MAX_STARTS = 400
"""In prose, at most this many words are tried as the start of a statement."""
MAX_SEARCHED_CHARACTERS = 5000
"""How far the end of a statement in prose is searched for. A longer statement ends with its paragraph."""
_QUERY = "query"
_OTHER_STATEMENT = "other statement"
_UNFINISHED = "unfinished"
_INVALID = "invalid"
_TAGGED = re.compile(r"<(sql|query|answer|solution)>(.*?)(?:</\1>|\Z)", re.S | re.I)
_JSON_VALUE = re.compile(
    r"""(?:(?:(?<=":)|(?<=" :))(?=\s*")|(?<=\w':)(?= .(?i:select|with)\b))\s*(["'])(?:\\.|(?!\1)[^\\])*\1""", re.S
)
"""A string value after a key, in JSON or in a printed Python dict."""
_WORD = re.compile(r"\w+")
_POSSIBLE_END = r"[;。；]|\n\s*|```|\.(?=\s+[A-Z]|[ \t]*\n)|[<\[]/|\*\*"
"""The places where a statement in prose may end."""


def extract_query(text: str) -> str:
    """Return the query in a model's answer, without a final semicolon, or "" if it has none."""
    reply = _JSON_VALUE.sub(_decode_query, remove_thoughts(text)[-MAX_CHARACTERS:])
    blocks = [block.code for block in find_fenced_blocks(reply, "sql")]
    if not blocks:
        blocks = [tagged[2] for tagged in _TAGGED.finditer(reply)]
    blocks = [block for block in blocks[-MAX_BLOCKS:] if strip_end(block)]

    # The prose is searched only if no code block attempts a query.
    candidates = [_trim_block(block) for block in reversed(blocks) if _begins_statement(mask(block).split()[0])]
    if all(_parse(statement) == _OTHER_STATEMENT for statement in candidates):
        candidates += [statement for _, statement in sorted(_search_prose(reply))[:MAX_BLOCKS]]
    return strip_end(_choose(candidates, blocks))


@lru_cache(256)
def _parse(text: str) -> str:
    """Classify the text's first statement. The authorizer records SQLite's first action, and denies it."""
    actions: list[int] = []

    def refuse(action: int, *_: object) -> int:
        actions.append(action)
        return sqlite3.SQLITE_DENY

    with closing(sqlite3.connect(":memory:")) as connection:
        connection.set_authorizer(refuse)
        try:
            connection.execute(f"EXPLAIN QUERY PLAN {text}")
        except (sqlite3.Error, ValueError, MemoryError) as e:
            if str(e).startswith(("incomplete input", "near ", "unrecognized token")):
                return _UNFINISHED if str(e) == "incomplete input" else _INVALID
    return _QUERY if actions == [sqlite3.SQLITE_SELECT] else _OTHER_STATEMENT


def _begins_statement(word: str) -> bool:
    return word[0].isalpha() and _parse(word) != _INVALID


def _decode_query(value: re.Match[str]) -> str:
    with suppress(ValueError, SyntaxError):
        if "select" in value[0].lower():
            query = json.loads(value[0], strict=False) if value[1] == '"' else parse_literal(value[0].strip())
            return f"\n{query.encode(errors='replace').decode()}\n"
    return value[0]


def _trim_block(block: str) -> str:
    """Return the block without any prose after its statements."""
    last_statement = split_queries(block)[-1]
    if _parse(last_statement) != _INVALID:
        return block
    end, is_whole = _find_end(f"{block}\n", 0)
    return block[:end] if is_whole else block


def _search_prose(reply: str) -> Iterator[tuple[tuple[int, ...], str]]:
    """Yield (sort key, statement) for the statements in prose. The likeliest has the lowest key."""
    reply = f"{reply}\n\n"
    end = 0
    first_words = (word for word in _WORD.finditer(reply) if _begins_statement(word[0]))
    for word in islice(first_words, MAX_STARTS):
        start = word.start()
        first_word = word[0]
        before = reply[max(0, start - 80) : start]
        is_subquery = before.upper().rstrip().endswith(("(", "UNION", "UNION ALL", "INTERSECT", "EXCEPT"))
        if start < end or is_subquery or reply.startswith(" the ", word.end()):
            continue

        end, is_whole = _find_end(reply, start, before[-1:])
        follows_line_start_or_colon = before.rstrip(" \t")[-1:] in "\n:"
        looks_like_code = first_word.isupper() or (follows_line_start_or_colon and first_word.islower())
        if is_whole or looks_like_code:
            statement_end = end if is_whole else reply.find("\n\n", start)
            statement = reply[start:statement_end].partition("```")[0]
            sort_key = (first_word.istitle(), not follows_line_start_or_colon, first_word.islower(), start)
            yield sort_key, statement


def _find_end(text: str, start: int, before: str = "") -> tuple[int, bool]:
    """Return where the statements at `start` end, and whether they are complete.

    If `before`, the preceding character, is a quote, the same quote ends them too.
    """
    quote = rf"(?<=[\w)'\"*]){before}|" if before in ("`", "'", '"') else ""
    marks = re.compile(f"(?P<pause>{quote}{_POSSIBLE_END})|{OPAQUE.pattern}", re.S)
    pauses = (mark for mark in marks.finditer(text, start, start + MAX_SEARCHED_CHARACTERS) if mark["pause"])

    end = statement_start = start
    for pause in pauses:
        statement = text[statement_start : pause.start()]
        line = text[pause.end() : pause.end() + 400].lstrip().split("\n")[0]
        state = _parse(statement)
        word = "".join(line.split()[:1])
        at_line_end = pause[0].startswith("\n")
        at_semicolon = pause[0] == ";"
        if state == _INVALID or (state == _UNFINISHED and not at_line_end):
            break

        end = pause.start()
        has_next_statement = at_semicolon and word and _begins_statement(word) and not word.istitle()
        if has_next_statement:
            statement_start = pause.end()
        elif state != _UNFINISHED:
            continues_on_next_line = at_line_end and word and _goes_on(statement, line, word)
            if not continues_on_next_line:
                return (pause.end() if at_semicolon else end), True
    return end, False


def _goes_on(statement: str, line: str, word: str) -> bool:
    """Whether `line`, which starts with `word`, continues the complete statement before it. A faulty clause does."""
    if _parse(f"{statement}\n{line}") != _INVALID:
        is_table_row = word == "|"
        is_heading = word == line.strip() and word.istitle()
        return not (is_table_row or is_heading)
    is_clause = _parse(f"{statement}\n{word}") == _UNFINISHED or (word.isupper() and not is_prose(line))
    return is_clause and word.isalpha() and not word.istitle()


def _choose(candidates: Sequence[str], blocks: Sequence[str]) -> str:
    """Return the first query that is not part of another, preferring one with FROM; else the first statement."""
    flat = {text: " ".join(strip_end(text).lower().split()) for text in (*candidates, *blocks)}

    def is_part(part: str, whole: str) -> bool:
        before, shared, after = flat[whole].partition(flat[part])
        if not shared:
            return False
        if "(" in before:  # a subquery
            return True
        is_unclosed = ";" in whole and ";" not in part  # otherwise it may be a shorter second attempt
        is_continued = is_unclosed or any(other in after for other in flat.values())
        return bool(after) and is_continued

    def is_outermost(text: str) -> bool:
        return not any(is_part(text, whole) for whole in attempts)

    attempts = [text for text in candidates if _parse(text) != _OTHER_STATEMENT]
    outermost = list(filter(is_outermost, attempts)) or candidates
    queries = [text for text in outermost if _parse(text) == _QUERY]
    with_from = [query for query in queries if "from" in _WORD.findall(mask(query).lower())]
    preferred = with_from or queries or outermost
    return preferred[0] if preferred else ""
