"""Makes the parts of a stored measurement's record (haloforge.judge.provenance) that decide its verdicts."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

from haloforge.core.errors import MissingTool
from haloforge.core.records import Task
from haloforge.core.sealing import seal_secrets
from haloforge.judge.answers.detect import languages_of
from haloforge.judge.provenance import Provenance
from haloforge.judge.verifiers import installed
from haloforge.judge.verifiers.builds.own_languages import parse_languages
from haloforge.judge.verifiers.cache_keys import describe_verifier
from haloforge.judge.verifiers.custom import names_users_own
from haloforge.judge.verifiers.registry import get_verifier
from haloforge.judge.verifiers.reward_digest import digest_reward

_STAMPED_ARGUMENTS = ("mounts", "python_packages", "python")
"""The stamps of the libraries cover what these name. With the first two, a verifier has no fingerprint."""


def describe_judging(kind: str, arguments: Mapping[str, Any], tasks: Iterable[Task], output: Path) -> Provenance:
    """Return `reward`, `judge` and `packages` for answers to these tasks on this machine.

    Args:
        output: what the command writes. It may lie in a mounted folder, and is no change there.
    """
    own_files = (os.path.abspath(output) + os.sep, os.path.abspath(output.with_suffix("")) + ".")
    tasks = list(tasks)
    languages = parse_languages(arguments.get("languages"))
    arguments = {name: value for name, value in arguments.items() if name != "languages"}
    packages = {
        **_describe_compilers(kind, arguments),
        installed.LIBRARIES: installed.stamp_libraries(arguments, leave_out=own_files),
        "projects": installed.digest_environments(tasks),
    }

    # A user's languages count as compilers do. One that no task is in decides nothing.
    used = languages if names_users_own(kind, arguments) else languages.keys() & languages_of(tasks)
    if used:
        packages["languages"] = {name: languages[name].stamp(own_files) for name in sorted(used)}
    provenance = describe_verifier(kind, arguments, packages)

    reward = provenance.to_json()["reward"]
    code = digest_reward(kind, arguments)
    if code:
        reward["code"] = code
    if code and not arguments.get("stages"):
        del reward["verifier"]  # the same code is the same reward, wherever its file lies
    return replace(provenance, reward=seal_secrets(reward))


def _describe_compilers(kind: str, arguments: Mapping[str, Any]) -> dict[str, Any]:
    if names_users_own(kind, arguments):
        return {}

    plain_arguments = {name: value for name, value in arguments.items() if name not in _STAMPED_ARGUMENTS}
    with suppress(MissingTool):  # only the nodes of a cluster need a sandbox
        return get_verifier(kind, **plain_arguments).fingerprint() or {}
    return {}
