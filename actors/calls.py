"""Awaits calls to actors, and turns their failures into short haloforge errors that name the actor and its node."""

from __future__ import annotations

import asyncio
import dataclasses
import logging
import os
import re
import socket
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any

import ray
from ray import exceptions
from ray.exceptions import RayTaskError

from haloforge.core.cpus import count_cpus
from haloforge.core.errors import HaloforgeError, ProcessLost, RunStopped, find_first_error
from haloforge.engine.output import DEVICE_ERROR
from haloforge.hardware import devices
from haloforge.progress.terminal import summarise_error

log = logging.getLogger("haloforge")

LOST_WORKER_ERRORS = (
    exceptions.RayActorError,
    exceptions.ActorUnschedulableError,
    exceptions.TaskUnschedulableError,
    exceptions.WorkerCrashedError,
    exceptions.NodeDiedError,
    exceptions.ObjectLostError,
    exceptions.OutOfMemoryError,
    exceptions.GetTimeoutError,
)
"""Ray raises these when a process or a node is gone, or does not answer."""
FULL_STORE_ERRORS = (exceptions.ObjectStoreFullError, exceptions.OutOfDiskError)
CALL_TIMEOUT_S = 2 * 3600.0
"""The timeout of a call to a verifier or its node. `verify --cluster` has no watchdog that would notice a hang."""


async def await_result(call: Any, actor: str, timeout_s: float | None = None) -> Any:
    """Return the result of an actor's call. The remote traceback is logged at debug level.

    Raises:
        HaloforgeError: the one that the actor raised.
        ProcessLost: the actor died or did not answer in time, or its GPU failed.
        RunStopped: the actor raised any other exception.
    """
    try:
        async with asyncio.timeout(timeout_s):
            return await call
    except RayTaskError as e:
        log.debug("%s failed:\n%s", actor, e)
        if isinstance(e.cause, FULL_STORE_ERRORS):
            raise e.cause from None
        error = e.cause if isinstance(e.cause, HaloforgeError) else RunStopped(repr(e.cause))
        is_device_failure = type(error) is RunStopped and DEVICE_ERROR.search(str(error))
        error_class = ProcessLost if is_device_failure else type(error)
        raise error_class(f"{actor}{_describe_node(e)}: {error}") from None
    except LOST_WORKER_ERRORS as e:
        cause = str(e).partition("OOM kill reason")[0]  # pages of Ray's statistics follow
        raise ProcessLost(f"{actor} died: {' '.join(cause.split())}") from None
    except TimeoutError:
        raise ProcessLost(f"{actor} did not answer within {timeout_s} s") from None


@contextmanager
def translate_ray_errors() -> Iterator[None]:
    """Turn Ray's errors for a lost worker into ProcessLost, and those for a full object store into RunStopped."""
    try:
        yield
    except Exception as group:
        error = find_first_error(group)
        if isinstance(error, FULL_STORE_ERRORS):
            raise RunStopped(
                "Ray's object store is full, and so is the disk behind it: make room in /dev/shm and in the temporary "
                "folder, and run the same command again; it continues from here"
            ) from error
        if isinstance(error, LOST_WORKER_ERRORS):
            raise ProcessLost(f"a worker of Ray died: {summarise_error(error)}") from error
        raise


@asynccontextmanager
async def run_in_background() -> AsyncIterator[Callable[[Coroutine[Any, Any, None]], None]]:
    """Yield a function that starts background tasks, which are cancelled when the block ends.

    Their errors are only logged: if an actor or the head is gone, the foreground work will notice and report it.
    """
    tasks: list[asyncio.Task[None]] = []
    try:
        yield lambda work: tasks.append(asyncio.create_task(work))
    finally:
        for task in tasks:
            task.cancel()
        for outcome in await asyncio.gather(*tasks, return_exceptions=True):
            if isinstance(outcome, Exception):
                log.debug("work in the background had failed: %r", outcome)


def _describe_node(error: RayTaskError) -> str:
    """Return " on node IP" for a failed call. Ray names the node only in the first line of the remote traceback."""
    match = re.search(r"\(pid=\d+, ip=([^,)]+)", str(error))
    return f" on node {match[1]}" if match else ""


STATUS_GROUP = "status"
"""Status calls use this concurrency group, so that an actor answers them while it is busy."""


def is_held_out(sample_id: str, cycle: int) -> bool:
    return sample_id.startswith(f"{cycle}/eval/")


def format_call_name(verb: str, sample_id: str, cycle: int) -> str:
    """Return the name that Ray's dashboard shows for a call about this sample."""
    return f"{verb}{' held out' if is_held_out(sample_id, cycle) else ''} · cycle {cycle}"


def describe_gpus() -> list[dict[str, Any]]:
    """Return this node's GPUs as dicts with the fields of `devices.Gpu`."""
    return [dataclasses.asdict(gpu) for gpu in devices.detect_gpus()]


def describe_process() -> dict[str, Any]:
    """Describe the calling process: its node, pid, code digest, package versions and compilers."""
    from haloforge.judge.api.machine import read_tool_versions
    from haloforge.run.versions import collect_versions

    software = collect_versions()
    return {
        "host": socket.gethostname(),
        "node": ray.util.get_node_ip_address(),
        "pid": os.getpid(),
        "cpus": count_cpus(),
        "code": software["code"],
        "versions": software,
        "tools": read_tool_versions(),
    }
