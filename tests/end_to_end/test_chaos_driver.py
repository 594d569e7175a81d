"""`make chaos`: real runs lose their driver, Ray or their disk, and end as undisturbed ones do."""

from __future__ import annotations

import os
import subprocess
from contextlib import suppress
from itertools import product

import pytest

from tests.support.chaos import (
    DRIVER,
    HEAD,
    OPTIONS,
    RAYLET,
    STAGES,
    end_and_compare,
    heal_from,
    wait_for_verdicts,
)
from tests.support.whole_runs import (
    command,
    finish,
)

pytestmark = pytest.mark.xdist_group("runs")


@pytest.mark.long
@pytest.mark.timeout(2400)
def test_with_a_parent_it_outlives_its_driver_and_ray_in_each_stage(small_base):
    heal_from(small_base, "ray", list(product((DRIVER, HEAD, RAYLET), STAGES)), "--keep-going", "--fresh")


@pytest.mark.long
@pytest.mark.xdist_group("full disk")
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to mount a small disk")
def test_a_disk_that_fills_or_turns_read_only_ends_the_run_with_one_message_and_nothing_is_lost(small_base, tmp_path):
    run = tmp_path / "disk"

    def begin():
        process = command(small_base, *OPTIONS, "--output", str(run))
        wait_for_verdicts(run, process, 30)
        return process

    def assert_stops(process, words):
        said = finish(process, 3)
        assert words in said.splitlines()[-1]
        assert "Traceback" not in said

    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "none", tmp_path], check=True)
    try:
        process = begin()
        with suppress(OSError):
            (tmp_path / "filler").write_bytes(bytes(64 << 20))
        assert_stops(process, "No space left on device; make room")
        (tmp_path / "filler").unlink()
        process = begin()
        subprocess.run(["mount", "--bind", "-o", "ro", run, run], check=True)
        assert_stops(process, "Read-only file system; make it writable")
        subprocess.run(["umount", run], check=True)
        end_and_compare(run, begin(), small_base)
    finally:
        subprocess.run(["umount", "--lazy", "--recursive", tmp_path])
