"""Two sandboxes that take turns are idle only while both sleep."""

from __future__ import annotations

import socket

from haloforge.judge import sandbox
from haloforge.judge.sandbox import Flavour, Limits
from haloforge.judge.sandbox.calls import SCRIPT

WAITS = "import os\nos.read(3, 1)\n"
WORKS = "import time\nwhile time.process_time() < 1.5:\n    pass\n"


def run_together(first_code, second_code):
    limits = Limits(cpu_s=10, wall_s=600)
    first_socket, second_socket = socket.socketpair()
    with (
        sandbox.box({"main.py": first_code}, limits, flavour=Flavour(())) as first,
        sandbox.box({"main.py": second_code}, limits, flavour=Flavour(())) as second,
    ):
        first.begin(f"{SCRIPT}:main", b"main.py", channel=first_socket)
        second.begin(f"{SCRIPT}:main", b"main.py", channel=second_socket)
        return first.finish_with(second, idle_s=0.7, longest_s=300)


def test_a_sandbox_is_not_idle_while_its_partner_works():
    assert [outcome.ok for outcome in run_together(WAITS, WORKS)] == [True, True]


def test_two_sandboxes_that_wait_for_each_other_are_ended():
    assert [outcome.ended_by for outcome in run_together(WAITS, WAITS)] == [sandbox.WALL_LIMIT] * 2
