"""Decides whether the engine serves the trained weights after a weight sync. It does no I/O.

Part (a), exact: the engine holds every tensor of the trainer's file, equal in the engine's dtype, and no other. An
engine that serves merged models has no adapter to compare, so (a) limits how much of the update its dtype has lost.

Part (b), behaviour: the engine's log-probabilities are closer to the trainer's with the new adapter than with the
previous one. They differ by at most the noise between the two programs, which was measured before training, or by a
small share of the update's effect. If the update moved the log-probabilities by less than twice that noise, (b) cannot
tell the adapters apart and (a) alone decides.

Part (c), decoding: the log-probabilities that the engine reports while sampling must match those that it gives the same
tokens when scoring, which (b) has checked. This matters because, on a GPU, decoding runs in captured graphs that
scoring never uses. Rounding separates the two by an amount that depends on model and device, so the yardstick is the
base model's score of each token. A sign test detects decoding that follows the base model, however weak the adapter is.
Decoding also fails if it is off by more than a small share of the adapter's effect and more than rounding can explain.
"""

from __future__ import annotations

import math
import statistics
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Any, NamedTuple

from haloforge.core.errors import WeightSyncFailed

NOISE_FACTOR = 1.5
"""Part (b) accepts a difference of up to this many times the noise."""
UPDATE_SHARE = 0.25
"""Part (b) also accepts this share of the update's effect: a confident model's noise comes from one or two tokens."""
NOISE_FLOOR = 5e-5
"""The least noise that is assumed, in nats per token. Even in float32, rounding causes differences of up to 1e-5."""
SIGNAL_FACTOR = 2.0
"""Part (b) applies only if the update moved the trainer's own scores by this many times the noise."""
RELIABLE_TOKENS = 256
"""Noise that was measured on fewer tokens may have come out too low by chance, so it is scaled up."""
SIGN_TEST_Z = 4.0
"""Part (c) fails if this many standard deviations more than half of the tokens follow the base model.

That happens by chance once in 30,000 tests.
"""
MAX_DECODING_ROUNDING = 0.25
"""Rounding cannot explain a larger median difference in nats. It is two steps of a BF16 logit between 16 and 32."""

TokenLogprobs = Sequence[Sequence[float]]
"""Log-probabilities at temperature 1 for each sample and completion token."""


class DecodedToken(NamedTuple):
    """Three log-probabilities of a token that the engine has sampled under an adapter."""

    decoded: float
    """The log-probability that the engine reported while sampling."""
    with_adapter: float
    """The engine's score with the adapter."""
    with_base: float
    """The engine's score with the base model alone."""

    @property
    def error(self) -> float:
        return abs(self.decoded - self.with_adapter)

    @property
    def adapter_effect(self) -> float:
        return abs(self.with_adapter - self.with_base)


@dataclass(frozen=True, slots=True)
class ExactReport:
    """The result of comparing the engine's LoRA buffers with the trainer's file, over all workers.

    Tensors are named as in the file without PEFT's prefix: `model.layers.0.self_attn.q_proj.lora_A`.
    """

    adapter: str
    """The name under which the engine serves the adapter."""
    matched: int
    """The number of the file's tensors that every worker serves exactly."""
    missing: tuple[str, ...] = ()
    """The file's non-zero tensors that the engine lacks or holds as zeros."""
    differing: tuple[str, ...] = ()
    """The tensors that differ between the file and the engine."""
    extra: tuple[str, ...] = ()
    """The engine's non-zero tensors that are not in the file."""
    workers: int = 1

    @property
    def ok(self) -> bool:
        return self.matched > 0 and not (self.missing or self.differing or self.extra)


MAX_ROUNDING_LOSS = 0.5
"""The largest share of an update that may be lost by rounding merged weights to the engine's dtype."""


@dataclass(frozen=True, slots=True)
class MergedModel:
    """A merged model that the engine was restarted on, because it cannot serve the trained weights as an adapter."""

    adapter: str
    dtype: str
    lost: float
    """The share of the change from the base that was lost by rounding to `dtype`."""

    @property
    def matched(self) -> int:
        """No tensors of a merged model are compared."""
        return 0


@dataclass(frozen=True, slots=True)
class SyncCheck:
    """The figures of a sync check that passed. RMS differences are in nats per token."""

    exact: ExactReport | MergedModel
    tokens: int
    rms_new: float
    """The difference between the engine and the trainer with the new adapter."""
    rms_old: float
    """The difference between the engine and the trainer with the previous adapter."""
    rms_update: float
    """The difference between the trainer's scores with the new and the previous adapter."""
    noise: float
    """The difference between engine and trainer on equal weights at cycle 0, combined with `rounding`."""
    rounding: float
    decided_by: str
    """The parts that decided, such as "exact and behaviour" or "merged model alone, update below noise"."""

    def record(self) -> dict[str, Any]:
        """Return the check as JSON values for raft_statistics.json."""
        return asdict(self) | {"tensors": self.exact.matched}


