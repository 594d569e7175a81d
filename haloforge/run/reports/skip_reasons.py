"""Why samples are not trained on, in words, each with the setting or the prompt to change.

A reason is either the status of a verdict that does not solve its prompt, or one of the constants here.
"""

from __future__ import annotations

import re
import shlex
from collections import Counter
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from haloforge.core import records as r
from haloforge.run.folders.statistics import CycleEntry, UpdateEntry

CUT_OFF = "cut_off"
CUT_OFF_IN_THOUGHT = "cut_off_in_thought"
RIGHT_BUT_CUT_OFF = "right_but_cut_off"
OVERLONG = "overlong"
REPETITIVE = "repetitive"
ROLLED_BACK = "undone"
ONLY_CHECKED = "only_checked"
DOES_NOTHING = "does_nothing"
STOCK_PROGRAM = "stock_program"
WITHOUT_LIBRARY = "without_library"
LOW_REWARD = "low_reward"
NOT_ABOVE_MEAN = "not_above_mean"
REPEATED = "repeated"
BEYOND_SHARE = "beyond_share"
BEYOND_CAP = "beyond_cap"
NOT_CHOSEN = "not_drawn"
ALL_ALIKE = "all_alike"
ALWAYS_SOLVED = "always_solved"
AT_TOKEN_LIMIT = (CUT_OFF, CUT_OFF_IN_THOUGHT, RIGHT_BUT_CUT_OFF)


class SkipReason(NamedTuple):
    description: str
    """The text that follows the number of such samples in a message."""
    advice: str = ""
    key: str = ""
    """The setting that causes it, which is shown with its value in the run."""


SKIP_REASONS = {
    RIGHT_BUT_CUT_OFF: SkipReason("correct, but cut off before the answer ended", "raise", "generation.max_new_tokens"),
    CUT_OFF: SkipReason("cut off before the answer ended", "raise", "generation.max_new_tokens"),
    CUT_OFF_IN_THOUGHT: SkipReason(
        "cut off during reasoning, before any answer",
        "set model.chat_template_kwargs.enable_thinking to false, if the model's template knows it, or raise",
        "generation.max_new_tokens",
    ),
    OVERLONG: SkipReason("cut off at the end of a cycle, for being far longer than the others", key="raft.adaptive"),
    REPETITIVE: SkipReason(
        "ended because the answer repeated itself", "if correct answers do that, turn off", "generation.stop_repetition"
    ),
    r.TOO_MANY_CALLS: SkipReason("ended for too many tool calls", "raise", "episodes.max_calls"),
    r.ENVIRONMENT_LOST: SkipReason("ended by a tool that crashed or did not return", key="episodes.timeout_s"),
    ROLLED_BACK: SkipReason("discarded by a rollback"),
    r.NO_CODE: SkipReason("no program in the answer", "ask for one in the prompt, and name its language"),
    r.COMPILE_ERROR: SkipReason("compile error"),
    r.WRONG_ANSWER: SkipReason("wrong output"),
    r.TESTS_FAILED: SkipReason("failed tests"),
    r.RUNTIME_ERROR: SkipReason("crashed"),
    r.TIMEOUT: SkipReason("too slow", key="limits.cpu_s"),
    r.MEMORY_LIMIT: SkipReason("too much memory", key="limits.memory_mb"),
    r.OUTPUT_LIMIT: SkipReason("too much output"),
    r.VIOLATION: SkipReason("stopped by the sandbox"),
    r.COMPILED: SkipReason("compiled, but not tested"),
    r.UNKNOWN: SkipReason("could not be verified", "`details` in the run's verified.jsonl files say why"),
    r.INFRA_ERROR: SkipReason("lost to verifier errors", "`error` in the run's verified.jsonl files says why"),
    ONLY_CHECKED: SkipReason("only checked, not built", key="verifier.check_only"),
    DOES_NOTHING: SkipReason("compiled, but the program does nothing"),
    STOCK_PROGRAM: SkipReason("compiled, but the same program answers other prompts"),
    WITHOUT_LIBRARY: SkipReason("correct, but without the library that the task asks for"),
    LOW_REWARD: SkipReason("rewarded too little", key="raft.reward_threshold"),
    NOT_ABOVE_MEAN: SkipReason("not above the mean reward of their prompt"),
    REPEATED: SkipReason("same program as another sample"),
    BEYOND_SHARE: SkipReason("outside the top fraction", key="raft.keep_top_percent"),
    BEYOND_CAP: SkipReason("over the limit per prompt", key="raft.max_kept_per_prompt"),
    NOT_CHOSEN: SkipReason("not chosen for the control"),
    ALWAYS_SOLVED: SkipReason("of prompts that all samples solve", key="raft.exploration_scale"),
    ALL_ALIKE: SkipReason("of prompts whose samples all have the same reward"),
}


