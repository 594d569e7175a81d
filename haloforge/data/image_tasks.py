"""Loads the tasks for `haloforge vlm`, from a public dataset or from a user's own file or folder with images."""

from __future__ import annotations

import difflib
import hashlib
import json
from collections.abc import Iterable, Mapping
from itertools import islice
from pathlib import Path

from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.files import write_text
from haloforge.core.records import Task
from haloforge.data.prepare import tasks
from haloforge.data.sets import SETS
from haloforge.judge.api.importers import (
    ImportOptions,
    find_base_folder,
    find_source,
    has_images,
    has_only_data,
    is_data_file,
    is_hub_name,
    name_source,
    read_prompts,
    read_source_rows,
)
from haloforge.judge.api.tasks import format_prompt_row

IMAGE_SETS = tuple(name for name, data in SETS.items() if data.has_images)


def load_image_tasks(
    dataset: str,
    split: str | None = None,
    input: str | None = None,
    limit: int | None = None,
    columns: Mapping[str, str] | None = None,
) -> dict[str, Task]:
    """Return tasks by id, each with an image.

    Args:
        dataset: one of IMAGE_SETS, a file, or a folder with images and one file of rows.
        split, input: see `haloforge.data.prepare.prepare_data`; for public sets only.
        limit: take at most this many, from the start.
        columns: see `read_prompts`; for your own files only.

    Raises:
        BadInput: there is no such set or file, or a row, which is named, cannot be used.
    """
    if dataset in IMAGE_SETS:
        return {task.id: task for task in islice(tasks(dataset, split, input), limit)}
    if split and is_hub_name(dataset):
        raise BadInput(f"the split of a data set on the hub is a part of its name: {dataset}:split={split}")
    if split or input:
        raise BadInput(f"--split and --input are for public sets ({', '.join(IMAGE_SETS)}), and {dataset!r} is none")
    file = find_own_file(dataset, limit)
    _require_images(file, ImportOptions(columns=columns or {}))
    return {task.id: task for task in islice(read_prompts(file, "refuse", columns=columns), limit)}


def _require_images(file: Path, options: ImportOptions) -> None:
    """Raise BadInput, naming the row, at the first row without a usable image."""
    folder = find_base_folder(file)
    for place, row in read_source_rows(file, "prompts"):
        try:
            if not has_images(row, folder, options):
                raise BadInput('the row names no image; expected "image": the path of a file')
        except BadInput as e:
            raise BadInput(f"{file}, {place}: {e}") from e


def find_own_file(name: str, limit: int | None = None) -> Path:
    """Return the named source. In a folder with images, that is its only file of rows. Raises BadInput."""
    try:
        path = find_source(name, "data set", limit)
    except BadInput as e:
        close_matches = difflib.get_close_matches(name.lower(), IMAGE_SETS, n=1, cutoff=0.6)
        if close_matches:
            suggestion = f"did you mean {close_matches[0]}?"
        else:
            suggestion = f"the public sets with images are {', '.join(IMAGE_SETS)}"
        raise BadInput(f"{e}; {suggestion}") from e

    if not path.is_dir() or has_only_data(path):
        return path
    files = [file for file in sorted(path.iterdir()) if file.is_file() and is_data_file(file.name)]
    if len(files) != 1:
        names = ", ".join(file.name for file in files) or "none"
        raise BadInput(f"{path} must have one file with rows, such as tasks.jsonl, beside its images; it has {names}")
    return files[0]


def write_tasks(name: str, chosen: Iterable[Task]) -> Path:
    """Write the tasks under HALOFORGE_HOME and return the file. It is named by its content, so none is overwritten."""
    # Not `format_json_line`: a stored run knows this file by a digest of its text.
    text = "".join(json.dumps(format_prompt_row(task), ensure_ascii=False) + "\n" for task in chosen)
    digest = hashlib.sha256(text.encode("utf-8", "replace")).hexdigest()[:12]
    file = paths.home() / "sets" / f"{name_source(name)}-{digest}.jsonl"
    if not file.is_file():
        file.parent.mkdir(parents=True, exist_ok=True)
        write_text(file, text)
    return file
