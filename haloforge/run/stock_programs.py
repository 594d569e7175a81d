"""Finds the programs that only please a compiler: those that do nothing, and those that answer several prompts.

On tasks without tests, every program that builds is rewarded. A model that is trained on all of them soon answers each
prompt with one of a few stock programs. The code is only read, so a program that merely looks busy is not found.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Mapping, Sequence

from haloforge.core.records import COMPILED, Task, VerifiedSample
from haloforge.judge.api.answers import LEXED_LANGUAGES, mask_literals
from haloforge.run.reports import skip_reasons

_FILLER = "\0"
_MASKED = re.compile(f"{_FILLER}+")
_PREAMBLE = re.compile(
    r"^[ \t]*(?:#[ \t]*(?:include|pragma|if\w*|else|endif)\b.*|import\s*\([^)]*\)"
    r"|(?:import|from|package|use|using|extern crate)\b[^;\n]*|#!?\[.*\])",
    re.M,
)
_STATEMENT = re.compile(r"(?P<text>[^;{}\n]*)(?P<opens>\s*\{)?")
"""Matches a statement, or the head of a block."""
_CONTROL = re.compile(r"\b(?:if(?! __name__)|for|foreach|while|switch|match|loop)\b")
_TYPE = re.compile(r"\b(?:struct|enum|union|interface|trait|record|typedef|class(?! (?:Main|Program|Solution)\b))\b")
_CONSTANT = r"(?:-?\d[\w.]*|(?i:true|false|null|none)|nullptr|nil|EXIT_\w+|Ok\(\(\)\))"
_IDLE = re.compile(
    rf"(?:return ?)?\(?{_CONSTANT}?\)?|pass|\.\.\.|\(void\) ?\w+|[\w.:]*[eE]xit\({_CONSTANT}?\)"
    r"|(?:todo|unimplemented)!\(0?\)|raise NotImplementedError\b.*|[\w.:]*(?:sync_with_stdio|\.tie)\(\w*\)"
)
"""Matches a statement without an effect. Texts stand as 0 in it."""
_VARIABLE = re.compile(rf"(?!return\b)(?:[a-zA-Z_][\w:]*\** \**)+[a-zA-Z_]\w*(?: ?= ?{_CONSTANT})?")


def find_stock_programs(verified: Sequence[VerifiedSample], tasks: Mapping[str, Task]) -> dict[str, str]:
    """Return, by sample id, why a program that has only compiled is not trained on."""
    reasons = {}
    prompts_by_program: dict[str, set[str]] = defaultdict(set)
    program_by_id = {}

    for judged in verified:
        result = judged.result
        task = tasks[judged.sample.prompt_id]
        if result.status != COMPILED or task.has_checks or result.trust == "custom":
            continue

        code = result.code or judged.sample.text
        language = result.metadata.get("language") or task.language
        if does_nothing(code, language):
            reasons[judged.sample.id] = skip_reasons.DOES_NOTHING
        else:
            program = squeeze_program(code, language)
            program_by_id[judged.sample.id] = program
            prompts_by_program[program].add(repr((task.conversation, task.images)))

    shared_ids = [id_ for id_, program in program_by_id.items() if len(prompts_by_program[program]) > 1]
    return reasons | dict.fromkeys(shared_ids, skip_reasons.STOCK_PROGRAM)


def does_nothing(code: str, language: str | None) -> bool:
    """Whether a program has only empty functions, calls of them, and constants that nobody reads."""
    bare = _PREAMBLE.sub("", _remove_comments(code, language, literal="0"))

    heads = []
    statements = []
    for match in _STATEMENT.finditer(bare):
        text = " ".join(match["text"].split())
        if match["opens"] or text.endswith(":"):
            heads.append(text)
        elif text:
            statements.append(text)
    if any(map(_CONTROL.search, heads)):
        return False

    own_calls = {f"{name}()" for head in heads for name in re.findall(r"(\w+) ?\(", head)}
    # A prompt may ask for nothing but a type, whose fields look like variables.
    defines_type = _TYPE.search(bare)

    def is_idle(statement: str) -> bool:
        is_variable = not defines_type and _VARIABLE.fullmatch(statement)
        return bool(_IDLE.fullmatch(statement) or is_variable or statement in own_calls)

    return all(map(is_idle, statements))


def squeeze_program(code: str, language: str | None) -> str:
    """Return the program without comments and white space."""
    return "".join(_remove_comments(code, language).split())


def _remove_comments(code: str, language: str | None, literal: str | None = None) -> str:
    """Remove the comments. If `literal` is given, it replaces each string and character."""
    if language is None or language not in LEXED_LANGUAGES:
        return code

    def restore(masked: re.Match[str]) -> str:
        original = code[masked.start() : masked.end()]
        return "" if original.startswith("#") else literal or original  # the filler also masks Python's comments

    return _MASKED.sub(restore, mask_literals(code, language, filler=_FILLER))
