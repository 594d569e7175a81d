"""MBPP's splits as tasks, its solutions as rows to fine-tune on, and the settings of the studies on it."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from benchmarks.learning.studies import Study, read_public_set
from haloforge.data.files import write_rows
from haloforge.judge.importers.task_files import parse_prompt
from haloforge.judge.tasks.hints import name_function
from haloforge.judge.tasks.values import Row

CONFIG, SFT_CONFIG = (Path(__file__).with_name(name) for name in ("mbpp.yaml", "mbpp_sft.yaml"))


def list_tasks(split: str) -> list[Row]:
    """In MBPP's own shape, by which haloforge knows the set."""
    return [
        {"task_id": int(row["id"].rpartition("/")[2]), "text": row["prompt"], "code": row["code"]}
        | {"test_list": row["tests"].splitlines()}
        for row in read_public_set("mbpp")
        if row["split"] == split
    ]


def list_solutions(split: str) -> list[Row]:
    return [
        {"prompt": name_function(parse_prompt(row)).text, "completion": f"```python\n{row['code'].strip()}\n```"}
        for row in list_tasks(split)
    ]


def write_tasks(folder: Path, split: str) -> Path:
    write_rows(file := folder / f"{split}.jsonl", list_tasks(split), folder)
    return file


def fine_tune(study: Study, name: str, rows: Iterable[Row], *options: str) -> Path:
    """The folder of the fine-tuning."""
    data, output = study.folder / f"{name}.jsonl", study.folder / name
    write_rows(data, rows, study.folder)
    study.run(f"fine-tune {name}", "sft", "train", "--config", SFT_CONFIG, "--data", data, *options, "--output", output)
    return output
