"""Converts rows of a public dataset to prompts with tests for RAFT, or to questions with answers for SFT.

An SFT row also has its conversation as one text, rendered in a common chat template. That is for other trainers:
haloforge trains on `messages`, with the model's own template.
"""

from __future__ import annotations

import difflib
import logging
import os
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Literal

from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.files import format_json_line, replace_file
from haloforge.core.ownership import has_only_rows, require_own_file
from haloforge.core.records import Task, Turn
from haloforge.data.hub import HubSource, fetch_file, fetch_files
from haloforge.data.reasons import Reasons
from haloforge.data.sets import SETS, DataSet
from haloforge.judge.api.answers import extract_code
from haloforge.judge.api.importers import (
    add_solution,
    find_source,
    is_conversation,
    is_data_file,
    is_saved_set,
    list_distinct_files,
    list_source_files,
    parse_prompt,
    parse_turns,
    read_rows,
    read_source_rows,
    rebase_paths,
)
from haloforge.judge.api.tasks import EVALUATION_KEY, Row, format_messages, format_prompt_row, get_subject

log = logging.getLogger("haloforge")

Format = Literal["prompts", "sft"]
QWEN_SYSTEM = "You are Qwen, created by Alibaba Cloud. You are a helpful assistant."
"""What Qwen2.5's template puts in front of a conversation without a system text."""
_KEPT_FIELDS = ("category", "difficulty", "tags", "rating", "platform", "contest_date")


@dataclass(frozen=True, slots=True)
class PreparedData:
    rows: int
    """The number of rows that were written."""
    left_out: Reasons
    format: Format
    incomplete: int = 0
    """The number of tasks for which the dataset has more tests than were written."""


def find_set(name: str) -> DataSet:
    """Return the set of that name. Raises BadInput, with the nearest names, if there is none."""
    if name in SETS:
        return SETS[name]
    close_matches = difflib.get_close_matches(name.lower().replace("-", "_"), SETS, n=1, cutoff=0.5)
    suggestion = f"; did you mean {close_matches[0]}?" if close_matches else ""
    raise BadInput(f"there is no data set {name!r}{suggestion}; the sets are {', '.join(SETS)}")


def prepare_data(
    name: str,
    output: Path,
    *,
    format: Format | None = None,
    split: str | None = None,
    limit: int | None = None,
    input: str | None = None,
    template: str = "chatml",
    system_prompt: str | None = None,
    all_tests: bool = False,
) -> PreparedData:
    """Write the rows of a dataset to `output`, atomically. Downloads are kept even if that fails.

    Images are written to a folder beside `output`.

    Args:
        format: by default "sft" if the dataset has answers that may be trained on, and otherwise "prompts".
        split: by default the first one, which is the training split if there is one.
        input: a local file of the dataset, or a folder with its files, to use instead of the Hub.
        template: the chat template for the `text` field of SFT rows.
        all_tests: also fetch the tests that the dataset keeps in separate files.
    """
    require_own_file(output, lambda file: has_only_rows(file, _is_prepared), [Path(input)] if input else [])

    data, split = _find_set_and_split(name, split)
    format = format or _choose_format(data, split)
    if data.has_images and format == "sft":
        raise BadInput(f"{name} has questions about images, which sft train does not read: use --format prompts")
    source_set = data
    if format == "sft" and data.sft_rows and split in data.sft_rows.splits:
        source_set = data.sft_rows

    left_out = Reasons()
    metadata = _describe_set(name, data, split)
    further_tests = FurtherTests(source_set, split, input, all_tests)
    written: set[str] = set()
    output.parent.mkdir(parents=True, exist_ok=True)
    with replace_file(output) as file:
        for place, folder, row in _read_usable_rows(source_set, split, input, left_out):
            try:
                if format == "prompts":
                    output_row = _make_prompt_row(
                        further_tests.add_tests(row), data, metadata, system_prompt, folder, output
                    )
                else:
                    output_row = _make_sft_row(row, data, metadata, template, system_prompt)
                key = output_row.get("text") or output_row["id"]  # an SFT row has no id
                if key in written:
                    raise BadInput("there already")
                written.add(key)
                file.write(format_json_line(output_row))
            except BadInput as e:
                left_out.add(str(e), place)
            if len(written) == limit:
                break

        if not written:
            message = f"nothing of {name} ({split}) can be used"
            if left_out.counts:
                [(reason, _)] = left_out.counts.most_common(1)
                message += f": {reason} ({left_out.first[reason]})"
            raise BadInput(message)
    return PreparedData(len(written), left_out, format, further_tests.missing)


def _choose_format(data: DataSet, split: str) -> Format:
    if split in data.for_evaluation or data.withholds_answers:
        return "prompts"
    return "sft" if data.has_answers or data.sft_rows else "prompts"


