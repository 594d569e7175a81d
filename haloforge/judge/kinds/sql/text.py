"""Inspect and rewrite a query's text without parsing it. Only literals, comments and parentheses are recognised."""

from __future__ import annotations

import re
from collections.abc import Iterator

OPAQUE = re.compile(r"""(--[^\n]*|/\*.*?(?:\*/|\Z))|'[^']*'?|"[^"]*"?|`[^`]*`?|\[[^\]]*\]?""", re.S)
"""A comment (group 1), a string literal or a quoted name."""
_CLAUSES = re.compile(r"[()]|\border\s+by\b|\blimit\b", re.I)
_LITERAL = re.compile(r"(?:'[^']*')+|\b\d+(?:\.\d+)?\b", re.A)
_QUOTED_NAME = re.compile(r'"(\w[^"`]*)"')
_BEFORE_COLUMN = re.compile(r"(?:\b(?:select|distinct|by|(?:count|sum|avg|min|max|round)\s*\()|[-+*/])\s*\Z", re.I)
_AFTER_COLUMN = re.compile(r"\s*(?:[-+*/<>=!]|(?:not|like|in|is|between)\b)", re.I)
_CLOCK = re.compile(
    r"""\bcurrent_(date|time|timestamp)\b"""
    r"""|\b((?:date|time|datetime|julianday|unixepoch)\s*\(|strftime\s*\(\s*['"][^'"]*['"]"""
    r"""|(?:coalesce|ifnull)\s*\([^(),]*(?=,\s*'now'))"""
    r"""\s*(?:(?:,\s*)?['"]now['"]|(?=\)))""",
    re.I,
)
"""A use of the current time: CURRENT_DATE and the like, or a call with 'now' or without a time argument."""


def mask(query: str) -> str:
    """Return a text of the same length, with spaces for comments and # for literals and quoted names."""
    return OPAQUE.sub(lambda match: (" " if match[1] else "#") * len(match[0]), query)


def strip_end(query: str) -> str:
    """Return the query without trailing semicolons and comments."""
    return query[: len(mask(query).rstrip("; \t\r\n"))].strip()


def split_queries(text: str) -> list[str]:
    """Split a text at the semicolons between its queries."""
    queries = [strip_end(text[match.start() : match.end()]) for match in re.finditer("[^;]+", mask(text))]
    return [query for query in queries if query]


def list_literals(query: str) -> list[str]:
    """List the string and number literals of a query, as they are written."""
    return list(dict.fromkeys(_LITERAL.findall(query)))


def names_differently(query: str, other: str, question: str) -> bool:
    """Whether each query has a literal from the question that the other lacks, such as a name instead of a code."""

    def read_values(sql: str) -> set[str]:
        return {literal.strip("'").replace("''", "'") for literal in list_literals(sql)}

    def is_any_in_question(values: set[str]) -> bool:
        return any(value and re.search(rf"(?<!\w){re.escape(value)}(?!\w)", question) for value in values)

    query_values = read_values(query)
    other_values = read_values(other)
    return is_any_in_question(query_values - other_values) and is_any_in_question(other_values - query_values)


def pin_clock(query: str, now: str) -> str:
    """Return the query with a fixed time wherever it reads the clock."""
    masked = mask(query)

    def pin(match: re.Match[str]) -> str:
        keyword, call = match.groups()
        if masked[match.start()] != query[match.start()]:
            return match[0]
        if keyword:
            return f"{keyword.lower().replace('timestamp', 'datetime')}('{now}')"
        return f"{call}{'' if call.endswith('(') else ', '}'{now}'"

    return _CLOCK.sub(pin, query)


def quote_names_strictly(query: str) -> str:
    """Replace double quotes with backticks wherever they must mean a column.

    SQLite reads an unknown name in double quotes as a string, and so runs a misspelt query. In backticks it is refused.
    """
    masked = mask(query)
    for match in re.finditer("#+", masked):
        before = masked[: match.start()]
        after = masked[match.end() :]
        is_listed = before.rstrip().endswith(",") and before.count("(") == before.count(")")
        is_column = is_listed or _BEFORE_COLUMN.search(before) or _AFTER_COLUMN.match(after)
        is_concatenated = after.lstrip().startswith("||")
        name = _QUOTED_NAME.fullmatch(query, *match.span())
        if name and is_column and not is_concatenated:
            query = f"{query[: match.start()]}`{name[1]}`{query[match.end() :]}"
    return query


def calls(query: str, *functions: str) -> bool:
    return bool(re.search(rf"\b(?:{'|'.join(functions)})\s*\(", mask(query), re.I))


def has_order(query: str) -> bool:
    """Whether the outermost query has an ORDER BY."""
    return any(depth == 0 for _, depth in _find_sort_ends(query))


def break_ties(query: str, columns: int) -> list[str]:
    """Return two variants of the query, with ties in ascending and in descending order, or [] if it does not sort.

    Where their results differ, the query leaves the order to the database.

    Args:
        columns: how many columns its result has.
    """
    ends = sorted(_find_sort_ends(query), reverse=True)
    if not ends:
        return []

    variants = []
    for direction in ("ASC", "DESC"):
        text = query
        for at, depth in ends:
            known_columns = 1 if depth else columns  # a subquery may have only one
            keys = "".join(f", {number} {direction}" for number in range(1, known_columns + 1))
            text = f"{text[:at]}\n{keys} {text[at:]}"
        variants.append(text)
    return variants


def _find_sort_ends(query: str) -> Iterator[tuple[int, int]]:
    """Yield (end, depth) of each ORDER BY that decides the result: the outermost one, and those before a LIMIT."""
    is_sorting = [False]
    for match in _CLAUSES.finditer(mask(query)):
        word = match[0].lower()
        if word == "(":
            is_sorting.append(False)
        elif word == ")":
            is_sorting = is_sorting[:-1] or [False]
        else:
            if word == "limit" and is_sorting[-1]:
                yield match.start(), len(is_sorting) - 1
            is_sorting[-1] = word != "limit"
    if is_sorting[0]:
        yield len(query), 0


def rewrite_for_spider(query: str) -> str:
    """Return the query as Spider's grader runs it: without DISTINCT, with `> =` joined, and in the year 2020."""
    query = re.sub(r"([<>!]) =", r"\1=", query)
    query = re.sub(r"year\s*\(\s*curdate\s*\(\s*\)\s*\)", "2020", query, flags=re.I)
    for match in reversed([*re.finditer(r"\bdistinct\b", mask(query), re.I)]):
        query = query[: match.start()] + query[match.end() :]
    return query
