"""Reads a folder of tasks as rows. Each layout has its reader, and none runs a task's build script."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterator
from functools import partial
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.judge.importers.folders import case_folders, exercism, kattis
from haloforge.judge.importers.folders.folder_files import drop_aliases, explain_gap, list_files, refuse_gaps
from haloforge.judge.importers.sources.files import OnBad, PlacedRow, is_row_file
from haloforge.judge.tasks.values import Row


def read_folder(root: Path, on_bad: OnBad) -> Iterator[PlacedRow]:
    """Yield (place, row) for each task in or below the folder. Raises BadInput if it has none.

    Args:
        on_bad: called for a task that cannot be read, which is then left out.
    """
    readers, loose_files = _find_tasks(root)
    gaps = [file for file in loose_files if explain_gap(file)]
    if not readers:
        refuse_gaps(gaps)
        row_files = sorted(path.name for path in root.iterdir() if is_row_file(path.name))
        hint = f"name one of its files, such as {row_files[0]}" if row_files else "name a file of tasks"
        raise BadInput(
            f"the folder {root} has no tasks. In it and below it, haloforge looked for Exercism's exercises "
            f"({exercism.EXERCISE_CONFIG}), problem packages ({kattis.PACKAGE_CONFIG} beside data/), and pairs of "
            f"files such as 1.in and 1.out, and for shards in JSONL or Parquet. Or {hint} (docs/reference/tasks.md)"
        )

    # A gap in a task's folder may hide its tests. Anywhere else, it may hide whole tasks.
    for gap in gaps:
        folder = next((parent for parent in gap.parents if parent in readers), gap)
        readers[folder] = partial(_refuse_gap, gap)

    for folder, read in sorted(readers.items()):
        place = f"folder {_name_task(folder, root)}"
        try:
            yield place, read()
        except BadInput as e:
            on_bad(place, str(e))
        except OSError as e:
            on_bad(place, f"cannot read {e.filename}: {e.strerror}")


def _refuse_gap(gap: Path) -> Row:
    raise BadInput(explain_gap(gap))


def has_tasks(root: Path) -> bool:
    readers, _ = _find_tasks(root)
    return bool(readers)


def _find_tasks(root: Path) -> tuple[dict[Path, Callable[[], Row]], list[Path]]:
    """Map each task's folder to the function that reads it. A task's files belong to the first layout that fits.

    The files outside of exercises and packages are returned too.
    """
    readers: dict[Path, Callable[[], Row]] = {}
    for folder in exercism.find_exercises(root):
        readers[folder] = partial(exercism.read_exercise, folder)

    files = _drop_files_of(readers, list_files(root))
    for folder in kattis.find_packages(files):
        readers[folder] = partial(kattis.read_package, folder, _name_task(folder, root))

    files = _drop_files_of(readers, files)
    by_stem = case_folders.index_by_stem(files)
    for folder, inputs in case_folders.find_inputs(files, root).items():
        readers[folder] = partial(case_folders.read_task, folder, _name_task(folder, root), inputs, by_stem)
    return {folder: readers[folder] for folder in drop_aliases(readers)}, files


def _drop_files_of(folders: Container[Path], files: list[Path]) -> list[Path]:
    return [file for file in files if not any(parent in folders for parent in file.parents)]


def _name_task(folder: Path, root: Path) -> str:
    return root.resolve().name if folder == root else folder.relative_to(root).as_posix()
