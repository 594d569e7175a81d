"""Finds the query in a model's answer. SQLite's parser says what is one; it runs nothing and sees no database."""

from __future__ import annotations

import ast
import json
import re
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from functools import lru_cache
from itertools import islice

from haloforge.judge.answers.fences import find_fenced_blocks
from haloforge.judge.answers.joining import MAX_BLOCKS
from haloforge.judge.answers.prose import is_prose
from haloforge.judge.answers.turns import remove_thoughts
from haloforge.judge.languages.sql.text import OPAQUE, mask, split_queries, strip_end

MAX_CHARACTERS = 50_000
"""A longer answer is searched only in its end."""
MAX_STARTS = 400
"""Among sentences, so many words are tried as a statement's first."""
MAX_SEARCHED_CHARACTERS = 5000
"""A longer statement ends with its paragraph."""
_QUERY = "query"
_OTHER_STATEMENT = "other statement"
_UNFINISHED = "unfinished"
_INVALID = "invalid"
_TAGGED = re.compile(r"<(sql|query|answer|solution)>(.*?)(?:</\1>|\Z)", re.S | re.I)
_JSON_VALUE = re.compile(
    r"""(?:(?:(?<=":)|(?<=" :))(?=\s*")|(?<=\w':)(?= .(?i:select|with)\b))\s*(["'])(?:\\.|(?!\1)[^\\])*\1""", re.S
)
"""A text behind a key, in JSON or in a dict as Python prints it."""
_WORD = re.compile(r"\w+")
_PAUSE = r"[;。；]|\n\s*|```|\.(?=\s+[A-Z]|[ \t]*\n)|[<\[]/|\*\*"
"""Where a statement among sentences may end."""


def extract_query(text: str) -> str:
    """Return the query in a model's answer, without a final semicolon, or "" if it has none."""
    reply = _JSON_VALUE.sub(_decode_query, remove_thoughts(text)[-MAX_CHARACTERS:])
    blocks = [block.code for block in find_fenced_blocks(reply, "sql")]
    if not blocks:
        blocks = [tagged[2] for tagged in _TAGGED.finditer(reply)]
    blocks = [block for block in blocks[-MAX_BLOCKS:] if strip_end(block)]

    # The sentences are searched only if no block tries a query.
    found = [_trim_block(block) for block in reversed(blocks) if _begins_statement(mask(block).split()[0])]
    if all(_parse(statement) == _OTHER_STATEMENT for statement in found):
        found += [statement for _, statement in sorted(_search_sentences(reply))[:MAX_BLOCKS]]
    return strip_end(_choose(found, blocks))


@lru_cache(256)
def _parse(text: str) -> str:
    """Return what the text's first statement is. SQLite is refused the first thing that it asks to do for it."""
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
            query = json.loads(value[0], strict=False) if value[1] == '"' else ast.literal_eval(value[0].strip())
            return f"\n{query.encode(errors='replace').decode()}\n"
    return value[0]


def _trim_block(block: str) -> str:
    """Return the block without the words that follow its statements."""
    end, is_whole = _find_end(f"{block}\n", 0) if _parse(split_queries(block)[-1]) == _INVALID else (0, False)
    return block[:end] if is_whole else block


def _search_sentences(reply: str) -> Iterator[tuple[tuple[int, ...], str]]:
    """Yield the statements among sentences, each behind a key that is lowest for the likeliest."""
    reply = f"{reply}\n\n"
    end = 0
    for word in islice((word for word in _WORD.finditer(reply) if _begins_statement(word[0])), MAX_STARTS):
        start = word.start()
        first = word[0]
        before = reply[max(0, start - 80) : start]
        is_inner = before.upper().rstrip().endswith(("(", "UNION", "UNION ALL", "INTERSECT", "EXCEPT"))
        if start < end or is_inner or reply.startswith(" the ", word.end()):
            continue
        end, is_whole = _find_end(reply, start, before[-1:])
        leads = before.rstrip(" \t")[-1:] in "\n:"
        if is_whole or first.isupper() or (leads and first.islower()):
            statement = reply[start : end if is_whole else reply.find("\n\n", start)].partition("```")[0]
            yield (first.istitle(), not leads, first.islower(), start), statement


def _find_end(text: str, start: int, before: str = "") -> tuple[int, bool]:
    """Return where the statements at `start` end, and whether they are whole. A quote `before` them ends them too."""
    quote = rf"(?<=[\w)'\"*]){before}|" if before in ("`", "'", '"') else ""
    marks = re.compile(f"(?P<pause>{quote}{_PAUSE})|{OPAQUE.pattern}", re.S)
    pauses = (mark for mark in marks.finditer(text, start, start + MAX_SEARCHED_CHARACTERS) if mark["pause"])

    end = first = start
    for pause in pauses:
        statement = text[first : pause.start()]
        line = text[pause.end() : pause.end() + 400].lstrip().split("\n")[0]
        state = _parse(statement)
        word = "".join(line.split()[:1])
        if state == _INVALID or (state == _UNFINISHED and pause[0][0] != "\n"):
            break
        end = pause.start()
        if pause[0] == ";" and word and _begins_statement(word) and not word.istitle():
            first = pause.end()
        elif state != _UNFINISHED and not (pause[0][0] == "\n" and word and _goes_on(statement, line, word)):
            return end + (pause[0] == ";"), True
    return end, False


def _goes_on(statement: str, line: str, word: str) -> bool:
    """Whether a line, with its first word, belongs to the whole statement before it. A faulty clause does."""
    if _parse(f"{statement}\n{line}") != _INVALID:
        return not (word == "|" or (word == line.strip() and word.istitle()))  # a table, or a heading as an alias
    is_clause = _parse(f"{statement}\n{word}") == _UNFINISHED or (word.isupper() and not is_prose(line))
    return is_clause and word.isalpha() and not word.istitle()


def _choose(found: Sequence[str], blocks: Sequence[str]) -> str:
    """Return the first query that is no part of another, preferably with FROM; else the first statement."""
    flat = {text: " ".join(strip_end(text).lower().split()) for text in (*found, *blocks)}

    def is_part(part: str, whole: str) -> bool:
        before, shared, behind = flat[whole].partition(flat[part])
        is_unclosed = ";" in whole and ";" not in part  # else it may be a shorter second try
        is_continued = is_unclosed or any(other in behind for other in flat.values())
        return bool(shared and ("(" in before or (behind and is_continued)))

    tries = [text for text in found if _parse(text) != _OTHER_STATEMENT]
    wholes = [text for text in tries if not any(is_part(text, whole) for whole in tries)] or found
    queries = [text for text in wholes if _parse(text) == _QUERY]
    reading = [query for query in queries if "from" in _WORD.findall(mask(query).lower())]
    return (reading or queries or wholes or [""])[0]
