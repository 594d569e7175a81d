"""haloforge's errors: failures that are not the sample's fault.

    HaloforgeError
    ├── BadInput           exit 2   the user's config, file or flag; found before any engine starts
    │   └── MissingTool    exit 2   a compiler or sandbox that this node lacks
    ├── RunStopped         exit 3   the run stopped itself: two cycles kept nothing, or too many infra errors
    │   ├── ProcessLost             an actor or the engine died; running the command again may help
    │   ├── WeightSyncFailed        the engine does not serve what was trained
    │   └── LossNotFinite
    └── SandboxFault                haloforge itself failed while judging; becomes the status `infra_error`
        └── SshFault                the connection to another machine, or its compiler, failed (verifiers/remote.py)

Every constructor takes one message and has no other required argument, so that an error
survives pickling and therefore Ray.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from haloforge.core.secrecy import hide_secrets

EXIT_DONE = 0
EXIT_FAILURES = 1
EXIT_BAD_INPUT = 2
EXIT_STOPPED = 3
EXIT_INTERRUPTED = 130
EXIT_TERMINATED = 143


class HaloforgeError(Exception):
    """The base class of haloforge's errors. The message is written for the person who must act, and has no secrets."""

    exit_code = EXIT_STOPPED

    def __init__(self, *message: object) -> None:
        super().__init__(*hide_secrets(message))


class BadInput(HaloforgeError):
    exit_code = EXIT_BAD_INPUT


class MissingTool(BadInput):
    pass


class RunStopped(HaloforgeError):
    exit_code = EXIT_STOPPED


class ProcessLost(RunStopped):
    pass


class WeightSyncFailed(RunStopped):
    pass


class LossNotFinite(RunStopped):
    pass


class SandboxFault(HaloforgeError):
    pass


@contextmanager
def lose_process_on_error(failure: str) -> Iterator[None]:
    """Turn any error into ProcessLost, for work that leaves its process useless if it fails halfway."""
    try:
        yield
    except Exception as e:
        cause = e if isinstance(e, HaloforgeError) else repr(e)
        raise ProcessLost(f"{failure}: {cause}") from e


def find_first_error(error: BaseException) -> BaseException:
    """Return the first error inside nested groups: the one that made the others stop."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error
