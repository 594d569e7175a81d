"""The base of verifiers that run a task's reference solution, and derive the answers' time limit from it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.records import REFERENCE_CPU_S, REFERENCE_FLOOR_S, REFERENCE_MULTIPLE
from haloforge.judge.verifiers.base import Verifier
from haloforge.judge.verifiers.reference_runs import run_reference_once


class ReferenceVerifier(Verifier):
    """A subclass says how a reference runs. When it runs, for how long, and what follows from its time is here."""

    def __init__(
        self,
        max_workers: int = 8,
        *,
        reference_multiple: float = REFERENCE_MULTIPLE,
        reference_floor_s: float = REFERENCE_FLOOR_S,
        **common: Any,
    ) -> None:
        """
        Args:
            reference_multiple: for a task with a reference solution but no time limit, the CPU limit is this multiple
                of the reference's longest run.
            reference_floor_s: the lower bound of that limit.
            common: see Verifier.
        """
        super().__init__(max_workers, **common)
        if not (0 < reference_multiple < float("inf") and 0 < reference_floor_s < float("inf")):
            raise BadInput(
                f"reference_multiple is {reference_multiple} and reference_floor_s {reference_floor_s}; "
                "both must be numbers above 0"
            )
        self.reference_multiple = reference_multiple
        self.reference_floor_s = reference_floor_s

    def run_reference(
        self, key: tuple[object, ...], run: Callable[[float], tuple[Any, bool]], own_limit_s: float | None = None
    ) -> Any:
        """Return the record of a reference's run. One that works is run only once on each machine.

        Args:
            key: the task, or whatever else decides the run besides this verifier.
            run: gets the CPU seconds that the reference may use. Returns a record that JSON can hold, and whether the
                reference worked.
            own_limit_s: the task's time limit, if that also binds its reference.
        """
        return run_reference_once(self, key, lambda: run(own_limit_s or REFERENCE_CPU_S))

    def choose_time_limit(
        self, own_limit_s: float | None, reference_s: float | None, at_least_s: float = 0.0
    ) -> tuple[float, dict[str, Any]]:
        """Return an answer's CPU seconds per run, and metadata that records how they were derived, if they were.

        Args:
            own_limit_s: the task's time limit, which wins.
            reference_s: the reference's longest run. None if there is no reference, or it does not pass.
            at_least_s: what a right answer may need, however fast the reference is.
        """
        if own_limit_s:
            return own_limit_s, {}
        if reference_s is None:
            return max(self.cpu_s, at_least_s), {}

        multiple = self.reference_multiple
        floor_s = max(self.reference_floor_s, at_least_s)
        limit_s = max(floor_s, multiple * reference_s)
        derivation = {"s": limit_s, "reference_s": reference_s, "multiple": multiple, "floor_s": floor_s}
        return limit_s, {"cpu_limit": derivation}
