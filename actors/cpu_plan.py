"""Divides the cluster's CPUs between generator, trainer and verifiers. This is pure arithmetic, without I/O.

Without a GPU, the engine and the verifiers share every core of the engine's node, because either alone would leave
cores idle. Verifiers run at a lower priority. Ray does not enforce CPU reservations, so each reserves a fraction and
the fractions add up to the node's CPUs. The trainer reserves none, because it runs while the others are idle.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass

from haloforge.core.errors import BadInput

MAX_GENERATOR_THREADS = 8
"""An engine on a CPU gets at most this many threads by default. More would only wait for memory and for each other."""

MIN_THREADED_WIDTH = 384
"""A model with a smaller hidden size gets one thread, because waking a second takes longer than its matrix products."""

GPU_ENGINE_CPUS = 3
"""An engine on a GPU needs a CPU each for its actor, vLLM's busy loop, and the driver that feeds it."""


@dataclass(frozen=True)
class CpuPlan:
    generator_threads: int
    verifier_nodes: tuple[int, ...]
    """The index of each verifier's node."""
    trainer_threads: int
    """The trainer runs alone, so it may use every core of its node."""
    share: float = 1.0
    """On the generator's node, each of its threads and each verifier reserves this fraction of a CPU."""
    extra_threads: tuple[int, ...] = ()
    """The threads of each engine after the first. These reserve no CPUs in Ray."""


def plan_cpus(
    free: Sequence[int],
    can_verify: Sequence[bool],
    generator: int,
    trainer_cpus: int,
    threads: int | None,
    verifiers: int | None,
    on_gpu: bool = False,
    extra_engines: Sequence[int] = (),
) -> CpuPlan:
    """Divide the CPUs of every node. Counts that the user has set are obeyed or refused, never reduced.

    Args:
        free: the free CPUs of each node.
        can_verify: whether each node has the verifier's tools.
        generator: the index of the first engine's node.
        trainer_cpus: all CPUs of the trainer's node.
        threads: the user's thread count for the generator, or None to choose one.
        verifiers: the user's number of verifiers, or None to use every CPU.
        on_gpu: whether the engine runs on a GPU, in which case it does not share its CPUs with verifiers.
        extra_engines: the node index of each engine after the first.

    Raises:
        BadInput: there are too few CPUs.
    """
    max_threads = threads or (GPU_ENGINE_CPUS if on_gpu else MAX_GENERATOR_THREADS)
    engines_by_node = Counter([generator, *extra_engines])
    fair_threads = {node: max(1, min(max_threads, free[node] // engines)) for node, engines in engines_by_node.items()}
    if on_gpu:  # further engines take their CPUs from the verifiers, but leave each node two
        engine_cpus = [extra_engines.count(node) * fair_threads.get(node, 0) for node in range(len(free))]
        free = [max(min(cpus, 2), cpus - engine_cpus[node]) for node, cpus in enumerate(free)]

    generator_node_cpus = free[generator]
    situation = (
        f"Ray has {', '.join(map(str, free))} free CPUs on its nodes, {generator_node_cpus} of them on the generator's"
    )
    if can_verify.count(False):
        situation += f", and verifiers can run on {can_verify.count(True)} of {len(free)} nodes"
    if generator_node_cpus < 1:
        raise BadInput(
            f"the generator needs a CPU; {situation}: start Ray with --num-cpus=1 or more, set "
            "placement.generator_node to a node with free CPUs, or wait until some are free"
        )

    verifier_cpus = [cpus if usable else 0 for cpus, usable in zip(free, can_verify, strict=True)]
    if threads is None:
        if not on_gpu:
            default_threads = fair_threads[generator]
        elif can_verify[generator]:
            default_threads = min(GPU_ENGINE_CPUS, sum(verifier_cpus) - (verifiers or 1))
        else:
            default_threads = GPU_ENGINE_CPUS
        threads = max(1, min(default_threads, generator_node_cpus))

    if can_verify[generator] and on_gpu and sum(free) > 1:  # a cluster's only CPU is shared
        verifier_cpus[generator] = max(0, generator_node_cpus - threads)
    count = sum(verifier_cpus) if verifiers is None else verifiers
    if threads > generator_node_cpus or count < 1 or count > sum(verifier_cpus):
        raise BadInput(
            f"this needs {threads} CPUs for the generator and {max(count, 1)} for verifiers; {situation}: lower "
            "generation.threads or verifiers.count"
        )

    verifier_nodes = tuple(spread_verifiers(count, verifier_cpus))
    threads_and_verifiers = threads + verifier_nodes.count(generator)

    # If threads and verifiers outnumber the node's CPUs, each reserves a fraction, rounded down so that all fit.
    share = min(1.0, math.floor(1000 * generator_node_cpus / threads_and_verifiers) / 1000)
    return CpuPlan(threads, verifier_nodes, trainer_cpus, share, tuple(fair_threads[node] for node in extra_engines))


def spread_verifiers(count: int, free: Sequence[int]) -> list[int]:
    """Return a node index for each of `count` verifiers, always choosing the node with the most CPUs left."""
    cpus_left = list(free)
    node_indices = []
    for _ in range(count):
        node = max(range(len(cpus_left)), key=lambda n: (cpus_left[n], -n))
        cpus_left[node] -= 1
        node_indices.append(node)
    return node_indices
