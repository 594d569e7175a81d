"""The prompt of a line repair: the broken line, gcc's first error, and for an undeclared name the variables in scope.

The rest of the program is left out, because a CPU spends most of a short answer's time on reading the prompt.
"""

from __future__ import annotations

import re

from haloforge.core.records import LineRepair
from haloforge.judge.api.repairs import remove_comments, split_tokens

_KEYWORD = re.compile(
    "auto|break|case|char|const|continue|default|do|double|else|enum|extern|float|for|goto|if|inline|int|long|register"
    "|return|short|signed|sizeof|static|struct|switch|typedef|union|unsigned|void|volatile|while"
)
_NOISE = re.compile(r" \(first use in this function\)| \[-W.*\]")
"""The parts of gcc's messages that say nothing about the repair."""


def write_prompt(repair: LineRepair) -> str:
    lines = [
        f"Fix this line of C. gcc says: {_NOISE.sub('', repair.compiler_error)}",
        "```c",
        repair.line.strip(),
        "```",
    ]

    variables = list_variables(repair) if "undeclared" in repair.compiler_error else []
    if variables:
        lines.append(f"Declared variables: {', '.join(variables)}")

    lines.append("Answer with only the corrected line.")
    return "\n".join(lines)


def list_variables(repair: LineRepair) -> list[str]:
    """Return the variables that are in scope at the broken line.

    The code before that line compiles, so every name in it is declared. That saves parsing declarations: it is enough
    to forget the names of each block at its end.
    """
    earlier_lines = repair.program.split("\n")[: repair.line_number - 1]
    code = re.sub(r"^\s*#.*", "", remove_comments("\n".join(earlier_lines)), flags=re.M)
    tokens = ["", *split_tokens(code), ""]

    names: list[str] = []
    # A block's scope starts with its statement, which may declare a function's parameters or a loop's counter.
    statement_start = 0
    block_starts: list[int] = []
    open_parentheses = 0

    for previous, token, following in zip(tokens, tokens[1:], tokens[2:], strict=False):
        if token == "(":
            open_parentheses += 1
        elif token == ")":
            open_parentheses -= 1
        elif token == "{":
            block_starts.append(statement_start)
        elif token == "}" and block_starts:
            del names[block_starts.pop() :]
        elif _is_variable(previous, token, following):
            names.append(token)

        if token in ("{", "}", ";") and not open_parentheses:
            statement_start = len(names)
    return list(dict.fromkeys(names))


def _is_variable(previous: str, token: str, following: str) -> bool:
    is_member_or_tag = previous in (".", "->", "struct")
    is_function = following == "("
    return token.isidentifier() and not (_KEYWORD.fullmatch(token) or is_member_or_tag or is_function)
