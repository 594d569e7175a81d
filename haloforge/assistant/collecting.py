"""`--collect`: keeps the tasks that an assistant has solved as rows for training, without its answers."""

from __future__ import annotations

import json
import os
from dataclasses import replace
from pathlib import Path

from filelock import FileLock

from haloforge.core.errors import BadInput
from haloforge.core.files import format_json_line, write_text
from haloforge.core.records import PASSED, Task, VerifyResult
from haloforge.core.texts import decode_text
from haloforge.judge.api.tasks import compute_content_digest, format_prompt_row

MAX_FILE_BYTES = 64 * 2**20
"""The size limit of the collection, which is rewritten whole for each new task."""


def require_collection(file: Path) -> None:
    """Raises BadInput if tasks cannot be added to the file."""
    if file.suffix != ".jsonl" or not file.parent.is_dir() or not os.access(file.parent, os.W_OK):
        raise BadInput(f"--collect is {file}; expected a file named *.jsonl in a folder that can be written")
    _read_lines(file)


def collect_task(file: Path, task: Task, result: VerifyResult) -> str:
    """Add the task to the file, replacing any with the same prompt and language. Return "yes…" or "no: REASON"."""
    if result.status != PASSED:
        return "no: a task is kept once an answer has passed its tests"
    if not task.text.strip():
        return "no: give `prompt`, what was asked, in words that stand alone"
    compact_code = "".join(result.code.split())
    if any(compact_code in "".join(text.split()) for text in (task.text, task.tests, *task.files.values())):
        return "no: the prompt or the tests contain the answer"

    language = task.language or result.metadata.get("language")
    id = f"collected-{compute_content_digest(Task('', task.text, language))}"
    task = replace(task, id=id, language=language, reference=None, few_shot=(), before=(), metadata={})
    try:
        with FileLock(file.with_name(f".{file.name}.lock")):  # several servers may share the file
            lines = _read_lines(file)
            other_lines = [line for row_id, line in lines if row_id != id]
            write_text(file, "".join([*other_lines, format_json_line(format_prompt_row(task))]))
    except (OSError, BadInput) as e:  # a failure to collect must not lose the verdict
        return f"no: {e}"
    return "yes" if len(other_lines) == len(lines) else "yes, in place of the earlier task with this prompt"


def _read_lines(file: Path) -> list[tuple[object, str]]:
    """Return the id and the unchanged line of each row."""
    if not file.exists():
        return []
    if file.stat().st_size > MAX_FILE_BYTES:
        raise BadInput(f"{file} has more than {MAX_FILE_BYTES >> 20} MiB; name a new file with --collect")
    try:
        lines = decode_text(file.read_bytes(), "collection", file).replace("\r\n", "\n").split("\n")
        return [(json.loads(line).get("id"), f"{line}\n") for line in lines if line.strip()]
    except (OSError, ValueError, AttributeError) as e:
        raise BadInput(f"cannot read {file} as a JSON object a line; name another with --collect") from e
