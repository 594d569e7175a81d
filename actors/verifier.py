"""The verifier: a Ray actor that builds and tests answers in a sandbox, and the driver's handle to it."""

from __future__ import annotations

import os
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Any, NamedTuple

import ray

from haloforge.actors.calls import CALL_TIMEOUT_S, STATUS_GROUP, await_result, describe_process
from haloforge.actors.cluster import Node, check_code, pin_to_node
from haloforge.core.records import Answer, VerifyResult
from haloforge.judge.api.provenance import Access, Relay, announce
from haloforge.judge.api.tasks import get_kind
from haloforge.judge.api.verdicts import Judge
from haloforge.judge.api.verifiers import CustomCode, install_code

NICENESS = 5
"""With this niceness, an engine gets about three quarters of a core that it shares with a verifier."""
MAX_CALL_S = 0.2
"""After this many seconds a call starts no further answer, so that answers do not queue up after a slow one."""


class _CurrentAnswer(NamedTuple):
    id: str
    started: float


class VerifierActor:
    """Verifies one call's answers at a time, and reports its status from another thread."""

    def __init__(
        self, kind: str, arguments: dict[str, Any], name: str, code: Mapping[str, CustomCode] | None = None
    ) -> None:
        """`code` holds the source files of a user's own verifier class."""
        os.nice(NICENESS)
        self._code = code or {}
        self._kind = kind
        self._arguments = {"max_workers": 1, **arguments}
        self._name = name
        self._node = ray.util.get_node_ip_address()
        self._relay = Relay()

        self._verified = 0
        self._busy_s = 0.0
        self._current: _CurrentAnswer | None = None

    def __repr__(self) -> str:
        return self._name

    @cached_property
    def _judge(self) -> Judge:
        """Built on first use, because Ray would wrap an error that the constructor raises."""
        install_code(self._code)
        return Judge(self._kind, self._arguments)

    def describe(self) -> dict[str, Any]:
        return {"level": self._judge.verifier.level} | describe_process()

    def verify(self, answers: Sequence[Answer]) -> tuple[list[VerifyResult], float, list[Access]]:
        """Verify answers until MAX_CALL_S is up, and at least one. A reward function's batch is always scored whole.

        Returns:
            The verdicts, the seconds spent, and the files that the user's code has opened.
        """
        start = time.monotonic()
        is_scored = get_kind(answers[0].task).is_scored
        batches = [answers] if is_scored else [[answer] for answer in answers]

        results: list[VerifyResult] = []
        for batch in batches:
            self._current = _CurrentAnswer(batch[0].id, started=time.monotonic())
            try:
                if is_scored:
                    results += self._judge.score(batch)
                else:
                    results += [self._judge.verify(answer) for answer in batch]
            finally:
                self._current = None
            if time.monotonic() - start > MAX_CALL_S:
                break

        results = [replace(result, metadata={**result.metadata, "node": self._node}) for result in results]
        seconds = time.monotonic() - start
        self._verified += len(results)
        self._busy_s += seconds
        return results, seconds, self._relay.take()

    @ray.method(concurrency_group=STATUS_GROUP)
    def status(self) -> dict[str, Any]:
        current = self._current  # read once, because `verify` changes it meanwhile
        return {
            "doing": f"verify {current.id}" if current else "idle",
            "since_s": time.monotonic() - current.started if current else None,
            "verified": self._verified,
            "busy_s": self._busy_s,
        }


class RayVerifier:
    """The driver's handle to one `VerifierActor`. Errors are those of `await_result`."""

    def __init__(
        self, name: str, node: Node, cpus: float, kind: str, arguments: dict[str, Any], code: Mapping[str, CustomCode]
    ) -> None:
        self.name = name
        self.node = node
        self.cpus = cpus

        options = {**pin_to_node(node), "name": name, "num_cpus": cpus, "max_concurrency": 1}
        actor_class = ray.remote(concurrency_groups={STATUS_GROUP: 1})(VerifierActor)
        self._actor = actor_class.options(**options).remote(kind, arguments, name, code)

    async def start(self) -> dict[str, Any]:
        call = self._actor.describe.options(name="start verifier").remote()
        description = await await_result(call, self.name, CALL_TIMEOUT_S)
        check_code(self.name, description)
        return description

    async def verify(self, answers: Sequence[Answer], call: str) -> tuple[list[VerifyResult], float]:
        pending = self._actor.verify.options(name=call).remote(answers)
        results, seconds, accesses = await await_result(pending, self.name, CALL_TIMEOUT_S)
        announce(accesses)
        return results, seconds

    def kill(self) -> None:
        ray.kill(self._actor)
