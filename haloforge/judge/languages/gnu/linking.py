"""Tells a function that the answer has failed to define from one that the tests' own library lacks.

Both give the linker's "undefined reference". The tests' library is a header that the prompt does not name, and that
declares nothing which the prompt asks for.
"""

from __future__ import annotations

import re
from collections.abc import Callable

from haloforge.judge.answers.assemble import Program
from haloforge.judge.answers.lexing import find_identifiers
from haloforge.judge.languages.gnu.includes import STANDARD_HEADERS, Include, list_includes
from haloforge.judge.languages.gnu.layout import is_answers_file
from haloforge.judge.verifiers.builds import Dependency
from haloforge.judge.verifiers.harness import UnsupportedTests

_UNDEFINED = re.compile(r"undefined (?:reference to|symbol:) [`'‘]?([A-Za-z_][\w:]*)")
_MAX_PROBED_SYMBOLS = 3


def check_linking(program: Program, messages: bytes, lacks: Callable[[Dependency], bool]) -> None:
    """Raise UnsupportedTests if the linker misses a symbol of the tests' library."""
    task = program.task
    in_prompt = find_identifiers(task.text)
    asked_for = [name for name in program.names if name in in_prompt]
    undefined = dict.fromkeys(_UNDEFINED.findall(messages.decode(errors="replace")))
    known = in_prompt | find_identifiers(program.code)
    foreign_symbols = [symbol for symbol in undefined if symbol.rpartition("::")[2] not in known]
    if not asked_for or not foreign_symbols:
        return

    def declares(include: Include, symbol: str) -> bool:
        return not lacks(Dependency(symbol, "", _write_probe(program, include, symbol)))

    for include in list_includes(program.tests):
        if include.name in STANDARD_HEADERS or is_answers_file(include, task) or include.path.name in task.text:
            continue
        symbol = next((symbol for symbol in foreign_symbols[:_MAX_PROBED_SYMBOLS] if declares(include, symbol)), "")
        if symbol and not any(declares(include, name) for name in asked_for):
            raise UnsupportedTests(
                f"the task has tests that need {symbol}, which {include.spelling} only declares; add its source file "
                "or its library (-l) to the row's cflags"
            )


def _write_probe(program: Program, include: Include, symbol: str) -> str:
    """Return a program that builds only if the header declares the symbol, or the class that has it."""
    header = program.task.files.get(include.name, f"#include {include.spelling}")
    if program.language == "c":
        use = f"typedef __typeof__({symbol}) *declared;"
    elif "::" in symbol:
        use = f"namespace probe {{ template <class T> void use(T t) {{ ::{symbol}(t); }} }}"
    else:
        use = f"namespace probe {{ using ::{symbol}; }}"
    return f"{header}\n{use}\nint main(void) {{ return 0; }}\n"
