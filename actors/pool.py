"""Distributes answers over the verifier actors, and reassigns those that a slow or dead verifier holds.

A verdict depends only on its answer, so any verifier may repeat another's work, and the first verdict counts.
"""

from __future__ import annotations

import asyncio
import itertools
import logging
import math
import time
from collections import deque
from collections.abc import Coroutine, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from ray.exceptions import RayError

from haloforge.actors.calls import format_call_name
from haloforge.actors.cluster import Node, is_alive
from haloforge.actors.task_data import send_data
from haloforge.actors.verifier import RayVerifier
from haloforge.core.errors import HaloforgeError, MissingTool, ProcessLost
from haloforge.core.records import INFRA_ERROR, Answer, Sample, Task, VerifyResult
from haloforge.judge.api.tasks import get_kind
from haloforge.judge.api.verifiers import collect_code

log = logging.getLogger("haloforge")

PIPELINE_DEPTH = 2
"""A verifier holds this many calls, one running and one queued, so that it never waits for the driver."""
MAX_ATTEMPTS = 3
"""An answer is tried this many times before it gets `infra_error`. A verifier's start is tried as many times."""
BATCH_S = 0.02
"""A call carries as many answers as its verifier usually finishes in this many seconds."""
MAX_BATCH = 256
OVERDUE_FACTOR = 10
"""An idle verifier repeats work that another node has held for this many times the idle one's mean verdict time."""
OVERDUE_S = 2.0
"""No work is overdue before this many seconds."""


@dataclass(eq=False)
class _Request:
    """An answer that is waiting for its verdict."""

    answer: Answer
    call: str
    verdict: asyncio.Future[VerifyResult]
    batch: object = None
    """A marker object shared by all answers that must reach a reward function in the same call."""
    faults: int = 0
    sent_at: float = 0.0
    nodes: list[str] = field(default_factory=list)
    """The ids of the nodes that are working on it."""


@dataclass(eq=False)
class _Worker:
    """A verifier with the calls that it has not answered yet."""

    verifier: RayVerifier
    calls: list[list[_Request]] = field(default_factory=list)
    mean_s: float = BATCH_S
    """A moving average of this verifier's seconds per verdict."""

    @property
    def batch_size(self) -> int:
        seconds_each = max(self.mean_s, BATCH_S / MAX_BATCH)
        return max(1, int(BATCH_S / seconds_each))


