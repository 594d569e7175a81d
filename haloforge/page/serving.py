"""Serves the page in a background thread while a command runs."""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.page.calls import PageCalls
from haloforge.page.server import LOOPBACK, PageServer
from haloforge.page.watched import watch_runs
from haloforge.progress.terminal import show

END_POLL_S = 0.2
LINGER_S = 10.0
"""At the end, a page that has asked within these seconds gets as many to ask again. It polls every second, but less
often on a busy machine."""
TEXTS_S = 1.0
"""Seconds for a page to fetch the texts that it shows after its last update."""


@contextmanager
def serve_page(*folders: Path, port: int = 0, linger: bool = True) -> Iterator[str]:
    """Serve the page of run folders, which need not exist yet, while the block runs. Prints and yields its address.

    Nothing is read until somebody opens the page. Raises BadInput if the port is unavailable.

    Args:
        port: 0 takes a free one.
        linger: if a page is open at the end, wait for it, so that it shows how the run ended.
    """
    calls = PageCalls(watch_runs(folders))
    try:
        server = PageServer(calls, port)
    except OSError as e:
        raise BadInput(f"cannot serve the page on port {port}: {e.strerror}; choose another --port") from e
    with server:
        threading.Thread(target=server.serve_forever, args=(END_POLL_S,), name="haloforge page", daemon=True).start()
        try:
            tunnel = f"ssh -N -L {server.port}:{LOOPBACK}:{server.port} {socket.gethostname()}"
            show(f"page: {server.address}", f"  from another machine, first: {tunnel}")
            yield server.address
        finally:
            if linger:
                _wait_for_last_update(calls)
            server.shutdown()


def _wait_for_last_update(calls: PageCalls) -> None:
    """Wait until an open page has had an update that began after the run's end."""
    end = time.monotonic()
    if end - calls.last_update >= LINGER_S:
        return
    while calls.last_update < end and time.monotonic() < end + LINGER_S:
        time.sleep(END_POLL_S)
    time.sleep(TEXTS_S)
