"""Free ports, and temporary folders that leave room for the sockets inside, whatever $TMPDIR is."""

from __future__ import annotations

import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from haloforge.actors.generator import choose_folder_with_room
from haloforge.core.errors import BadInput
from haloforge.engine import launch
from haloforge.processes import sockets


@pytest.mark.parametrize("inside", [sockets.RAY_SOCKET_FOLDER[1], len("/vllm-12345678") + launch.SOCKET_NAME_LENGTH])
def test_a_socket_can_be_made_although_tmpdir_is_long(tmp_path, monkeypatch, inside):
    long = tmp_path / ("x" * 60)
    long.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(long))
    folder = Path(sockets.make_socket_folder("haloforge-ray-", inside))
    try:
        assert folder.parent == Path("/tmp")
        with socket.socket(socket.AF_UNIX) as made:
            made.bind(str(folder / ("s" * (inside - 1))))
    finally:
        for file in folder.iterdir():
            file.unlink()
        folder.rmdir()


def test_a_short_tmpdir_is_used_and_where_none_will_do_the_remedy_is_named(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    folder = Path(sockets.make_socket_folder("h-", 2))
    assert folder.parent == tmp_path
    with pytest.raises(BadInput, match="export TMPDIR=<a shorter path>"):
        sockets.make_socket_folder("h-", 100)


def test_a_port_that_nothing_has_bound_yet_is_not_given_to_another_command():
    [port] = sockets.find_free_ports(1)
    code = (
        f"from haloforge.processes import sockets as s; s.PRIVATE_PORTS = [{port}] * 100; print(s.find_free_ports(1))"
    )
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "[]\n"
    socket.create_server(("127.0.0.1", port)).close()


def test_adapters_lie_in_memory_only_where_two_of_them_fit(monkeypatch):
    free = {"/dev/shm": 64 << 20, "/tmp": 1 << 20}
    monkeypatch.setattr("shutil.disk_usage", lambda folder: type("Usage", (), {"free": free[str(folder)]}))
    places = [Path("/dev/shm"), Path("/tmp")]
    assert choose_folder_with_room(places, 30 << 20) == places[0]
    assert choose_folder_with_room(places, 74 << 20) == places[1]