class VerifierPool:
    """Implements the loop's Verifier protocol with actors spread over the cluster.

    Args:
        places: one verifier is started on the node of each entry.
        cpus: the CPUs that each verifier reserves in Ray; by default 1.
    """

    def __init__(
        self, places: Sequence[Node], kind: str, arguments: dict[str, Any], cpus: Sequence[float] | None = None
    ) -> None:
        self.kind = kind
        self.arguments = arguments
        self.code = collect_code(kind, arguments)
        self.fingerprints: dict[str, Mapping[str, Any] | None] = {}
        """Each node's tool fingerprint by address, for the verdict cache. The caller that surveys a node adds it."""

        self._numbers = itertools.count()
        shares = cpus or [1.0] * len(places)
        self._workers = [_Worker(self._create(node, share)) for node, share in zip(places, shares, strict=True)]
        self._starting = 0
        self._last_loss = ""

        self._waiting: deque[_Request] = deque()
        self._data_errors: dict[tuple[str, str], str | None] = {}
        """Per node and project or database: why the node cannot use it, "" if it can, None while unknown."""
        self._busy: dict[str, float] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._dispatch_scheduled = False
        self._retry_scheduled = False

    @property
    def size(self) -> int:
        return len(self._workers) + self._starting

    @property
    def slots(self) -> int:
        return max(1, PIPELINE_DEPTH * sum(worker.batch_size for worker in self._workers))

    def busy_seconds(self) -> dict[str, float]:
        return dict(self._busy)

    async def start(self) -> list[dict[str, Any]]:
        """Wait until all verifiers have started, and return their `describe_process`."""
        return await asyncio.gather(*(worker.verifier.start() for worker in self._workers))

    async def verify(self, sample: Sample, task: Task) -> VerifyResult:
        """Return the sample's verdict, or `infra_error` after repeated verifier errors.

        Raises:
            ProcessLost: no verifier is left.
        """
        answer = Answer(sample.text, task, id=sample.id)
        return await self.judge_answer(answer, format_call_name("verify", sample.id, sample.cycle))

    async def judge_answer(self, answer: Answer, call: str = "verify") -> VerifyResult:
        """Like `verify`, but for any answer. `call` is the name of the call in Ray's dashboard."""
        request = _Request(answer, call, asyncio.get_running_loop().create_future())
        self._waiting.append(request)
        self._schedule_dispatch()
        return await request.verdict

    async def score_batch(self, answers: Sequence[Answer]) -> list[VerifyResult]:
        """Give one task's answers to the reward function of one verifier, in one call."""
        loop = asyncio.get_running_loop()
        batch = object()
        requests = [_Request(answer, f"score {answer.task.id}", loop.create_future(), batch) for answer in answers]
        self._waiting.extend(requests)
        self._schedule_dispatch()
        return await asyncio.gather(*(request.verdict for request in requests))

    # ── starting and replacing ──────────────────────────────────────────────────────────────────────────────────

    def add(self, node: Node, cpus: float = 1.0) -> None:
        """Start one more verifier in the background. It gets work once it is ready."""
        self._starting += 1
        self._run(self._start_on(node, cpus))

    def _create(self, node: Node, cpus: float) -> RayVerifier:
        # Ray frees an actor's name only after it has noticed the death, so names are never reused.
        name = f"verifier@{node.ip}-{next(self._numbers)}"
        return RayVerifier(name, node, cpus, self.kind, self.arguments, self.code)

    async def _start_on(self, node: Node, cpus: float) -> None:
        try:
            for _ in range(MAX_ATTEMPTS):
                if not is_alive(node):
                    self._last_loss = f"node {node} is gone"
                    return
                verifier = self._create(node, cpus)
                with suppress(ProcessLost):
                    await verifier.start()
                    self._workers.append(_Worker(verifier))
                    return
            self._last_loss = f"verifiers on {node} die at their start"
        except HaloforgeError as e:
            self._last_loss = str(e)
        finally:
            self._starting -= 1
        log.warning("one verifier less: %s", self._last_loss)

    def _replace(self, worker: _Worker) -> None:
        if worker in self._workers:  # each of a dead verifier's calls ends up here
            self._workers.remove(worker)
            log.warning("%s died; its answers are verified again", worker.verifier.name)
            worker.verifier.kill()
            self.add(worker.verifier.node, worker.verifier.cpus)

    # ── dispatching ─────────────────────────────────────────────────────────────────────────────────────────────

    def _run(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._finish)

    def _finish(self, task: asyncio.Task[None]) -> None:
        self._tasks.remove(task)
        if not task.cancelled():
            self._schedule_dispatch()

    def _schedule_dispatch(self) -> None:
        """Dispatch in the next turn of the event loop, so that answers which arrive together share a call."""
        if not self._dispatch_scheduled:
            self._dispatch_scheduled = True
            asyncio.get_running_loop().call_soon(self._dispatch)

    def _dispatch(self) -> None:
        self._dispatch_scheduled = False
        if not self.size:
            _fail(list(self._waiting), ProcessLost(f"{self._last_loss} and no verifier is left"))
            self._waiting.clear()

        self._deal_waiting()

        # A verifier that is still starting may be on a node that can use the data.
        if any(self._data_errors.values()) and not self._starting:
            self._fail_unverifiable()

        if self._tasks and not self._retry_scheduled:
            self._retry_scheduled = True
            asyncio.get_running_loop().call_later(OVERDUE_S / 2, self._retry_overdue)

    def _deal_waiting(self) -> None:
        """Send waiting requests to the least busy verifiers, the quickest first, until their pipelines are full."""
        fair_share = math.ceil(len(self._waiting) / max(1, len(self._workers)))
        available = list(self._workers)
        while self._waiting and available:
            worker = min(available, key=lambda worker: (len(worker.calls), worker.mean_s))
            if len(worker.calls) >= PIPELINE_DEPTH:
                break

            requests = self._take_batch(worker, limit=min(worker.batch_size, fair_share))
            if not requests:  # its node lacks the data for every waiting request
                available.remove(worker)
            self._send(worker, [request for request in requests if not request.verdict.done()])

    def _take_batch(self, worker: _Worker, limit: int) -> list[_Request]:
        """Take the next requests that the worker can verify.

        A request that met a fault may have caused it, so it is sent alone. A reward function's batch is taken whole.
        """
        taken: list[_Request] = []
        batch = self._waiting[0].batch
        if batch:
            while self._waiting and self._waiting[0].batch is batch:
                taken.append(self._waiting.popleft())
            return taken

        skipped: list[_Request] = []
        while self._waiting and len(taken) < limit:
            if taken and (taken[0].faults or self._waiting[0].faults):
                break
            request = self._waiting.popleft()
            if self._can_verify(worker, request):
                taken.append(request)
            else:
                skipped.append(request)
        self._waiting.extendleft(reversed(skipped))
        return taken

    def _can_verify(self, worker: _Worker, request: _Request) -> bool:
        return self._check_data(worker, request) == ""

    def _check_data(self, worker: _Worker, request: _Request) -> str | None:
        """Return why the worker's node cannot use the task's project or database, "" if it can, None while unknown.

        The first check starts to send the data to the node.
        """
        node = worker.verifier.node
        task = request.answer.task
        data_key = get_kind(task).identify_data(task)
        if not data_key:
            return ""

        if (node.id, data_key) not in self._data_errors:
            self._data_errors[node.id, data_key] = None
            self._run(self._send_data(node, data_key, task))
        return self._data_errors[node.id, data_key]

    async def _send_data(self, node: Node, data_key: str, task: Task) -> None:
        try:
            problem = await send_data(node, task)
        except (HaloforgeError, RayError, OSError) as e:
            problem = str(e)

        self._data_errors[node.id, data_key] = problem
        if problem:
            log.warning("%s gets no task that needs the files of %s: %s", node, task.id, problem)

    def _fail_unverifiable(self) -> None:
        """Fail the requests that no node can verify, which would otherwise wait forever."""
        for request in list(self._waiting):
            problems = [self._check_data(worker, request) for worker in self._workers]
            if all(problems):
                self._waiting.remove(request)
                error = MissingTool(f"no node with verifiers can verify {request.answer.task.id}: {problems[0]}")
                _fail([request], error)

    def _retry_overdue(self) -> None:
        self._retry_scheduled = False
        for worker in self._workers:
            self._duplicate_overdue(worker)
        self._schedule_dispatch()

    def _duplicate_overdue(self, worker: _Worker) -> None:
        """If the worker is idle, give it a copy of the requests that are overdue on other nodes."""
        if worker.calls or self._waiting:
            return
        overdue = itertools.islice(self._find_overdue(worker), worker.batch_size)
        self._send(worker, list(dict.fromkeys(overdue)))  # two other nodes may hold the same request

    def _find_overdue(self, worker: _Worker) -> Iterator[_Request]:
        """Yield the requests that other nodes have held for too long, and that this worker could verify."""
        node_id = worker.verifier.node.id
        sent_before = time.monotonic() - max(OVERDUE_S, OVERDUE_FACTOR * worker.mean_s)

        for other in self._workers:
            if other.verifier.node.id == node_id:
                continue
            for request in itertools.chain.from_iterable(other.calls):
                is_overdue = not request.verdict.done() and request.sent_at < sent_before
                if not is_overdue or node_id in request.nodes:
                    continue
                # A reward function may score part of a batch differently from the whole, so batches are not repeated.
                if self._can_verify(worker, request) and not request.batch:
                    yield request

    def _send(self, worker: _Worker, requests: list[_Request]) -> None:
        if not requests:
            return
        for request in requests:
            request.sent_at = time.monotonic()
            request.nodes.append(worker.verifier.node.id)
        worker.calls.append(requests)
        self._run(self._await_verdicts(worker, requests))

    async def _await_verdicts(self, worker: _Worker, requests: list[_Request]) -> None:
        verifier = worker.verifier
        try:
            results, seconds = await verifier.verify([request.answer for request in requests], requests[0].call)
            self._busy[verifier.name] = self._busy.get(verifier.name, 0.0) + seconds
            worker.mean_s += (seconds / len(results) - worker.mean_s) / 4
            for request, result in zip(requests, results, strict=False):  # unanswered requests are requeued below
                _resolve(request, result)
        except HaloforgeError as e:
            if isinstance(e, ProcessLost):
                self._replace(worker)
            for request in requests:
                _resolve(request, VerifyResult(success=False, reward=None, error=str(e), status=INFRA_ERROR))
        except Exception as e:  # Ray's own errors, such as a full object store, must reach the callers
            _fail(requests, e)

        # Requeue at the front, in their original order, the requests without a verdict that run nowhere else.
        worker.calls.remove(requests)
        for request in reversed(requests):
            request.nodes.remove(verifier.node.id)
            if not request.verdict.done() and not request.nodes:
                self._waiting.appendleft(request)

        if worker in self._workers:
            self._duplicate_overdue(worker)


def _resolve(request: _Request, result: VerifyResult) -> None:
    """Resolve the request with its verdict, unless that is an infrastructure fault with attempts left."""
    if request.verdict.done():
        return

    if result.status == INFRA_ERROR:
        request.faults += 1
        fault = result.error or result.details
        if request.faults < MAX_ATTEMPTS:
            log.warning("verifying %s: %s; trying again", request.answer.id, fault)
            return
        details = result.details if result.trust == "custom" else "lost to a verifier error"
        result = VerifyResult(success=False, reward=None, details=details, error=fault, status=INFRA_ERROR)
    request.verdict.set_result(result)


def _fail(requests: Sequence[_Request], error: Exception) -> None:
    for request in requests:
        if not request.verdict.done():
            request.verdict.set_exception(error)
