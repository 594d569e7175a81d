"""Interrupts a migration, and shows what it has left."""

from __future__ import annotations

import itertools
import shutil
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.paths import ROOT


class Killed(BaseException):
    """Stands for SIGKILL: no `except` of haloforge catches it."""


@contextmanager
def fail_at_write(number, error=None):
    """Raise `error`, or Killed, in place of the n-th replacement or removal of a file, counted from 1."""
    count = itertools.count(1)

    def interrupt(change):
        def change_or_fail(path, *arguments, **options):
            is_cleanup = change.__name__ == "unlink" and path.suffix in (".part", ".lock")
            if not is_cleanup and next(count) == number:
                raise error or Killed()
            return change(path, *arguments, **options)

        return change_or_fail

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Path, "replace", interrupt(Path.replace))
        patch.setattr(Path, "unlink", interrupt(Path.unlink))
        yield


def read_tree(folder):
    """The content of every file under a folder, by relative name."""
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def copy_sample(name, folder):
    """Copy a folder of tests/migrations/samples/ into `folder`, and return that."""
    return shutil.copytree(ROOT / "tests/migrations/samples" / name, folder, dirs_exist_ok=True)
