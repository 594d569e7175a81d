"""A folder is recognised by its bytes, which are read once."""

from __future__ import annotations

import hashlib
import os
import shutil
import time
from pathlib import Path

import pytest

from haloforge.core import fingerprints
from haloforge.core.fingerprints import fingerprint, has_fingerprint
from haloforge.migrations.models import fingerprint_by_sizes

pytestmark = pytest.mark.usefixtures("home")
FILES = {"config.json": b"{}", "chat_template.jinja": b"{{ a }}", "model.safetensors": bytes(1000)}


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "model").mkdir()
    for name, content in FILES.items():
        (tmp_path / "model" / name).write_bytes(content)
    return tmp_path / "model"


@pytest.fixture
def reads(monkeypatch):
    """The names of the files that are read. The weights count as large, and as old enough to be remembered."""
    names, digest = [], hashlib.file_digest
    monkeypatch.setattr(hashlib, "file_digest", lambda f, kind: names.append(Path(f.name).name) or digest(f, kind))
    monkeypatch.setattr(fingerprints, "REMEMBERED_BYTES", 1000)
    monkeypatch.setattr(fingerprints, "CLOCK_TICK_S", 0)
    return names


@pytest.mark.parametrize("name", FILES)
def test_one_other_byte_in_any_file_makes_another_model_and_another_place_does_not(folder, name):
    copy = shutil.copytree(folder, folder.with_name("copy"))
    assert has_fingerprint(copy, fingerprint(folder))
    (copy / name).write_bytes(FILES[name][:-1] + b"!")
    assert not has_fingerprint(copy, fingerprint(folder))
    assert not has_fingerprint(copy / "missing", fingerprint(folder))


def test_weights_are_read_again_only_after_a_change_even_one_that_keeps_their_size_and_date(folder, reads):
    weights, first = folder / "model.safetensors", fingerprint(folder)
    assert fingerprint(folder) == first
    assert reads.count(weights.name) == 1
    before = weights.stat()
    time.sleep(0.02)  # a tick of the kernel's clock
    weights.write_bytes(b"\1" * 1000)
    os.utime(weights, ns=(before.st_atime_ns, before.st_mtime_ns))
    assert fingerprint(folder) != first


def test_a_file_that_was_just_written_is_not_remembered(folder, reads, monkeypatch):
    monkeypatch.setattr(fingerprints, "CLOCK_TICK_S", 3600)
    assert fingerprint(folder) == fingerprint(folder)
    assert reads.count("model.safetensors") == 2


def test_a_torn_note_or_a_home_that_cannot_be_written_costs_only_time(folder, reads, home):
    first = fingerprint(folder)
    (note,) = (home / "cache/digests").iterdir()
    note.write_text(note.read_text()[:30])
    assert fingerprint(folder) == first
    shutil.rmtree(home)
    home.touch()
    assert fingerprint(folder) == first


def test_the_fingerprint_by_sizes_is_the_released_one(folder):
    assert fingerprint_by_sizes(folder) == "b00cbdba207ccbf0"