class FurtherTests:
    """Adds the tests that a set keeps in files of their own, or counts the rows that lack them."""

    def __init__(self, rows: DataSet, split: str, input: str | None, wanted: bool) -> None:
        self.missing = 0
        self._rows = rows
        self._split = split
        self._input = input
        self._is_wanted = wanted
        self._loaded_file = ""
        self._tests_by_problem: dict[str, list[Row]] = {}

    def add_tests(self, row: Row) -> Row:
        """Return the row with its further tests, if they are wanted. Raises BadInput if their file is missing."""
        name = self._rows.further_tests(row)
        if name is None:
            return row
        if not self._is_wanted:
            self.missing += 1
            return row

        if name != self._loaded_file:
            self._loaded_file = ""
            self._tests_by_problem = {}
            for _, case in read_rows(self._find_file(name), "file of tests"):
                stdio_case = {"input": case["input"], "output": case["output"]}
                self._tests_by_problem.setdefault(str(case["problem_id"]), []).append(stdio_case)
            self._loaded_file = name

        own_tests = row["official_tests"] or []
        further_tests = self._tests_by_problem.get(str(row["id"]), [])
        return {**row, "official_tests": [*own_tests, *further_tests]}

    def _find_file(self, name: str) -> Path:
        source = self._rows.source(self._split)
        if self._input is None:
            return fetch_file(replace(source, files=(name,)), name)

        input_path = paths.find_input(self._input, "input")
        folder = input_path if input_path.is_dir() else input_path.parent
        for file in (folder / name, folder.parent / name):
            if file.is_file():
                return file
        raise BadInput(f"{folder} has no {name}, which --all-tests needs: download it from {source.repo}")


def tasks(
    name: str, split: str | None = None, input: str | None = None, unread: dict[str, str] | None = None
) -> Iterator[Task]:
    """Yield the tasks of a set, by default of its first split; rows that cannot be verified are left out.

    Args:
        unread: receives the place and reason of each task that is left out. Other arguments: see `prepare_data`.
    """
    data, split = _find_set_and_split(name, split)
    left_out = Reasons()
    for place, folder, row in _read_usable_rows(data, split, input, left_out):
        try:
            yield _make_task(row, data, _describe_set(name, data, split), None, folder)
        except BadInput as e:
            left_out.add(str(e), place)
            if unread is not None:
                unread[place] = str(e)

    if data.has_images and left_out.counts:
        reason, count = left_out.counts.most_common(1)[0]
        commonest = f"{count} of them: {reason} ({left_out.first[reason]})"
        log.warning("%d rows of %s are left out; %s", left_out.counts.total(), name, commonest)


def list_questions(name: str) -> Iterator[tuple[str, str]]:
    """Yield (id, subject) for each task in a set's evaluation splits, or in all splits if it has none."""
    data = find_set(name)
    for split in data.for_evaluation or data.splits:
        yield from ((f"{name}/{task.id}", get_subject(task)) for task in tasks(name, split))


def _find_set_and_split(name: str, split: str | None) -> tuple[DataSet, str]:
    data = find_set(name)
    if split in data.splits_without_answers:
        raise BadInput(f"the right answers of {name}'s split {split} are not public; use {' or '.join(data.splits)}")
    if split is not None and split not in data.splits:
        raise BadInput(f"{name} has no split {split!r}; its splits are {', '.join(data.splits)}")
    return data, split or next(iter(data.splits))


def is_for_evaluation(name: str, split: str | None = None) -> bool:
    """Whether nothing may be trained on this split, by default the first one. Raises BadInput if there is none."""
    data, split = _find_set_and_split(name, split)
    return split in data.for_evaluation


def _describe_set(name: str, data: DataSet, split: str) -> Row:
    """Return the metadata that every row of the split carries."""
    marked = {EVALUATION_KEY: True} if split in data.for_evaluation else {}
    return {"source": name, "split": split, "licence": data.licence, **marked}


def _is_prepared(row: Row) -> bool:
    """Whether the row has what `_describe_set` gives it. A row for SFT has that under `metadata`."""
    metadata = row.get("metadata", row)
    return isinstance(metadata, dict) and metadata.keys() >= {"source", "split", "licence"}


def _read_usable_rows(
    data: DataSet, split: str, input: str | None, left_out: Reasons
) -> Iterator[tuple[str, Path, Row]]:
    """Yield the rows that can be used, each with its place and the folder of its file."""
    for place, file, row in _read_rows(data, split, input):
        row_split = _find_split(data, row, file) if input else None
        if row_split not in (None, split):
            left_out.add(f"of the split {row_split}, and --split is {split}", place)
            continue
        try:
            converted = data.convert_row(row)
            if converted is None:
                left_out.add("not of a form that can be judged, or without an answer", place)
            else:
                yield place, file.parent, converted
        except BadInput as e:
            left_out.add(str(e), place)


