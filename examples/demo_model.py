"""The model and tasks of `make demo`, for the examples that run without Ray."""

from __future__ import annotations

from pathlib import Path
from tempfile import TemporaryDirectory

from haloforge.demo.builtin import ensure_practice
from haloforge.demo.languages import C
from haloforge.trainer.sft import run_sft


def demo() -> tuple[str, str, str]:
    """Return the paths of the model, its tasks, and others of the same kinds. Made on first use, in some minutes."""
    practice = ensure_practice(C)
    if not practice.is_built():
        practice.write_weights()
        with TemporaryDirectory(dir=practice.folder) as aside:
            Path(run_sft(practice.sft_job(), aside).model_dir).rename(practice.base)
    return str(practice.base), str(practice.folder / "prompts.jsonl"), str(practice.folder / "seen.jsonl")