def rms_difference(a: TokenLogprobs, b: TokenLogprobs) -> float:
    """Return the RMS of the differences per token, or NaN if a score is not finite or there are no tokens.

    Raises:
        ValueError: the two do not cover the same tokens.
    """
    squares = []
    for sample_a, sample_b in zip(a, b, strict=True):
        squares += [(x - y) ** 2 for x, y in zip(sample_a, sample_b, strict=True)]

    if not squares or not all(map(math.isfinite, squares)):
        return math.nan
    return math.sqrt(math.fsum(squares) / len(squares))


def compute_noise_margin(tokens: int) -> float:
    """Return the factor by which to scale up noise that was measured on only `tokens` tokens."""
    return math.sqrt(max(1.0, RELIABLE_TOKENS / tokens))


def check_tensors(exact: ExactReport | MergedModel) -> dict[str, Any]:
    """Run part (a) alone, and return its record for raft_statistics.json.

    Raises:
        WeightSyncFailed: tensors are missing, different or extra, or rounding lost too much of the update.
    """
    if isinstance(exact, MergedModel):
        if exact.lost > MAX_ROUNDING_LOSS:
            raise WeightSyncFailed(
                f"the engine works in {exact.dtype}, and {exact.lost:.0%} of what was trained is lost by rounding to "
                "it: use method lora, a higher training.learning_rate, or generation.dtype float16 (float32 on a CPU)"
            )
        return {"merged": asdict(exact), "decided_by": "merged model alone, start point", "tensors": 0}

    if not exact.ok:
        raise WeightSyncFailed(
            f"the sync check of {exact.adapter} failed, part (a) exact: {_describe_differences(exact)}"
        )
    return {"exact": asdict(exact), "decided_by": "exact alone, start point", "tensors": exact.matched}


def check_first_sync(
    exact: ExactReport | MergedModel,
    engine_base: TokenLogprobs,
    engine: TokenLogprobs,
    trainer_base: TokenLogprobs,
    trainer: TokenLogprobs,
    margin: float = 1.0,
) -> dict[str, Any]:
    """Check the first adapter that an engine serves, before any training, and return the record of the check.

    Few tokens are scored at that point, and the adapter may change them a lot. So the engine only has to be within the
    noise, or within half of the adapter's effect. An engine that ignores the adapter or scales it wrongly still fails.

    Args:
        margin: multiplies the noise, which is the difference between engine and trainer without the adapter.

    Raises:
        WeightSyncFailed: a part of the check failed.
    """
    record = check_tensors(exact)

    noise = margin * rms_difference(engine_base, trainer_base)
    rms_new = rms_difference(engine, trainer)
    rms_update = rms_difference(trainer, trainer_base)
    figures = (
        f"over {sum(map(len, engine))} tokens rms(engine − trainer) = {rms_new:.3g} with the adapter and {noise:.3g} "
        f"without, rms(with − without) = {rms_update:.3g}"
    )

    if not all(map(math.isfinite, (noise, rms_new, rms_update))):
        raise WeightSyncFailed(
            f"the engine does not serve {exact.adapter} as trained: a score is not finite; {figures}"
        )
    is_decisive = rms_update >= SIGNAL_FACTOR * max(noise, NOISE_FLOOR)
    tolerance = max(rms_update / 2, NOISE_FACTOR * noise)
    if is_decisive and rms_new > tolerance:
        raise WeightSyncFailed(f"the engine does not serve {exact.adapter} as the trainer holds it: {figures}")

    decided_by = f"{_name_part_a(exact)} and behaviour, start point" if is_decisive else record["decided_by"]
    return record | {"decided_by": decided_by, "rms_new": rms_new, "rms_update": rms_update, "noise": noise}


