"""Files that other processes read or write at the same time, and what is left of them when a writer is killed."""

from __future__ import annotations

import errno
import os
import signal
import subprocess
import sys
import threading
from contextlib import closing
from pathlib import Path

import pytest

from haloforge.core import files
from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.files import (
    FileLock,
    LockHeld,
    RowFile,
    find_lock_holder,
    hold_output,
    make_folder,
    name_this_process,
    replace_file,
    replace_files,
    stop_on_disk_error,
    write_text,
)


def killed(code: str, *arguments: object) -> None:
    """Run Python code that ends in a SIGKILL of its own process."""
    lines = "import os, signal, sys; from pathlib import Path; from haloforge.core.files import *\n"
    end = "\nos.kill(os.getpid(), signal.SIGKILL)"
    done = subprocess.run([sys.executable, "-c", lines + code + end, *map(str, arguments)])
    assert done.returncode == -signal.SIGKILL


def test_a_file_is_the_earlier_one_until_the_new_one_is_whole(tmp_path):
    file = tmp_path / "file"
    write_text(file, "earlier")
    with replace_file(file) as new:
        new.write("new")
        new.flush()
        assert file.read_text() == "earlier"
    assert file.read_text() == "new"
    with pytest.raises(ZeroDivisionError), replace_file(file) as new:
        new.write(str(1 // 0))
    assert [path.read_text() for path in tmp_path.iterdir()] == ["new"], "an error leaves nothing beside the file"


def test_a_killed_writer_leaves_the_earlier_file_and_the_next_one_cleans_up(tmp_path):
    file = tmp_path / "file"
    write_text(file, "earlier")
    killed("new = replace_file(Path(sys.argv[1])); new.__enter__().write('x' * 10**6)", file)
    assert file.read_text() == "earlier"
    write_text(file, "new")
    assert [path.read_text() for path in tmp_path.iterdir()] == ["new"]


def test_reading_rows_leaves_a_row_that_somebody_is_writing(tmp_path):
    file = tmp_path / "rows.jsonl"
    file.write_text('{"id": 1}\n{"id": ')
    rows = RowFile(file)
    assert list(rows.read()) == [{"id": 1}]
    assert file.read_text() == '{"id": 1}\n{"id": '
    rows.append({"id": 2})
    rows.close()
    assert file.read_text() == '{"id": 1}\n{"id": 2}\n'


def test_rows_that_were_appended_elsewhere_meanwhile_stay(tmp_path):
    first, second = RowFile(tmp_path / "rows.jsonl"), RowFile(tmp_path / "rows.jsonl")
    assert list(first.read()) == []
    second.append({"id": 1})
    second.close()
    first.append({"id": 2})
    assert list(second.read()) == [{"id": 1}, {"id": 2}]


def test_a_new_folder_replaces_the_earlier_one_only_when_it_is_finished(tmp_path):
    folder = tmp_path / "adapter"
    for text in ("earlier", "new"):
        with make_folder(folder) as aside:
            aside.mkdir()
            (aside / text).touch()
            assert text == "earlier" or (folder / "earlier").exists()
    assert [path for path in tmp_path.rglob("*") if path != folder] == [folder / "new"], "something is left over"


def half_a_folder(path: Path) -> None:
    path.mkdir()
    (path / "half").touch()
    raise OSError("no space left")


def test_a_folder_that_fails_half_way_leaves_the_earlier_one_alone(tmp_path):
    folder = tmp_path / "adapter"
    folder.mkdir()
    (folder / "earlier").touch()
    for shared in (False, True):
        with pytest.raises(OSError, match="no space"), make_folder(folder, shared) as aside:
            half_a_folder(aside)
        assert [path for path in tmp_path.rglob("*") if path != folder] == [folder / "earlier"]


def test_of_two_processes_that_make_a_shared_folder_the_first_to_finish_wins(tmp_path):
    folder = tmp_path / "home/model"
    with make_folder(folder, shared=True) as aside:
        aside.mkdir()
        (aside / "slow").touch()
        code = """
with make_folder(Path(sys.argv[1]), shared=True) as aside:
    aside.mkdir()
    (aside / "quick").touch()"""
        killed(code, folder)
    assert [path.name for path in folder.iterdir()] == ["quick"]
    assert list(folder.parent.iterdir()) == [folder]


def test_a_lock_names_its_holder_and_ends_with_it(tmp_path):
    file = tmp_path / ".lock"
    assert find_lock_holder(file) is None
    killed("lock = FileLock(Path(sys.argv[1])); lock.write('a killed process')", file)
    assert find_lock_holder(file) is None
    lock = FileLock(file)
    assert lock.read() == "a killed process"
    lock.write(name_this_process())
    assert find_lock_holder(file) == name_this_process()
    with pytest.raises(LockHeld, match=f"^pid {os.getpid()} on "):
        FileLock(file)
    lock.close()
    assert find_lock_holder(file) is None
    FileLock(file).close()


@pytest.mark.parametrize(
    ("words", "free", "raised"),
    [
        ("Error while serializing: I/O error: No space left on device (os error 28)", 1 << 30, RunStopped),
        ("unexpected pos 64 vs 0", 0, RunStopped),
        ("unexpected pos 64 vs 0", 1 << 30, RuntimeError),
    ],
)
def test_a_librarys_own_error_for_a_full_disk_is_recognised(tmp_path, monkeypatch, words, free, raised):
    monkeypatch.setattr(files, "measure_free_disk", lambda _: free)
    advice = f"cannot write {tmp_path}: No space left on device; make room"
    with pytest.raises(raised, match=advice if raised is RunStopped else words), stop_on_disk_error(tmp_path):
        raise RuntimeError(words)


def test_two_writers_of_one_file_take_turns(tmp_path):
    path = tmp_path / "rows.jsonl"
    second = threading.Thread(target=write_text, args=(path, "second\n"))
    with replace_file(path) as first:
        first.write("the first, which is longer\n")
        first.flush()
        second.start()
        second.join(0.2)
        assert not path.exists()
    second.join()
    assert (path.read_text(), os.listdir(tmp_path)) == ("second\n", ["rows.jsonl"])


def test_an_output_has_one_holder_at_a_time_and_a_killed_one_does_not_count(tmp_path):
    path = tmp_path / "rows.jsonl"
    killed("held = hold_output(Path(sys.argv[1])); held.__enter__()", path)
    with hold_output(path), pytest.raises(BadInput, match=f"another command is writing {path}"), hold_output(path):
        pass
    assert os.listdir(tmp_path) == []


def test_a_full_disk_names_the_file_and_replaces_none_of_those_that_belong_together(tmp_path):
    def fill_disk():
        yield "new"
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    write_text(tmp_path / "a", "old")
    with pytest.raises(RunStopped, match=f"cannot write {tmp_path}/b: No space"), stop_on_disk_error():
        replace_files({tmp_path / "a": ["new"], tmp_path / "b": fill_disk()})
    assert ((tmp_path / "a").read_text(), os.listdir(tmp_path)) == ("old", ["a"])


def test_the_next_maker_of_a_shared_folder_removes_what_a_killed_one_left(tmp_path):
    folder = tmp_path / "copy"
    killed("made = make_folder(Path(sys.argv[1]), shared=True); made.__enter__().mkdir()", folder)
    with make_folder(folder, shared=True) as first, make_folder(folder, shared=True) as second:
        first.mkdir()
        second.mkdir()
    assert os.listdir(tmp_path) == ["copy"]


def append_row(path):
    with closing(RowFile(path)) as rows, Path("/dev/full").open("wb") as full:
        rows.open()
        os.dup2(full.fileno(), rows._file.fileno())
        rows.append({"id": 1})


def write_folder(path):
    with make_folder(path):
        Path("/dev/full").write_text("x")


@pytest.mark.parametrize("write", [append_row, write_folder])
def test_a_full_disk_names_the_file_also_when_closing_it_fails_again(tmp_path, write):
    with pytest.raises(RunStopped, match=f"cannot write {tmp_path}/a: No space"), stop_on_disk_error():
        write(tmp_path / "a")
