"""What models and data sets on the Hugging Face hub share: the form of their ids, and the client's errors."""

from __future__ import annotations

import errno
import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus

from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.usage_reports import turn_off_usage_reports

_ID = re.compile(r"[\w.-]+/[\w.-]+", re.ASCII)
HUB_TIMEOUT_S = 20.0
"""After this many seconds the hub counts as unreachable. The client's other calls retry for half a minute."""


class HubUnreachable(BadInput):
    """The hub cannot be reached, or does not serve for the moment."""


def is_hub_id(name: str) -> bool:
    """Whether the text has the form of a hub id, OWNER/NAME."""
    return _ID.fullmatch(name) is not None


@contextmanager
def translate_hub_errors(name: str, kind: str, otherwise: str) -> Iterator[None]:
    """Turn the errors of the hub's client into haloforge errors. The client reports no usage.

    Args:
        kind: "model" or "data set".
        otherwise: advice on what to do without the hub, which is appended to the messages.
    """
    turn_off_usage_reports()
    from huggingface_hub import constants
    from huggingface_hub.errors import (
        GatedRepoError,
        HfHubHTTPError,
        LocalEntryNotFoundError,
        RepositoryNotFoundError,
        RevisionNotFoundError,
    )

    page = f"{constants.ENDPOINT}/{'datasets/' if kind == 'data set' else ''}{name}"
    no_network = HubUnreachable(f"the hub cannot be reached, and its cache here has no copy of {name}{otherwise}")
    try:
        yield
    except GatedRepoError as e:
        raise BadInput(f"{name} is open only to those who accept its terms: do so at {page}, then hf auth login") from e
    except RepositoryNotFoundError as e:
        raise BadInput(f"there is no {kind} at {page}, or it is private (hf auth login){otherwise}") from e
    except RevisionNotFoundError as e:
        raise BadInput(f"{name} no longer has the revision that is asked for{otherwise}") from e
    except json.JSONDecodeError as e:
        raise HubUnreachable(
            f"what {constants.ENDPOINT} says of {name} cannot be read; a proxy may answer in its place{otherwise}"
        ) from e
    except OSError as e:
        if e.errno == errno.ENOSPC:
            raise RunStopped(
                f"no room for the files of {name} in {constants.HF_HUB_CACHE}; make some and repeat"
            ) from e
        if "Consistency check" in str(e):
            raise RunStopped(f"the download of {name} broke off; repeat the command to go on with it") from e
        cause = e.__cause__ if isinstance(e, LocalEntryNotFoundError) else e
        if isinstance(cause, HfHubHTTPError):
            status = cause.response.status_code
            is_outage = status >= HTTPStatus.INTERNAL_SERVER_ERROR or status == HTTPStatus.TOO_MANY_REQUESTS
            error_class = HubUnreachable if is_outage else BadInput
            raise error_class(f"the hub refuses {name}: {str(cause).splitlines()[0]}; try again later") from e
        raise no_network from e
    except Exception as e:
        if type(e).__module__.split(".")[0] in ("httpx", "httpx2", "httpcore", "httpcore2"):
            raise no_network from e
        raise
