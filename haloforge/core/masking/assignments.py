"""Finds the values that a text gives to names such as `password`, in programs, settings, commands and prose.

No language is parsed, since docs mix many and show only pieces. The search starts at each telling name, and reads what
follows it. It reads a bounded distance, so its time grows linearly with the text.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cached_property

from haloforge.core.masking.formats import Secret, looks_random
from haloforge.core.masking.names import Suspicion, is_secret, rate_name

MAX_REACH_CHARACTERS = 1000
MAX_NEARBY_CHARACTERS = 60
_PROGRAM_FILE = re.compile(r"\.(?:pyi?|[cm]?[jt]sx?|rs|go|c|h|cc|[ch]pp|cs|java|kt|swift|rb|php|lua)$")

_NAME = re.compile(r"(?<![\w-])(?:(?i:api|access|auth|secret|licen[cs]e)[ .](?=(?i:key|token)))?[\w-]{2,80}+(?![\w-])")

# What may stand between a name and its value.
_CLOSERS = r"""(?:\\?["'`]|\*\*)?(?:\[\d*\]| ?[)\]]{1,2})?"""
_TYPE = r"""(?:[ \t]*+:(?:[^=\n"(),]{1,40}?| ?[\w.]++\[[^\n]{1,120}?\](?= =))|[ \t]++(?:string|\[\]byte|As String))??"""
_OPERATOR = r"(?:\|\|=|\?\?=|[:!=?]?==?(?!>)|=>|<-|:-?|\|\||\?\?|\bor\b(?! `)|\.unwrap_or\w*\((?:\|\w*\|)?)"
_WRAPPER = (
    r"(?:(?:\[\]byte|(?:new )?(?:[\w.:]*Secret\w*|String)|String::from|Buffer\.from|Some|str|bytes(?:\.fromhex)?"
    r"|[\w.]*b64decode|[\w.]*[Ff]ield(?=\(default))?\(\s*+(?:default ?= ?)?|\*|&(?!')|\\\n\s*+){0,4}"
)
_ASSIGNS = rf"{_CLOSERS}{_TYPE}[ \t]*+{_OPERATOR}\s*+{_WRAPPER}"

# A literal does not begin as the code after a string does: `input("Password: ") + "…"`. The text may end within it.
_LITERAL = (
    r"""(?:[bfruL@]{1,2}#*)?(?P<quote>"{3}|'{3}|\\?["']|`)(?![\s),;+\]}]|\.\w+\(|(?P=quote))"""
    r"(?P<value>(?:\\.|[^\n\\]){1,500}?)(?:(?P=quote)|\Z)"
)
_ANY_LITERAL = re.compile(_LITERAL)
_ASSIGNED_LITERAL = re.compile(_ASSIGNS + _LITERAL)
_NEXT_LITERAL = re.compile(rf"""[ \t]++(?=["']){_LITERAL}""")
"""As in `#define PASSWORD "…"` and `--password "…"`."""
_NEXT_ARGUMENT = re.compile(rf"""["'],\s*+(?:default ?= ?)?{_LITERAL}""")
_TAKES_NAME_AND_VALUE = re.compile(
    r"""(?:(?i:get|set|put|env|define|config|header|insert)\w*\(|set(?:attr)?\([\w."']+,)\s*["'][\w.]*$"""
)
"""These two match a call such as `os.getenv("NAME", "value")`, after and before the name."""
_ONLY_ARGUMENT = re.compile(rf"\(\s*+{_LITERAL}\s*+\)")
_SETTER = re.compile(r"(?i:set|with|passw|api_?key|token|bearer)")
"""These two match `setPassword("…")`, but not `getPassword("a prompt")`."""
_VALUE_FIELD = re.compile(
    r"""["']?,?\s++["']?(?:value|default)["']? ?[:=] ?(?P<quote>["']?)(?P<value>[^\s"']++)(?P=quote)"""
)
"""As in Kubernetes' `name: …` above `value: …`, and XML's `key="…" value="…"`."""
_ON_NEXT_LINE = re.compile(r":(?: [|>]-?)?\n[ \t]++(?P<value>(?=[^\s:]*\d)[\w!@#%^+/=-]++)$", re.M)
"""As YAML allows."""
_ELEMENT = re.compile(r">\s*+(?P<value>[^\s<]++)\s*+</")
_SEVERAL = re.compile(
    rf"""{_ASSIGNS}(?:(?:vec!|\[\]string)?[\[{{][^\]}}]*+|(?:(?:"[^"\n]++"|'[^'\n]++')[\s+,]*+){{2,}})"""
)
"""A collection, or literals that are joined."""
_BARE = re.compile(
    rf"""{_CLOSERS}(?P<operator>[ \t]*+(?:[:?]?=|:-?)(?:\*\*)?[ \t]*+|[ \t]++(?:is )?)"""
    r"""`?(?P<value>[^\s"'`$<\[{(!*&|>=:-][^\s"'`,;&)}»]*+)(?P<rest>[^\s"'`]*+)"""
)
_NEARBY_WORD = re.compile(r"(?<![\w/.#+-])(?=[A-Za-z+/-]{0,40}+\d)[A-Za-z\d][A-Za-z\d+/-]{19,}+=*(?![\w(]|\.\w)")

# Where a plain word is a value, and no variable or prose.
_STARTS_SETTING = re.compile(r"""(?:\A|\n)[ \t]*+(?:- |(?:export|ENV|ARG|setx?(?: -\w+)?) )?["']?[\w.]*+$""")
_ENDS_LINE = re.compile(r"[ \t\r]*+(?:#.*)?$", re.M)
_SETTING_COMMAND = re.compile(r"\b(?:ENV|setx|setenv|set(?: -\w+)?) [\w.]*$")
_WORD = re.compile(r"(?P<value>\S+)")
_HAS_DIGITS = re.compile(r"[A-Za-z]\d|\d[A-Za-z]|\d{6}")
_NUMBER = re.compile(r"0x[\dA-Fa-f]{1,16}|[\d.]+(?:e-?\d{1,2}|[iuf]\d{1,2}|[A-Za-z]{1,2})")
"""Matches the numbers that have letters, such as `1e-06` and `128k`."""
_EXPRESSION = re.compile(r"[A-Za-z_]\w*+(?:!?[(\[<]|(?:\??\.|::|->)[A-Za-z_]\w{0,24}+(?![\w-]))")
"""Matches the beginning of a call, a subscript or an attribute."""
_DOTTED_WITH_DIGIT = re.compile(r"(?=.*\d)[A-Za-z\d]++\.[A-Za-z\d]++")
_IDENTIFIER = re.compile(r"[A-Za-z_]\w*")
_NAME_OF_WORDS = re.compile(r"(?:[A-Za-z_]*(?:_|[a-z][A-Z])[A-Za-z]+|(?i:password|passwd|pwd?|secret|token))\d?")
"""Matches `user_password` and `password2`, but not `mysecretpassword` or `password123`."""
_CLASS_NAME = re.compile(r"(?:[A-Z]++[a-z]{2,}+){2,}")
_DEFINITION = re.compile(r"(?:[(,]\s*+|\b(?:as|import|for|def|class|let|var|const) )(\w++)|\b(\w++)(?= ?:?=|: )")

# Logins, whose password has no name of its own.
_QUOTED = r"""(?:"[^"\n]{1,200}+"|'[^'\n]{1,200}+')"""
_LOGINS = [
    re.compile(rf"(?:[Aa]uth|[Ll]ogin|[Cc]redentials?) ?=? ?\({_QUOTED}, ?{_LITERAL}\)"),
    re.compile(rf"(?i:IDENTIFIED BY) (?!`){_LITERAL}"),
    re.compile(r"""\b(?:curl|wget) [^\n]{0,200}?(?:-u|--user) ["']?[\w.@-]{1,80}+:(?P<value>[^\s"']{1,200})"""),
    re.compile(r"""\b(?:mysql|mariadb)\w*+ (?:[^\n]{0,200}? )?-p["']?(?P<value>[^\s"']{1,200})"""),
]
_SEVERAL_NAMES = re.compile(r"^[ \t]*+(?P<names>\w++(?:, \w++){1,9}) :?= (?P<values>.+)", re.M)


def find_assigned_secrets(text: str, path: str = "") -> Iterator[Secret]:
    """Yield the secrets that a text assigns. Some may come twice. `path` is that of its file, if it has one."""
    reader = _Reader(text, is_program=bool(_PROGRAM_FILE.search(path)))
    unpacked = list(_list_unpacked(text))
    yield from (secret for _, secret in unpacked if is_secret(secret.label, secret.value))

    unpacked_names = {name_start for name_start, _ in unpacked}
    for name in _NAME.finditer(text):
        if rate_name(name[0]) and name.start() not in unpacked_names:
            yield from reader.read_after(name)

    for pattern in _LOGINS:
        for match in pattern.finditer(text):
            if is_secret("password", match["value"]):
                yield Secret.from_match("the password of a login", match, "value")


def _list_unpacked(text: str) -> Iterator[tuple[int, Secret]]:
    """Pair the names and values of `user, password = "…", "…"`. Yield where each name starts, and its value."""
    for line in _SEVERAL_NAMES.finditer(text):
        names = list(_IDENTIFIER.finditer(text, *line.span("names")))
        values = list(_ANY_LITERAL.finditer(text, *line.span("values")))
        if len(names) == len(values):
            for name, value in zip(names, values, strict=True):
                yield name.start(), Secret.from_match(name[0], value, "value")


class _Reader:
    """Reads the value after a name."""

    def __init__(self, text: str, is_program: bool) -> None:
        self._text = text
        self._is_program = is_program

    def read_after(self, name: re.Match[str]) -> Iterator[Secret]:
        label = name[0]
        for match in (*self._match_delimited(name), self._match_bare(name)):
            if match and is_secret(label, match["value"]):
                yield Secret.from_match(label, match, "value")

        # Here the syntax does not tell which text is the secret, so only one that looks random counts.
        for match, group in self._list_candidates(name):
            if looks_random(match[group]) and is_secret(label, match[group]):
                yield Secret.from_match(label, match, group)

    def _match(self, pattern: re.Pattern[str], name: re.Match[str]) -> re.Match[str] | None:
        return pattern.match(self._text, name.end(), name.end() + MAX_REACH_CHARACTERS)

    def _follows(self, pattern: re.Pattern[str], name: re.Match[str]) -> bool:
        return bool(pattern.search(self._text, max(0, name.start() - MAX_NEARBY_CHARACTERS), name.start()))

    def _match_delimited(self, name: re.Match[str]) -> Iterator[re.Match[str] | None]:
        """Try each syntax that marks where its value begins and ends."""
        literal = self._match(_ASSIGNED_LITERAL, name)
        is_markdown = literal and literal["quote"] == "`" and not self._is_program and "=" not in literal[0]
        if not is_markdown:  # as in "password: `str`"
            yield literal

        yield self._match(_VALUE_FIELD, name)
        yield self._match(_ELEMENT, name)
        if not self._is_program:
            yield self._match(_ON_NEXT_LINE, name)
        if name[0].isupper() or name[0].startswith("-") or name[0] == "password":
            yield self._match(_NEXT_LITERAL, name)
        if self._follows(_TAKES_NAME_AND_VALUE, name):
            yield self._match(_NEXT_ARGUMENT, name)
        if _SETTER.match(name[0]):
            yield self._match(_ONLY_ARGUMENT, name)

    def _match_bare(self, name: re.Match[str]) -> re.Match[str] | None:
        """Match a value without quotes, unless it is code, as in `token=lexer.next()`, or a word of a sentence."""
        match = self._match(_BARE, name)
        if not match or self._is_code(name, match):
            return None
        if rate_name(name[0]) < Suspicion.SURE and _NUMBER.fullmatch(match["value"]):
            return None
        if self._is_in_command(name, match):
            return match
        if self._is_variable(match["value"]):
            return None
        if self._is_setting(name, match):
            # A setting's value reaches to the line's end, also over signs that would end a word elsewhere.
            ends_statement = match["rest"] in (",", ";", ")")
            return match if ends_statement else _WORD.match(self._text, match.start("value"))

        is_introduced = match["operator"].strip() or name[0].startswith("-")
        return match if is_introduced and _HAS_DIGITS.search(match["value"]) else None

    def _is_code(self, name: re.Match[str], bare: re.Match[str]) -> bool:
        """Whether the value is an expression. In a setting, `my.pass9` only looks like an attribute."""
        is_password = rate_name(name[0]) == Suspicion.SURE and _DOTTED_WITH_DIGIT.fullmatch(bare["value"])
        return bool(_EXPRESSION.match(bare["value"])) and not (is_password and self._is_setting(name, bare))

    def _is_in_command(self, name: re.Match[str], bare: re.Match[str]) -> bool:
        """Whether this is `NAME=value`, `--name=value`, or a part of a connection string or URL."""
        is_part = bare["rest"].startswith(";") or self._text.endswith((";", "?", "&"), 0, name.start())
        is_spelled_so = name[0].isupper() or name[0].startswith("-") or is_part
        return not self._is_program and bare["operator"] in ("=", ":-") and is_spelled_so

    def _is_setting(self, name: re.Match[str], bare: re.Match[str]) -> bool:
        """Whether name and value fill their line, as in YAML, an INI file or a Dockerfile."""
        fills_line = self._follows(_STARTS_SETTING, name) and _ENDS_LINE.match(self._text, bare.end())
        assigns = re.search("[:=]", bare["operator"]) or self._follows(_SETTING_COMMAND, name)
        return not self._is_program and bool(fills_line and assigns)

    def _is_variable(self, word: str) -> bool:
        if not _IDENTIFIER.fullmatch(word):
            return False
        names_another_secret = rate_name(word) and _NAME_OF_WORDS.fullmatch(word)
        return bool(names_another_secret or _CLASS_NAME.fullmatch(word) or word in self._variables)

    @cached_property
    def _variables(self) -> set[str]:
        """The words that the text uses as names."""
        return {first or second for first, second in _DEFINITION.findall(self._text)}

    def _list_candidates(self, name: re.Match[str]) -> Iterator[tuple[re.Match[str], int | str]]:
        """Yield the items of a collection after the name, and the long words near it, each with its group."""
        if several := self._match(_SEVERAL, name):
            yield from ((item, "value") for item in _ANY_LITERAL.finditer(self._text, *several.span()))

        suspicion = rate_name(name[0])
        if suspicion == Suspicion.SURE or (suspicion == Suspicion.LIKELY and name[0].isupper()):
            word = _NEARBY_WORD.search(self._text, name.end(), name.end() + MAX_REACH_CHARACTERS)
            between = self._text[name.end() : word.start()] if word else ""
            is_named_otherwise = re.search(r"\w.*[:=]", between, re.S)  # as in `password=given, checksum="…"`
            if word and len(between) <= MAX_NEARBY_CHARACTERS and not is_named_otherwise:
                yield word, 0
