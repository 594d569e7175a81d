"""Runs functions in processes that can be killed."""

from typing import TYPE_CHECKING

from haloforge.judge.api import import_on_use

if TYPE_CHECKING:
    from haloforge.judge.workers.pool import WorkerPool
    from haloforge.judge.workers.process import ProcessFailed
    from haloforge.judge.workers.serving import answer_requests
else:
    __getattr__ = import_on_use(__file__)
