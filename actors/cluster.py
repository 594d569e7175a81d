"""Connects to a Ray cluster, or starts a local Ray that ends with this process."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import logging
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import ray
from ray.util.scheduling_strategies import NodeAffinitySchedulingStrategy

import haloforge
from haloforge.actors import ray_internals
from haloforge.actors.calls import CALL_TIMEOUT_S, await_result, translate_ray_errors
from haloforge.actors.connection_checks import check_joined, check_port_free, check_reachable
from haloforge.actors.working_dir import check_size
from haloforge.config import ClusterBlock
from haloforge.core import leash, paths
from haloforge.core.cpus import count_cpus
from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.usage_reports import turn_off_usage_reports
from haloforge.hardware import devices, formats
from haloforge.hardware.devices import Gpu
from haloforge.hardware.formats import Device
from haloforge.judge.api.provenance import digest_code
from haloforge.processes import sockets
from haloforge.progress.terminal import Terminated, is_debug_on, summarise_error

log = logging.getLogger("haloforge")

SETTLE_TIMEOUT_S = 5.0
"""Ray gets this many seconds to free the CPUs of actors that have just ended."""
GPU_TIMEOUT_S = 1800.0
"""A job waits this many seconds for the GPUs that it asks for. A new worker may first have to pull a large image."""
GC_THRESHOLD = 50_000
"""The driver's garbage collector threshold. At Python's default of 700 it keeps rescanning a cycle's samples."""
START_TIMEOUT_S = 180
"""Each component of a local Ray may take this many seconds to start. Ray's limits are too short on a busy machine."""
START_TIMEOUTS = {
    "RAY_gcs_server_port_wait_time_s": str(START_TIMEOUT_S),
    "RAY_raylet_start_wait_time_s": str(START_TIMEOUT_S),
    "RAY_worker_register_timeout_seconds": str(START_TIMEOUT_S),  # `ray.init` waits for ever if the first one is late
    "RAY_agent_register_timeout_ms": str(START_TIMEOUT_S * 1000),
    "RAY_DASHBOARD_SUBPROCESS_MODULE_WAIT_READY_TIMEOUT": str(START_TIMEOUT_S),
}
"""Ray reads its start-up limits from these variables. Values that the user has set are kept."""
SLOW_POLLING = {
    "METRICS_RECORD_INTERVAL_S": "60",  # the dashboard's own use of memory
    "REPORTER_UPDATE_INTERVAL_MS": "15000",  # the node's processes, which the dashboard asks for only this often
}
"""At Ray's five seconds, each of these takes about 1% of a core from a job on a CPU."""
CACHE_PATTERNS = ["__pycache__", "*.pyc"]


@dataclass(frozen=True)
class Node:
    id: str
    ip: str
    host: str
    cpus: int
    free_cpus: int
    """The CPUs that no actor or task has reserved."""
    gpus: int = 0
    """The GPUs that no actor or task has reserved."""
    taken_gpus: int = 0
    shows_calls: bool = True
    """Whether Ray's dashboard lists the calls to this driver's actors and tasks on the node."""

    def __str__(self) -> str:
        return f"{self.ip} ({self.host})"


