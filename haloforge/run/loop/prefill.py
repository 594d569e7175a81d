"""Answer prefill: the first lines of an answer are given, and the model writes the rest.

They are the signature that the prompt ends with (steering.py decides when), or the start of the reference solution,
after POPE (arXiv:2601.18779; update_planning.py decides how many lines).
"""

from __future__ import annotations

from haloforge.core.records import Task
from haloforge.judge.answers.assemble import find_entry_points

END_OF_BLOCK = "\n```\n"
MAX_BYTES_PER_TOKEN = 1.5
"""A prefill has at most this many bytes for each of `max_new_tokens`, which leaves half of the room for usual code."""


def make_signature_prefill(prompt: Task) -> str:
    """Return an opening fence and the prompt's last line if that opens the tested function with a brace, or else "".

    An indented method gets none, because its answer may go on to close the class.
    """
    line = prompt.text.rstrip().rpartition("\n")[2]
    is_open = line.endswith("{") and not (line[0].isspace() or prompt.place or prompt.images)
    return f"{_open_fence(prompt)}\n{line}\n" if is_open and any(n in line for n in find_entry_points(prompt)) else ""


def make_prefill(prompt: Task, max_new_tokens: int, lines: int | None = None) -> str:
    """Return an opening fence and the first `lines` of the reference (None: half of them), but never its last line.

    The result is empty if the reference cannot begin a program: it is indented, as a function's body is, or has fences.
    """
    code = [line.rstrip() for line in (prompt.reference or "").splitlines() if line.strip()]
    if not code or code[0][0].isspace() or any("```" in line for line in code) or prompt.images:
        return ""
    prefill = fence = _open_fence(prompt)
    for line in code[:-1][: (len(code) + 1) // 2 if lines is None else lines]:
        if len((longer := f"{prefill}\n{line}").encode()) > MAX_BYTES_PER_TOKEN * max_new_tokens:
            break
        prefill = longer
    return "" if prefill == fence else prefill


def _open_fence(prompt: Task) -> str:
    return f"```{str(prompt.language).strip().lower() if prompt.names_language else ''}"
