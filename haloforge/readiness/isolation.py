"""Explains sandbox levels: what this node lacks for a stronger level, and what each level does not protect against."""

from __future__ import annotations

import os
import platform
import re
from collections.abc import Iterator

from haloforge.hardware.devices import read_kernel_file
from haloforge.judge.api.machine import kernel, sandbox

CAP_SYS_ADMIN = 1 << 21
_EVERYWHERE = (
    "kernel exploits: samples share the node's kernel; use virtual machines as nodes if samples may be malicious",
    "side channels between processes on the same cores",
)
LIMITATIONS = {
    sandbox.NS: (
        *_EVERYWHERE,
        "CPU time of children that live for less than 20 ms and are not waited for; only the wall limit ends them",
    ),
    sandbox.LANDLOCK: (
        *_EVERYWHERE,
        "samples can see names, sizes and modes of host files (not their content), and the ids of running processes",
        "the size of the sandbox's folder is checked every 20 ms, so samples can exceed the limit for a moment",
        "honest programs, too, are refused /proc, all sockets and, as an ordinary user, chmod",
        "as an ordinary user, the process limit also counts the user's other processes",
        "if the sandbox, its zygote and haloforge are all killed at once, the sample's processes keep running",
    ),
    sandbox.RLIMITS: ("all but CPU time, memory, output and the network: samples can read and write host files",),
}
"""Sandbox level → the threats that it does not stop, and its other limitations."""
USER_NAMESPACE_SWITCHES = {
    "/proc/sys/user/max_user_namespaces": ("0", "sysctl user.max_user_namespaces=15000"),
    "/proc/sys/kernel/unprivileged_userns_clone": ("0", "sysctl kernel.unprivileged_userns_clone=1"),
    "/proc/sys/kernel/apparmor_restrict_unprivileged_userns": (
        "1",
        "AppArmor restricts user namespaces: sysctl kernel.apparmor_restrict_unprivileged_userns=0, "
        "or a profile with `userns,` for this Python",
    ),
}
"""Kernel setting → the value that disables user namespaces, and the remedy."""


def list_missing_for_ns() -> list[str]:
    """Return the settings of this node that prevent level ns, each with what to change."""
    missing_privileges = _needs_admin() if os.geteuid() == 0 else _needs_user_namespaces()
    missing = [*missing_privileges, *_needs_everywhere()]
    return missing or ["no known setting is wrong; the reason above names the call that was refused"]


def list_missing_for_landlock() -> list[str]:
    abi = kernel.landlock_abi()
    if abi == 0:
        return ["Landlock: off in this kernel (boot with lsm=landlock,…) or refused by the container's seccomp"]
    return [f"Landlock ABI 6: this kernel has {abi}; Linux 6.12 has it"] if abi < 6 else []


def _needs_admin() -> Iterator[str]:
    capabilities = int(_status("CapEff") or "0", 16)
    if not capabilities & CAP_SYS_ADMIN:
        yield (
            "CAP_SYS_ADMIN: this root user is a container's; start the container with --cap-add SYS_ADMIN "
            "--security-opt seccomp=unconfined, or run as an ordinary user where user namespaces are allowed"
        )


def _needs_user_namespaces() -> Iterator[str]:
    for path, (blocking_value, remedy) in USER_NAMESPACE_SWITCHES.items():
        if read_kernel_file(path) == blocking_value:
            yield f"user namespaces: {path} is {blocking_value}; {remedy}"
    if not os.path.exists("/proc/self/ns/user"):
        yield "user namespaces: this kernel was built without them (CONFIG_USER_NS)"


def _needs_everywhere() -> Iterator[str]:
    # Mode 2 means that a seccomp filter is installed.
    if _status("Seccomp") == "2":
        yield (
            "a seccomp profile is active (a container's?), and most profiles refuse namespaces and mounts: start the "
            "container with --security-opt seccomp=unconfined, in Kubernetes seccompProfile: Unconfined"
        )

    masked = list_masked_proc()
    if masked:
        yield (
            f"an unmasked /proc: the container masks {', '.join(masked[:3])}{' …' if len(masked) > 3 else ''}, so an "
            "ordinary user cannot mount a new one: start the container with --security-opt systempaths=unconfined, in "
            "Kubernetes procMount: Unmasked"
        )

    profile = read_kernel_file("/proc/self/attr/current")
    if profile not in ("", "unconfined", "kernel"):
        yield f"a security profile is active ({profile}); if it denies mounts, use --security-opt apparmor=unconfined"

    kernel_version = tuple(map(int, re.findall(r"\d+", platform.release())[:2]))
    if kernel_version < (5, 12):
        yield f"Linux 5.12 or newer (for mount_setattr): this is {platform.release()}"


def list_masked_proc() -> list[str]:
    """Return the mount points that mask parts of /proc."""
    points = (line.split()[4] for line in read_kernel_file("/proc/self/mountinfo").splitlines())
    return [point for point in points if point.startswith("/proc/")]


def _status(field: str) -> str | None:
    """Return a field of /proc/self/status, or None if it is missing."""
    for line in read_kernel_file("/proc/self/status").splitlines():
        name, _, value = line.partition(":")
        if name == field:
            return value.strip()
    return None