def check_sync(
    exact: ExactReport | MergedModel,
    engine: TokenLogprobs,
    trainer_new: TokenLogprobs,
    trainer_old: TokenLogprobs,
    noise: float,
    rounding: float = 0.0,
) -> SyncCheck:
    """Check one weight sync by parts (a) and (b).

    Args:
        exact: the comparison of the served tensors with the trainer's file, or the merged model's report.
        engine, trainer_new, trainer_old: scores of the same tokens, in the same order.
        noise: the RMS difference between engine and trainer at cycle 0, when both hold the same weights.
        rounding: the error that rounding the adapter and the logits to the engine's dtype can cause. It is added to
            `noise` in quadrature, because cycle 0 has no adapter and its logits may round alike by chance. Without it,
            correct BF16 syncs reached 1.9 times the noise, and 18 times for a confident model with one uncertain token.

    Raises:
        WeightSyncFailed: a part of the check failed.
        ValueError: the scores do not cover the same tokens.
    """
    check_tensors(exact)

    noise = max(math.hypot(noise, rounding), NOISE_FLOOR)
    tokens = sum(map(len, engine))
    rms_new = rms_difference(engine, trainer_new)
    rms_old = rms_difference(engine, trainer_old)
    rms_update = rms_difference(trainer_new, trainer_old)
    figures = (
        f"over {tokens} tokens rms(engine − trainer new) = {rms_new:.3g}, rms(engine − trainer old) = {rms_old:.3g}, "
        f"rms(trainer new − old) = {rms_update:.3g}, noise = {noise:.3g} (of it rounding {rounding:.3g})"
    )

    failure = f"the sync check of {exact.adapter} failed, part (b) behaviour"
    if not all(map(math.isfinite, (rms_new, rms_old, rms_update, noise))):
        raise WeightSyncFailed(f"{failure}: no tokens were scored or a score is not finite; {figures}")

    is_decisive = rms_update >= SIGNAL_FACTOR * noise
    if is_decisive:
        if rms_new >= rms_old:
            raise WeightSyncFailed(f"{failure}: the engine's scores are closer to the previous adapter's; {figures}")
        if rms_new > max(NOISE_FACTOR * noise, UPDATE_SHARE * rms_update):
            raise WeightSyncFailed(
                f"{failure}: the engine's scores differ from the trainer's by more than {NOISE_FACTOR:g} × the noise "
                f"and {UPDATE_SHARE:.0%} of the update; {figures}"
            )

    part_a = _name_part_a(exact)
    decided_by = f"{part_a} and behaviour" if is_decisive else f"{part_a} alone, update below noise"
    return SyncCheck(
        exact=exact,
        tokens=tokens,
        rms_new=rms_new,
        rms_old=rms_old,
        rms_update=rms_update,
        noise=noise,
        rounding=rounding,
        decided_by=decided_by,
    )


def _name_part_a(exact: ExactReport | MergedModel) -> str:
    return "merged model" if isinstance(exact, MergedModel) else "exact"


def check_decoding(adapter: str, tokens: Sequence[DecodedToken]) -> float:
    """Run part (c), and return the median difference between decoding and scoring, in nats.

    Raises:
        WeightSyncFailed: decoding follows the base model, or neither the base model nor the adapter.
    """
    fault = _find_decoding_fault(tokens)
    if fault:
        raise WeightSyncFailed(
            f"the sync check of {adapter} failed, part (c) decoding: {fault}: set generation.enforce_eager: true"
        )
    return statistics.median([token.error for token in tokens] or [0.0])


def _find_decoding_fault(tokens: Sequence[DecodedToken]) -> str | None:
    if not all(math.isfinite(logprob) for token in tokens for logprob in token):
        return "a log-probability is not finite"

    # A token whose score the adapter does not change cannot show whether the adapter was used.
    changed = [token for token in tokens if token.adapter_effect > NOISE_FLOOR]

    like_base = sum(abs(token.decoded - token.with_base) < token.error for token in changed)
    if _exceeds_chance(like_base, len(changed)):
        return f"the engine sampled {like_base} of {len(changed)} tokens more like the base model than like the adapter"

    # If only prefill used the adapter, decoding can be far from the base model too, and pass the sign test.
    error = statistics.median([token.error for token in tokens] or [0.0])
    effect = statistics.median([token.adapter_effect for token in tokens] or [0.0])
    if error > max(UPDATE_SHARE * effect, MAX_DECODING_ROUNDING):
        return (
            f"the engine samples like neither the base model nor the adapter, a median of {error:.3g} nats from the "
            f"adapter's scores, which are {effect:.3g} from the base model's"
        )
    return None


def _exceeds_chance(count: int, total: int) -> bool:
    """Run a one-sided sign test. Rounding alone makes at most half of the tokens look like the base model's."""
    standard_deviation = math.sqrt(total) / 2
    return count > total / 2 + SIGN_TEST_Z * standard_deviation


def _describe_differences(exact: ExactReport) -> str:
    faults = []
    for kind, names in (("missing", exact.missing), ("differing", exact.differing), ("extra", exact.extra)):
        if names:
            ellipsis = ", …" if len(names) > 3 else ""
            faults.append(f"{len(names)} {kind} ({', '.join(names[:3])}{ellipsis})")
    return f"{exact.matched} tensors equal, {', '.join(faults) or 'and nothing to compare'}"