def _find_split(data: DataSet, row: Row, file: Path) -> str | None:
    """Find the split of a row from --input: by the set's own rule, the row's `split`, or the file's name."""
    if split := data.find_split(row):
        return split
    if "train" not in data.splits:
        return None

    file_prefix = re.split(r"[-.]", file.name)[0]
    for name in (row.get("split"), file_prefix):
        if isinstance(name, str) and name in data.splits:
            return name
    return None


def _make_prompt_row(
    row: Row, data: DataSet, metadata: Row, system_prompt: str | None, folder: Path, output: Path
) -> Row:
    if data.has_images:
        row = rebase_paths(row, folder, output)
        folder = output.parent
    prompt_row = format_prompt_row(_make_task(row, data, metadata, system_prompt, folder))
    for image in prompt_row.get("images", ()):
        image["path"] = os.path.relpath(image["path"], output.parent)
    return prompt_row


def _read_rows(data: DataSet, split: str, input: str | None) -> Iterator[tuple[str, Path, Row]]:
    if data.read_split:
        for row in data.read_split(split, paths.find_input(input, "input") if input else None):
            yield str(row["id"]), Path(split), row
        return

    source = data.source(split)
    files = _list_local_files(find_source(input, "input"), source) if input else fetch_files(source)
    for file in files:
        for place, row in read_source_rows(file, "data set"):
            yield f"{file.name}, {place}", file, row


def _list_local_files(path: Path, source: HubSource) -> Sequence[Path]:
    """Return what to read. Of a folder, that is the files named as on the Hub, or else all files of rows."""
    if not path.is_dir():
        return list_source_files(path)
    if is_saved_set(path):
        return [path]
    names = [file.relative_to(path).as_posix() for file in list_distinct_files(path)]
    chosen = source.in_order(names) or sorted(name for name in names if is_data_file(name))
    if not chosen:
        raise BadInput(f"the folder {path} has no files with rows; expected parquet, JSON or CSV files")
    return [path / name for name in chosen]


def _make_task(row: Row, data: DataSet, set_metadata: Row, system_prompt: str | None, folder: Path = Path()) -> Task:
    """Make a task from a row. Relative image paths start at `folder`."""
    if data.has_images and not row.get("image"):
        raise BadInput("it has no image")
    task = parse_prompt(row, folder)
    task = add_solution(task) if data.has_answers else task
    if not task.has_checks:
        raise BadInput("it has no right answer" if data.has_images else "it has no tests")

    before = task.before
    if system_prompt and not before:
        before = (Turn("system", system_prompt),)
    row_metadata = {key: row[key] for key in _KEPT_FIELDS if row.get(key)}
    return replace(
        task, language=task.language or data.language, before=before, metadata={**row_metadata, **set_metadata}
    )


def _make_sft_row(row: Row, data: DataSet, set_metadata: Row, template: str, system_prompt: str | None) -> Row:
    if is_conversation(row.get("messages")):
        turns = parse_turns(row["messages"], "messages")
    else:
        task = _make_task(row, data, set_metadata, None)
        if not task.reference:
            raise BadInput("it has no right answer")
        code = extract_code(task.reference, task.language).code or task.reference
        fence = f"```{task.language or ''}\n{code.rstrip()}\n```"
        turns = (*task.before, Turn("user", task.text), Turn("assistant", fence))

    if any(turn.calls for turn in turns):
        raise BadInput("it has tool calls, which only a model's own chat template can write")
    if system_prompt and turns[0].role != "system":
        turns = (Turn("system", system_prompt), *turns)
    row_metadata = {key: row[key] for key in ("difficulty", "tags") if row.get(key)}
    return {
        "messages": format_messages(turns),
        "text": TEMPLATES[template](turns),
        "metadata": {**row_metadata, **set_metadata},
    }


def list_sets(images_only: bool = False) -> Iterable[str]:
    """Yield a line for each set."""
    chosen = {name: data for name, data in SETS.items() if data.has_images or not images_only}
    width = max(map(len, chosen))
    for name, data in chosen.items():
        use = "evaluation only" if {*data.splits} <= {*data.for_evaluation} else "training"
        yield f"{name:<{width}}  {use:<15}  {data.description}; {', '.join(data.splits)}; {data.licence}"


def chatml(turns: Sequence[Turn]) -> str:
    return "".join(f"<|im_start|>{turn.role}\n{turn.text}<|im_end|>\n" for turn in turns)


def qwen(turns: Sequence[Turn]) -> str:
    return chatml(turns if turns[0].role == "system" else [Turn("system", QWEN_SYSTEM), *turns])


def llama(turns: Sequence[Turn]) -> str:
    parts = (f"<|start_header_id|>{turn.role}<|end_header_id|>\n\n{turn.text}<|eot_id|>" for turn in turns)
    return "<|begin_of_text|>" + "".join(parts)


TEMPLATES: dict[str, Callable[[Sequence[Turn]], str]] = {"qwen": qwen, "llama": llama, "chatml": chatml}
