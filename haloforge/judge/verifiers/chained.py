"""`chain`: runs several verifiers in order, and stops at the first that fails."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from haloforge.core import records as r
from haloforge.core.errors import BadInput
from haloforge.core.records import Answer, Task, VerifyResult
from haloforge.judge.kinds.reward.verifier import RewardVerifier
from haloforge.judge.verifiers.base import Verifier, verdict


def _is_weight(value: object) -> bool:
    return isinstance(value, int | float) and not isinstance(value, bool) and value >= 0


class ChainedVerifier(Verifier):
    """The reward is the sum of weight × reward over the stages that ran; a stage that succeeds gives its whole weight.

    The chain stops at the first stage that fails, and takes its status. If all succeed, it takes the best status.
    If a stage is undecided (`unknown`, `infra_error`), so is the chain.
    """

    name = "chain"

    def __init__(
        self,
        stages: Sequence[Verifier | Mapping[str, Any]] = (),
        weights: Sequence[float] | None = None,
        max_workers: int = 8,
        **common: Any,
    ) -> None:
        """
        Args:
            stages: verifiers, or {"type": NAME, "args": {…}} of each.
            weights: one per stage, ≥ 0, 1.0 together; default: equal.
            common: for the stages that are given by name; see Verifier.

        Raises:
            BadInput: no stages, weights that don't fit them or don't sum to 1, a stage that does not exist.
        """
        super().__init__(max_workers, allow_weak=common.get("allow_weak", False))
        if not stages:
            raise BadInput("chain has no stages; give it stages, for example [{type: gcc}, {type: execution}]")

        weights = [1 / len(stages)] * len(stages) if weights is None else list(weights)
        if len(weights) != len(stages):
            raise BadInput(f"chain has {len(stages)} stages and {len(weights)} weights; expected one for each")
        are_numbers = all(map(_is_weight, weights))
        if not are_numbers or not abs(sum(weights) - 1) <= 1e-6:  # `not <=` also rejects NaN
            raise BadInput(f"chain's weights are {weights}; expected numbers ≥ 0 that sum to 1")

        self.weights = weights
        self.stages = [self._stage(stage, number, common) for number, stage in enumerate(stages)]
        for stage in self.stages:
            if isinstance(stage, RewardVerifier):
                raise BadInput(f"reward {stage.name} passes or fails nothing, so it can be no stage of a chain")

    def _stage(self, stage: Verifier | Mapping[str, Any], number: int, common: Mapping[str, Any]) -> Verifier:
        from haloforge.judge.verifiers import get_verifier

        if isinstance(stage, Verifier):
            return stage
        allowed_keys = ({"type"}, {"class"}, {"type", "args"}, {"class", "args"})
        if not isinstance(stage, Mapping) or set(stage) not in allowed_keys:
            raise BadInput(f"stage {number + 1} of the chain is {stage!r}; expected {{type: NAME, args: {{…}}}}")
        if not isinstance(stage.get("args") or {}, Mapping):
            raise BadInput(f"stage {number + 1} of the chain: args is {stage['args']!r}; expected {{NAME: VALUE, …}}")

        args = {**common, "max_workers": self.max_workers, **(stage.get("args") or {})}
        return get_verifier(stage.get("type") or stage["class"], **args)

    def prepare(self, languages: Sequence[str] = ()) -> str:
        levels = [stage.prepare(languages) for stage in self.stages]
        return levels[0]

    def fingerprint(self) -> dict[str, Any] | None:
        stages = [stage.fingerprint() for stage in self.stages]
        return None if None in stages else {"stages": stages}

    def required_tools(self, language: str) -> tuple[str, ...]:
        return tuple(tool for stage in self.stages for tool in stage.required_tools(language))

    def check(self, prompts: Sequence[Task]) -> None:
        for stage in self.stages:
            stage.check(prompts)

    def untrusted(self, prompts: Sequence[Task]) -> list[str]:
        stages = [stage.untrusted(prompts) for stage in self.stages]
        return [next(filter(None, reasons), "") for reasons in zip(*stages, strict=True)]

    def judge_answer(self, answer: Answer) -> VerifyResult:
        results: list[VerifyResult] = []
        reward = 0.0
        for stage, weight in zip(self.stages, self.weights, strict=True):
            result = verdict(stage, answer)
            results.append(result)
            reward += weight * (1.0 if result.success else result.reward or 0.0)
            if not result.success:
                break

        last = results[-1]
        best = last
        if last.success:
            best = next((result for result in reversed(results) if result.status == r.PASSED), last)

        stage_results = zip(self.stages, results, strict=False)
        summary = "; ".join(f"{stage.name}: {result.details}" for stage, result in stage_results)
        # If one stage only checked types or ran out of time, so did the chain.
        metadata: dict[str, Any] = {}
        for result in results:
            metadata.update(result.metadata)
        metadata["stages"] = [result.status for result in results]

        return replace(
            best,
            reward=None if last.status in r.UNDECIDED else min(1.0, reward),
            details=f"stage {len(results)} of {len(self.stages)}: {summary}",
            error=last.error,
            metadata=metadata,
            cpu_s=sum((result.cpu_s for result in results), 0.0),
            wall_s=sum((result.wall_s for result in results), 0.0),
            level=next((result.level for result in results if result.level != "ns"), "ns"),
        )

    def cleanup(self) -> None:
        for stage in self.stages:
            stage.cleanup()
