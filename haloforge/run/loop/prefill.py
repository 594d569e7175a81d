"""Answer prefill: the answers to an unsolved prompt begin with the first lines of its reference solution.

After POPE (arXiv:2601.18779). update_planning.py decides how many lines a prompt gets.
"""

from __future__ import annotations

from haloforge.core.records import Task

MAX_BYTES_PER_TOKEN = 1.5
"""A prefill has at most this many bytes for each of `max_new_tokens`, which leaves half of the room for usual code."""


def make_prefill(prompt: Task, max_new_tokens: int, lines: int | None = None) -> str:
    """Return an opening fence and the first `lines` of the reference (None: half of them), but never its last line.

    The result is empty if the reference cannot begin a program: it is indented, as a function's body is, or has fences.
    """
    code = [line.rstrip() for line in (prompt.reference or "").splitlines() if line.strip()]
    if not code or code[0][0].isspace() or any("```" in line for line in code) or prompt.images:
        return ""
    fence = f"```{str(prompt.language).strip().lower() if prompt.names_language else ''}"
    prefill = fence
    for line in code[:-1][: (len(code) + 1) // 2 if lines is None else lines]:
        if len((longer := f"{prefill}\n{line}").encode()) > MAX_BYTES_PER_TOKEN * max_new_tokens:
            break
        prefill = longer
    return "" if prefill == fence else prefill