@dataclass
class Cluster:
    namespace: str
    address: str
    """The host:port at which another driver can connect."""
    dashboard: str | None
    nodes: tuple[Node, ...]
    """The living nodes, the driver's first."""
    can_grow: bool = False
    """Other machines can join a running cluster, but not a Ray that the command has started for itself."""

    @property
    def here(self) -> Node:
        """The driver's node."""
        return self.nodes[0]

    def adopt(self, node: Node) -> Node:
        """Return a newly listed node with the same `shows_calls` as the driver's node."""
        return replace(node, shows_calls=self.here.shows_calls)

    def node(self, name: str | None, key: str, default: Node) -> Node:
        """Return the node with the address or host name `name`, or `default` if that is None.

        Raises:
            BadInput: there is no such node. The message names the setting `key` and lists the nodes.
        """
        if name is None:
            return default
        for node in self.nodes:
            if name in (node.ip, node.host, node.host.partition(".")[0]):
                return node
        raise BadInput(
            f"{key} is {name!r}, but the cluster has no such node; it has {', '.join(map(str, self.nodes))}: "
            "set it to one of these addresses or host names, or join that machine with cluster/join.sh"
        )

    async def wait_for_gpus(self, count: int, key: str) -> None:
        """Refresh `nodes` until they have `count` free GPUs, or raise BadInput that names the setting `key`."""
        deadline = time.monotonic() + GPU_TIMEOUT_S
        last_warning = None
        while (free := sum(node.gpus for node in self.nodes)) < count:
            unit = "GPUs" if count > 1 else "GPU"
            shortage = f"{key} asks for {count} {unit}, but Ray counts {free} free"
            if not self.can_grow or time.monotonic() >= deadline:
                raise BadInput(
                    f"{shortage}: run `haloforge doctor` on the machine with the GPU, or change that setting"
                )
            if shortage != last_warning:
                log.warning("%s: waiting for a worker, at most %.0f minutes", shortage, GPU_TIMEOUT_S / 60)
                last_warning = shortage

            await asyncio.sleep(1)
            self.nodes = tuple(map(self.adopt, await asyncio.to_thread(list_settled_nodes)))


@contextmanager
def connect(run: str, settings: ClusterBlock | None = None) -> Iterator[Cluster]:
    """Connect to the cluster of `cluster.address`, RAY_ADDRESS or this Ray job; without one, start a local Ray.

    A local Ray ends with this process, even if that is killed. Inside a job, actors import haloforge from the job's
    working directory or from the installation. Outside a job, the driver's code is uploaded.

    Raises:
        BadInput: the address does not answer, the token is wrong, or the dashboard's port is in use.
    """
    settings = settings or ClusterBlock()
    address = settings.address or os.environ.get("RAY_ADDRESS")
    joins_running_cluster = bool(address) or paths.is_in_job()
    debug = is_debug_on()
    namespace = f"haloforge-{run}"
    options: dict[str, Any] = {
        "namespace": namespace,
        "log_to_driver": debug,  # the actors' own output, such as vLLM's log
        "logging_level": "INFO" if debug else "ERROR",
    }

    if joins_running_cluster:
        if address:
            check_reachable(address, "cluster.address" if settings.address else "RAY_ADDRESS")
            check_joined(address)
            options["address"] = address
        if settings.dashboard_port:
            log.info("cluster.dashboard_port has no effect, because the cluster is running already")
        if not paths.is_in_job():
            options["runtime_env"] = _build_code_environment()
    else:
        _warn_of_running_head()
        if settings.dashboard_port:
            check_port_free(settings.dashboard_port)
            options["dashboard_port"] = settings.dashboard_port

    if joins_running_cluster:
        context = _init(options, address or "the job's own cluster")
        origin = "using the running cluster"
    else:
        context = _start_local(options)
        origin = "started here"
    gc.set_threshold(GC_THRESHOLD)

    try:
        dashboard = f"http://{context.dashboard_url}" if context.dashboard_url else None
        log.info("Ray: %s; dashboard: %s", origin, dashboard or "none")
        with translate_ray_errors():
            head = ray.get_runtime_context().gcs_address
            yield Cluster(namespace, head, dashboard, list_settled_nodes(), can_grow=joins_running_cluster)
    except (asyncio.CancelledError, KeyboardInterrupt, Terminated):
        raise  # skip the slow shutdown: the leash kills a local Ray, and a cluster removes a dead driver's actors
    except BaseException:
        ray.shutdown()
        raise
    ray.shutdown()


def _warn_of_running_head() -> None:
    if head := ray_internals.find_last_cluster():
        with contextlib.suppress(BadInput):  # that cluster is no longer running
            check_reachable(head, "its address")
            log.warning(
                "a Ray cluster runs at %s, but this command starts a second Ray, without that one's other machines: "
                "to use the cluster, put RAY_ADDRESS=%s before the command",
                head,
                head,
            )


