"""Asks every node for its code, its tools and whether it can verify, before anything is placed."""

from __future__ import annotations

import asyncio
import importlib.util
import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ray.exceptions import RayError

from haloforge.actors.calls import describe_process
from haloforge.actors.cluster import Cluster, Node, check_code, submit_to_node
from haloforge.core.differences import list_differences
from haloforge.core.errors import BadInput, HaloforgeError, MissingTool
from haloforge.hardware.builds import read_package_builds
from haloforge.hardware.devices import read_memory_bytes
from haloforge.judge.api.answers import LANGUAGES
from haloforge.judge.api.machine import EVERY_LANGUAGE
from haloforge.judge.api.provenance import LIBRARIES, describe_machine
from haloforge.judge.api.verifiers import CustomCode, collect_code, install_code

log = logging.getLogger("haloforge")

NODE_TIMEOUT_S = 120.0
"""A node must answer within this many seconds, which includes unpacking the job's working directory."""


@dataclass(frozen=True)
class SurveyedNode:
    node: Node
    description: dict[str, Any]
    """The node's description of itself (`describe_process`), or empty if it did not answer."""
    lacks: str
    """Why no verifier can run on the node, or "" if one can."""

    @property
    def fingerprint(self) -> dict[str, Any] | None:
        """The node's `describe_machine`, which covers everything that can change a verdict."""
        return self.description.get("fingerprint")


def inspect_node(
    kind: str, arguments: dict[str, Any], languages: Sequence[str], code: Mapping[str, CustomCode], self_test: bool
) -> dict[str, Any]:
    """Describe the node that this runs on, including its missing packages and what its verifier lacks."""
    from haloforge.judge.api.machine import require_known_verdicts
    from haloforge.judge.api.verdicts import Judge

    lacks = ""
    fingerprint = None
    try:
        install_code(code)
        verifier = Judge(kind, {"max_workers": 1, **arguments}).verifier
        verifier.prepare(languages)
        fingerprint = describe_machine(verifier)
        if self_test and verifier.level:
            require_known_verdicts(languages, verifier.allow_weak)
    except MissingTool as e:
        lacks = str(e)

    return describe_process() | {
        "lacks": lacks,
        "fingerprint": fingerprint,
        "absent": [name for name in RUN_PACKAGES if importlib.util.find_spec(name) is None],
        "builds": read_package_builds(),
        "ram": read_memory_bytes(Path("/"), "MemAvailable"),
    }


RUN_PACKAGES = ("torch", "transformers", "peft", "trl", "vllm")
"""The generator's and the trainer's nodes need these packages on top of the base install."""


async def survey_cluster(
    cluster: Cluster, kind: str, arguments: dict[str, Any], languages: Sequence[str]
) -> list[SurveyedNode]:
    """Survey all nodes concurrently, and warn about each that cannot verify.

    Raises:
        RunStopped: a node runs different code than the driver.
    """
    code = collect_code(kind, arguments)
    surveyed = await asyncio.gather(
        *(survey_node(node, kind, arguments, languages, code, node is not cluster.here) for node in cluster.nodes)
    )

    usable = [survey for survey in surveyed if not survey.lacks]
    for survey in usable[1:]:
        warn_of_other_tools(survey, usable[0].fingerprint, languages)
    return surveyed


async def survey_node(
    node: Node,
    kind: str,
    arguments: dict[str, Any],
    languages: Sequence[str],
    code: Mapping[str, CustomCode],
    self_test: bool,
) -> SurveyedNode:
    """Survey one node. With `self_test`, it must also give the known verdicts for a few sample programs."""
    reply = await ask_node(node, inspect_node, kind, arguments, languages, code, self_test)
    if isinstance(reply, str):
        surveyed = SurveyedNode(node, description={}, lacks=reply)
    else:
        surveyed = SurveyedNode(node, description=reply, lacks=reply["lacks"])

    if surveyed.description:
        check_code("a task", surveyed.description)
    if surveyed.lacks:
        log.warning("no verifier on %s: %s", node, surveyed.lacks)
    return surveyed


def warn_of_other_tools(surveyed: SurveyedNode, usual: Mapping[str, Any] | None, languages: Sequence[str]) -> None:
    """Warn if the node's tools differ from `usual`, the fingerprint of the first node that can verify."""
    if not usual or not surveyed.fingerprint:
        return

    differences = [line for line in list_differences(usual, surveyed.fingerprint) if not line.startswith(LIBRARIES)]
    if differences:
        concerns_run = any(_concerns_run(difference, languages) for difference in differences)
        log_at_level = log.warning if concerns_run else log.debug
        log_at_level("%s has other tools, so its verdicts are cached apart: %s", surveyed.node, "; ".join(differences))


def _concerns_run(difference: str, languages: Sequence[str]) -> bool:
    """Whether a line of `list_differences` matters to the run. One about an unused language or its tools does not."""
    part, _, tool = difference.partition(":")[0].partition(".")
    affected = {part}
    if part == "tools":
        affected = {name for name, row in EVERY_LANGUAGE.items() if tool in row.tools}

    is_language_specific = bool(affected & LANGUAGES.keys())
    return not is_language_specific or any(language in affected for language in languages)


async def ask_node(node: Node, function: Callable[..., Any], *arguments: Any, timeout_s: float = NODE_TIMEOUT_S) -> Any:
    """Run `function` on a node, and return its result, or a string with the reason if the node fails or lacks a tool.

    Any other HaloforgeError from `function` is raised here.
    """
    call = submit_to_node(node, f"survey {node.ip}", function, *arguments, max_retries=0)
    try:
        return await asyncio.wait_for(call, timeout_s)
    except TimeoutError:
        return f"it did not answer within {timeout_s:.0f} s"
    except RayError as e:
        cause = getattr(e, "cause", None) or e
        if isinstance(cause, MissingTool):
            return str(cause)
        if isinstance(cause, HaloforgeError):
            raise cause from None
        reason = str(cause).strip().rpartition("\n")[2]
        return (
            f"it cannot run haloforge's code ({reason}); install it there with cluster/join.sh, or submit with "
            "--working-dir"
        )


def check_packages(role: str, node: SurveyedNode) -> None:
    """Raises BadInput if the node lacks packages that the generator or the trainer needs."""
    absent = node.description.get("absent", ("haloforge's code",))
    if absent:
        raise BadInput(
            f"the {role}'s node {node.node} lacks {', '.join(absent)}: {node.lacks or 'run `make setup` there'}, or "
            f"set placement.{role}_node to another node"
        )
