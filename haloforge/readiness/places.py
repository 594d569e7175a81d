"""Checks disks, shared memory, the temporary folder, ports and the hub."""

from __future__ import annotations

import os
import shutil
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path

from haloforge.core import paths
from haloforge.hardware.devices import GIB
from haloforge.processes import sockets
from haloforge.progress.terminal import summarise_error
from haloforge.readiness import Check, make_check
from haloforge.readiness.machine import Machine

MIN_DISK_BYTES = 2 * GIB
MIN_SHARED_MEMORY_BYTES = 1 * GIB
"""Docker's default /dev/shm has only 64 MB."""


def check_places(machine: Machine, ask_hub: bool = False) -> Iterator[Check]:
    hub_cache = Path(machine.environ.get("HF_HOME") or Path.home() / ".cache/huggingface")
    yield from check_disks({"this folder": Path.cwd(), "HALOFORGE_HOME": paths.home(), "the hub's cache": hub_cache})
    yield check_shared_memory(Path("/dev/shm"))
    yield check_temporary_folder(Path(tempfile.gettempdir()))
    yield check_ports(machine, sockets.LOCAL_DASHBOARD_PORT)
    yield check_hub(machine, ask_hub)


def check_disks(places: dict[str, Path]) -> Iterator[Check]:
    """Yield one check for each disk that these folders are on."""
    by_device: dict[int, tuple[Path, list[str]]] = {}
    for name, place in places.items():
        existing_folder = next(folder for folder in (place, *place.parents) if folder.exists())
        _, names = by_device.setdefault(existing_folder.stat().st_dev, (existing_folder, []))
        names.append(name)

    for folder, names in by_device.values():
        free = shutil.disk_usage(folder).free
        if os.access(folder, os.W_OK):
            remedy = f"make room on the disk of {folder}, or set HALOFORGE_HOME and HF_HOME"
            description = f"{free / GIB:.1f} GiB free for {', '.join(names)}"
            yield make_check("disk", description, free >= MIN_DISK_BYTES, remedy)
        else:
            remedy = "work in another folder, or set that variable"
            yield Check("disk", f"{folder} is closed to this user", good=False, remedy=remedy)


def check_shared_memory(folder: Path) -> Check:
    if not folder.is_dir():
        return Check(
            "/dev/shm", "absent, so Ray keeps its objects on the disk", good=False, remedy="mount a tmpfs there"
        )
    usage = shutil.disk_usage(folder)
    description = f"{usage.free / GIB:.1f} of {usage.total / GIB:.1f} GiB free"
    remedy = "start the container with --shm-size=8g or --ipc=host; outside of one, remove old files there"
    return make_check("/dev/shm", description, usage.free >= MIN_SHARED_MEMORY_BYTES, remedy)


def check_temporary_folder(folder: Path) -> Check:
    """Check that Ray's sockets can go in the folder, or in /tmp if its path is too long for them."""
    description = f"{folder}, {shutil.disk_usage(folder).free / GIB:.1f} GiB free"
    if len(os.fsencode(folder)) <= sockets.count_free_characters(*sockets.RAY_SOCKET_FOLDER):
        return Check("TMPDIR", description)
    description += "; too long for sockets, which are made in /tmp"
    remedy = "export TMPDIR=<a shorter path>, because /tmp cannot be written"
    return make_check("TMPDIR", description, os.access("/tmp", os.W_OK), remedy)


def check_ports(machine: Machine, dashboard: int) -> Check:
    """Check the dashboard's port, the only fixed one. If it is taken, Ray chooses the next."""
    if address := machine.environ.get("RAY_ADDRESS"):
        return Check("ray", f"RAY_ADDRESS is set, so runs join the cluster at {address}")
    try:
        socket.create_server(("127.0.0.1", dashboard)).close()
    except PermissionError as e:
        return Check("ports", f"cannot listen on this machine: {e.strerror}", good=False, remedy="allow local sockets")
    except OSError:
        return Check("ports", f"{dashboard} is taken: the next run's dashboard gets the next free port")
    return Check("ports", f"{dashboard} is free for the dashboard")


def check_hub(machine: Machine, ask: bool) -> Check:
    """Check whether models can be fetched. With `ask`, connect to the hub; otherwise only read the settings."""
    try:
        import huggingface_hub
        from huggingface_hub import constants
    except ImportError:  # an installation that only verifies answers lacks this package
        return Check("hub", "no models can be fetched yet: `haloforge setup` installs huggingface_hub")

    if constants.HF_HUB_OFFLINE:
        return Check("hub", f"offline (HF_HUB_OFFLINE): only models in {constants.HF_HUB_CACHE} can be used")
    if not ask:
        return Check("hub", f"{constants.ENDPOINT}; `haloforge doctor --hub` tries to reach it")
    try:
        huggingface_hub.get_session().head(constants.ENDPOINT, timeout=10)
    except Exception as e:  # the exception types depend on which HTTP library the hub client uses
        remedy = "set HTTPS_PROXY for a proxy or HF_ENDPOINT for a mirror, or copy model folders here and name them"
        return Check("hub", f"{constants.ENDPOINT} cannot be reached: {summarise_error(e)}", good=False, remedy=remedy)
    return Check("hub", f"{constants.ENDPOINT} answers")