def _init(options: dict[str, Any], address: str) -> Any:
    devices.move_amd_visibility()
    try:
        # Ray puts the driver's current folder on every worker's path, ahead of the uploaded code. On another
        # machine that folder may hold a different checkout.
        with contextlib.chdir("/") if "runtime_env" in options else contextlib.nullcontext():
            return ray.init(**options)
    except (OSError, RuntimeError, ValueError) as e:
        raise BadInput(
            f"cannot use the Ray cluster at {address}: {summarise_error(e)}; this machine must be one of its nodes: "
            "join it with cluster/join.sh, or submit the run with cluster/submit.sh"
        ) from e


def _start_local(options: dict[str, Any]) -> Any:
    """Start a Ray on this machine that ends with this process. If it fails to start, try once more.

    Raises RunStopped if the second try fails too.
    """
    devices.move_amd_visibility()
    turn_off_usage_reports()  # Ray's workers inherit this
    for variable, value in (START_TIMEOUTS | SLOW_POLLING).items():
        os.environ.setdefault(variable, value)
    os.environ.setdefault("RAY_worker_niceness", "0")  # at Ray's default of 15, a busy program takes 96% of a core
    if "RAY_DASHBOARD_STARTUP_TIMEOUT_S" not in os.environ:  # Ray reads this one when it is imported
        ray_internals.wait_for_dashboard(START_TIMEOUT_S)

    for is_last_try in (False, True):
        leash_name = leash.make_token()
        os.environ[leash_name] = "1"
        session_folder = sockets.make_socket_folder(*sockets.RAY_SOCKET_FOLDER)
        leash.kill_at_exit(leash_name, folders=(session_folder,))
        agent_ports = sockets.find_free_ports(len(ray_internals.AGENT_PORTS))

        started_at = time.monotonic()
        try:
            with (  # leave the default ports free for a head that may start later
                ray_internals.announce_agent_ports(agent_ports),
                ray_internals.start_dashboard_from(sockets.LOCAL_DASHBOARD_PORT),
                ray_internals.prevent_usage_reports(),
                contextlib.nullcontext() if is_debug_on() else ray_internals.omit_log_monitor(),
            ):
                return ray.init(
                    **options, address="local", num_cpus=count_cpus(), include_dashboard=True, _temp_dir=session_folder
                )
        except Terminated:
            raise
        except Exception as e:  # Ray raises all kinds of errors here, including plain Exception
            log.debug("Ray did not start", exc_info=True)
            ray.shutdown()
            leash.kill_now(leash_name, folders=(session_folder,))
            del os.environ[leash_name]

            reason = summarise_error(e).partition(". ")[0]
            failure = f"Ray did not start on this machine within {time.monotonic() - started_at:.0f} s ({reason})"
            if is_last_try:
                raise RunStopped(
                    f"{failure}; this was the second try. If the machine is busy, run the same command "
                    "again later; --debug shows Ray's own traceback"
                ) from e
            log.warning("%s: trying once more", failure)
    raise AssertionError("the second try returns or raises")


def _build_code_environment() -> dict[str, Any]:
    """Return the runtime environment that uploads this driver's haloforge to every node."""
    folder = Path(haloforge.__path__[0])
    check_size(folder, excludes=CACHE_PATTERNS)
    return {"py_modules": [str(folder)], "excludes": CACHE_PATTERNS}


def list_settled_nodes() -> tuple[Node, ...]:
    """List the living nodes, after waiting briefly for the resources of actors that have just ended."""
    deadline = time.monotonic() + SETTLE_TIMEOUT_S
    while True:
        nodes = list_nodes()
        is_settling = any(node.free_cpus < node.cpus or node.taken_gpus for node in nodes)
        if not is_settling or time.monotonic() >= deadline:
            return nodes
        time.sleep(0.2)


