"""Warnings about signs that a run is going wrong. They stop nothing."""

from __future__ import annotations

import logging
import re
import statistics
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Literal

from haloforge.config import RaftConfig
from haloforge.core.records import COMPILED, INFRA_ERROR, UNKNOWN
from haloforge.run.folders.run import TRAINING_FILES, RunFolder
from haloforge.run.folders.statistics import REWARD, UpdateEntry
from haloforge.run.reports import skip_reasons
from haloforge.run.stock_programs import squeeze_program

log = logging.getLogger("haloforge")

MAX_UNKNOWN_SHARE = 0.1
"""haloforge warns if more than this share of a cycle's samples has the verdict `unknown`."""
MIN_LENGTH_LEFT = 0.5
"""Without tests, haloforge warns if the kept programs' median length falls below this share of the first cycle's."""
EMPTY_UPDATES = 4
"""The number of consecutive updates over which MIN_SOLVED_SHARE is checked."""
MIN_SOLVED_SHARE = 0.02
"""haloforge warns, once a cycle, if those updates have a smaller share of correct samples than this."""
MIN_ANSWERS = 16
"""Fewer answers than this say nothing about a setting."""
_CASE_PREFIX = re.compile(r"^case \d+ of \d+: ")


def warn_of_empty_updates(cycle: int, config: RaftConfig, done: Sequence[UpdateEntry]) -> None:
    """Warn that a cycle has almost nothing to learn from, once, after the first update that shows it."""

    def count(end: int, key: Literal["solved", "prompts"]) -> int:
        return sum(sum(update[key].values()) for update in done[end - EMPTY_UPDATES : end])

    def is_empty(end: int) -> bool:
        return count(end, "solved") < MIN_SOLVED_SHARE * count(end, "prompts")

    first_empty = next(filter(is_empty, range(EMPTY_UPDATES, len(done) + 1)), None)
    if first_empty != len(done):
        return

    left_out = Counter[str]()
    for update in done[-EMPTY_UPDATES:]:
        left_out += Counter(update["left_out"])
    log.warning(
        "Cycle %d: %d of the %d samples of the last %d updates are correct, too few to learn from. Left out: %s. %s",
        cycle,
        count(len(done), "solved"),
        count(len(done), "prompts"),
        EMPTY_UPDATES,
        skip_reasons.join_skip_reasons({"left_out": dict(left_out)}, config.model_dump()),
        skip_reasons.suggest_changes(left_out, None),
    )


def warn_of_unfinished_answers(cycle: int, config: RaftConfig, done: Sequence[UpdateEntry]) -> None:
    """Warn once if most answers are truncated or repetitive, and name the setting that is responsible."""
    unfinished = Counter[str]()
    answers = 0
    for update in done:
        unfinished.update(skip_reasons.read_unfinished(update))
        answers += update["kept"] + sum(update["left_out"].values())
        if answers >= MIN_ANSWERS and 2 * unfinished.total() > answers:
            if update is done[-1]:
                advice = skip_reasons.join_skip_reasons({"left_out": dict(unfinished)}, config.model_dump())
                log.warning("Cycle %d: most of the first %d answers are unfinished: %s", cycle, answers, advice)
            return


def warn_of_trouble(folder: RunFolder, cycle: int) -> None:
    """Log a finished cycle's warnings, and record them in the statistics.

    They cover many `unknown` verdicts, programs that merely compile, and entropy that has halved since the first
    training.
    """
    warnings = [
        *_warn_of_unknown(folder, cycle),
        *_warn_of_shrinking(folder, cycle),
        *_warn_of_low_entropy(folder, cycle),
    ]
    if warnings:
        folder.cycle(cycle)["warnings"] = warnings
        folder.save()
    for text in warnings:
        log.warning("Cycle %d: %s", cycle, text)


def _warn_of_low_entropy(folder: RunFolder, cycle: int) -> Iterator[str]:
    sampled_cycles = map(folder.cycle, folder.list_sampled_cycles(cycle + 1))
    entropy = {entry["cycle"]: entry["entropy"] for entry in sampled_cycles if "entropy" in entry}
    first = min(entropy, default=cycle)
    if cycle in entropy and entropy[cycle] < 0.5 * entropy[first]:
        yield (
            f"entropy fell from {entropy[first]:.3f} nats in cycle {first} to {entropy[cycle]:.3f}: the model's "
            "answers are losing diversity; try fewer cycles, a lower training.learning_rate or a higher "
            "generation.temperature"
        )


def _warn_of_unknown(folder: RunFolder, cycle: int) -> Iterator[str]:
    statuses = Counter(folder.cycle(cycle).get("statuses"))
    unknown = statuses[UNKNOWN]
    total = statuses.total() - statuses[INFRA_ERROR]
    if unknown > MAX_UNKNOWN_SHARE * total:
        rows = folder.rows(cycle, TRAINING_FILES.verdicts).read()
        # "case 3 of 9: …" is one reason, whichever case it was.
        reasons = Counter(_CASE_PREFIX.sub("", row.get("details", "")) for row in rows if row["status"] == UNKNOWN)
        reason, count = reasons.most_common(1)[0]
        yield (
            f"{unknown} of {total} samples could not be verified (status unknown), and are excluded from metrics and "
            f"training; the most frequent reason ({count}): {reason}"
        )


def _warn_of_shrinking(folder: RunFolder, cycle: int) -> Iterator[str]:
    """Look for reward hacking on prompts without tests, for which any short program that compiles will do."""
    if cycle == 1 or folder.cycle(cycle).get("criterion", "passed") in ("passed", REWARD):
        return

    before = _measure_compiled(folder, 1)
    now = _measure_compiled(folder, cycle)
    if before and now and now < MIN_LENGTH_LEFT * before:
        yield (
            f"the median kept program shrank from {before:.0f} characters in cycle 1 to {now:.0f}: the model learns to "
            "compile without solving the task. Give the prompts tests, or take an earlier cycle"
        )


def _measure_compiled(folder: RunFolder, cycle: int) -> float | None:
    """Return the median length of the cycle's kept programs that have only compiled."""
    rows = [row for row in folder.rows(cycle, "kept").read() if row["status"] == COMPILED]
    lengths = [len(squeeze_program(row["code"], (row.get("metadata") or {}).get("language"))) for row in rows]
    return statistics.median(lengths) if lengths else None