def read_unfinished(update: UpdateEntry) -> Counter[str]:
    """Return the numbers of an update's answers that the token limit or the check for repetition ended."""
    counts = update["unfinished"]
    return Counter({reason: count for reason, count in counts.items() if reason in (*AT_TOKEN_LIMIT, REPETITIVE)})


def suggest_changes(left_out: Counter[str], final_model: Path | None) -> str:
    """Advise on cycles that had nothing to train on. `final_model` is None if no earlier cycle has trained either."""
    again = (
        "type the command again with --fresh, which moves this run aside"
        if final_model is None
        else f"start a run with --checkpoint {shlex.quote(str(final_model))} and another --output"
    )
    remedy = (
        "try easier prompts, more samples per prompt (--samples), or reference solutions for SFT (a row's `reference`, "
        "or `haloforge data answer`)"
    )
    ties = left_out[NOT_ABOVE_MEAN] + left_out[ALL_ALIKE]
    if ties > left_out.total() / 2:  # equal rewards may as well be the best as the worst
        remedy = f"add harder prompts if the samples all earn the highest reward; if not, {remedy}"
    return f"Change what these lines name, or {remedy}; then {again}"


def format_skip_reasons(entries: Iterable[CycleEntry], settings: Mapping[str, Any]) -> list[str]:
    """Format one line per reason, with the number of samples skipped for it in these cycles, largest first.

    Args:
        settings: the run's identity, which has the values of the keys that are named.
    """
    counts = Counter[str]()
    undecided_reason = ""
    for entry in entries:
        counts.update(entry.get("left_out", {}))
        undecided_reason = entry.get("undecided_because") or undecided_reason

    width = len(str(max(counts.values(), default=0)))
    reasons = {**SKIP_REASONS, r.UNKNOWN: _explain_unknown(undecided_reason)} if undecided_reason else SKIP_REASONS
    return [
        f"{count:>{width}} {_format_reason(reasons.get(reason, SkipReason(reason)), settings)}"
        for reason, count in counts.most_common()
    ]


def join_skip_reasons(entry: CycleEntry, settings: Mapping[str, Any]) -> str:
    return "; ".join(line.strip() for line in format_skip_reasons([entry], settings))


def _explain_unknown(why: str) -> SkipReason:
    """Turn the commonest `details` of the unknown verdicts into advice."""
    is_other_language = re.search(r"^verifier \S+ cannot judge [\w+#-]+;", why)
    advice = "; leave --verifier out, or ask in the prompts for a language that it knows"
    return SkipReason("could not be verified", f"mostly because {why}{advice if is_other_language else ''}")


def _format_reason(reason: SkipReason, settings: Mapping[str, Any]) -> str:
    block, _, name = reason.key.partition(".")
    value = settings.get(block, {}).get(name)
    key = f"{reason.key} ({value})" if value is not None else reason.key
    remedy = " ".join(filter(None, [reason.advice, key]))
    return ": ".join(filter(None, [reason.description, remedy]))