def list_nodes() -> tuple[Node, ...]:
    """List the living nodes with their free resources, the driver's node first."""
    driver_node_id = ray.get_runtime_context().get_node_id()
    free_by_node = ray_internals.read_free_resources()

    nodes = []
    for entry in ray.nodes():
        if not entry["Alive"]:
            continue
        total = entry["Resources"]
        free = free_by_node.get(entry["NodeID"], {})
        free_gpus = int(free.get("GPU", 0))
        node = Node(
            id=entry["NodeID"],
            ip=entry["NodeManagerAddress"],
            host=entry["NodeManagerHostname"],
            cpus=int(total.get("CPU", 0)),
            free_cpus=int(free.get("CPU", 0)),
            gpus=free_gpus,
            taken_gpus=int(total.get("GPU", 0)) - free_gpus,
        )
        nodes.append(node)
    return tuple(sorted(nodes, key=lambda node: (node.id != driver_node_id, node.ip)))


def get_node_gpus(node: Node) -> tuple[Gpu, ...]:
    """Return the node's GPUs that no other work in this Ray cluster has reserved.

    Raises:
        BadInput: all of them are reserved, or haloforge can read fewer than Ray counts.
    """
    if not node.gpus:
        if node.taken_gpus:
            raise BadInput(
                f"every GPU of node {node.ip} is taken by other work in this Ray cluster (`ray list actors` names it): "
                "wait for its end, or set placement: cpu"
            )
        return ()

    gpus = ray.get(submit_to_node(node, "look for GPUs", devices.detect_gpus), timeout=START_TIMEOUT_S)
    if node.taken_gpus:  # Ray does not say which are taken, so assume those with the least free memory
        log.warning("%d GPUs of node %s are taken by other work in this Ray cluster", node.taken_gpus, node.ip)
        gpus = tuple(sorted(gpus, key=lambda gpu: gpu.free_bytes, reverse=True))
    if len(gpus) < node.gpus:
        raise BadInput(
            f"Ray counts {node.gpus} GPUs on node {node.ip}, but haloforge can read the memory of only {len(gpus)} "
            "(from nvidia-smi, or the kernel's KFD): correct --num-gpus, or CUDA_VISIBLE_DEVICES (on AMD "
            "HIP_VISIBLE_DEVICES) where Ray was started, or repair the GPU driver"
        )
    return gpus[: node.gpus]


def detect_node_device(cluster: Cluster, node: Node, use_gpu: bool) -> Device:
    """Return the device on which a generator or trainer on this node would compute."""
    if node is cluster.here:
        return formats.detect_device(use_gpu)
    return ray.get(submit_to_node(node, "look at the device", formats.detect_device, use_gpu), timeout=START_TIMEOUT_S)


def submit_to_node(node: Node, name: str, function: Any, *arguments: Any, **options: Any) -> Any:
    """Submit a function as a task on this node. `name` appears in Ray's dashboard; `options` are Ray's task options."""
    return ray.remote(function).options(num_cpus=0, name=name, **pin_to_node(node), **options).remote(*arguments)


async def run_on_node(node: Node, name: str, function: Any, *arguments: Any, **options: Any) -> Any:
    call = submit_to_node(node, name, function, *arguments, **options)
    return await await_result(call, f"{name} at {node.ip}", CALL_TIMEOUT_S)


def is_alive(node: Node) -> bool:
    return any(n["NodeID"] == node.id and n["Alive"] for n in ray.nodes())


def pin_to_node(node: Node) -> dict[str, Any]:
    """Return the Ray options that force an actor or task onto this node."""
    strategy = NodeAffinitySchedulingStrategy(node.id, soft=False)
    return {"scheduling_strategy": strategy, "enable_task_events": node.shows_calls}


def check_code(actor: str, description: dict[str, Any]) -> None:
    """Refuse an actor whose node runs another version of haloforge than the driver."""
    if description["code"] != digest_code():
        raise RunStopped(
            f"{actor} on {description['host']} ({description['node']}) runs haloforge code {description['code'][:12]}, "
            f"but this driver runs {digest_code()[:12]}: install the same version on every node (cluster/join.sh "
            "there), or submit with --working-dir, which sends the code along"
        )
