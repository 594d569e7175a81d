"""Why a run may gain nothing, or cannot show a gain, and what to try. Each rule is a rule of thumb."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from haloforge.core.records import NO_CODE
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import UpdateEntry, has_reward_function, is_dropped
from haloforge.run.reports import skip_reasons

MIN_WON = 6
"""McNemar's test needs at least this many won tasks, with none lost, to call a gain significant."""
FEW_HELD_OUT = 60
"""With fewer held-out tasks, no gain of ten points is significant."""
ENOUGH_HELD_OUT = 100
"""Enough tasks to detect a gain of ten points, even if it consists of 15 wins and 5 losses."""
FEW_VALIDATION = 40
"""Checkpoint selection was simulated (benchmarks/bench_night.py) only with at least this many validation tasks."""
FEW_STEPS = 50
"""Fewer optimizer steps than this hardly change a model."""
_VARY = "try a reward with partial credit, or more --samples (raft.samples_per_prompt)"


def explain_few_validation(count: int) -> str:
    """Explain the risk of having so few validation tasks. The run trains anyway."""
    if count:
        subject = "1 validation task is" if count == 1 else f"{count} validation tasks are"
        problem = f"{subject} too few to select the best checkpoint reliably"
    else:
        problem = "there is no validation set, so the last checkpoint is selected even if it is worse"

    return (
        f"{problem}; the default split takes {FEW_VALIDATION} validation tasks from a file of {5 * FEW_VALIDATION} "
        "distinct tasks, or pass your own with --set evaluation.prompts.validation=FILE"
    )


def explain_few_held_out(held_out: int, tasks: int, has_file: bool = False) -> str:
    """Explain what gain so few held-out tasks can detect, and how to get enough. `tasks` includes training tasks."""
    gain = f"only a gain of {MIN_WON / held_out * 100:.0f} points or more" if held_out >= MIN_WON else "no gain"
    remedy = (
        "pass a test set with --set evaluation.prompts=FILE, "
        f"or provide {4 * ENOUGH_HELD_OUT} tasks and --set evaluation.holdout=0.25"
    )
    if has_file:
        remedy = "add tasks to evaluation.prompts"
    elif tasks >= 4 * ENOUGH_HELD_OUT:
        percent = math.ceil(100 * ENOUGH_HELD_OUT / tasks)
        remedy = f"--set evaluation.holdout={percent / 100:g} holds out that many"

    noun = "task" if held_out == 1 else "tasks"
    return f"{held_out} held-out {noun} can detect {gain}; a gain of 10 points needs about {ENOUGH_HELD_OUT}: {remedy}"


def list_obstacles(
    outcomes: Mapping[str, int],
    prompts: int,
    cut_off: float,
    no_code: float,
    repetitive: float = 0.0,
    rewards: Sequence[float] = (),
) -> Iterator[str]:
    """Yield the reasons why a cycle's samples teach little, each with its remedy.

    Args:
        outcomes: how many of the `prompts` are solved `always`, and how many `never`.
        cut_off: the share of samples that were truncated at the token limit.
        no_code: the share of samples without a program.
        repetitive: the share of samples that were ended for repeating themselves.
        rewards: with a reward function, each prompt's mean reward. `never` then counts those with all rewards equal.
    """
    if cut_off > 0.1:
        yield f"{cut_off:.0%} of the answers are cut off: raise --max-new-tokens (generation.max_new_tokens)"
    if repetitive > 0.1:
        yield (
            f"{repetitive:.0%} of the answers are ended for repeating themselves: if correct answers do that, turn off "
            "generation.stop_repetition"
        )
    if no_code > 0.1:
        yield f"{no_code:.0%} of the answers have no program: say in the prompts that you want one"

    if rewards:
        if outcomes["never"] > 0.7 * prompts:
            yield _explain_equal_rewards(rewards)
    elif outcomes["always"] > 0.7 * prompts:
        yield "most tasks are too easy to teach anything: add harder ones"
    elif outcomes["never"] > 0.9 * prompts:
        yield "hardly any task is ever solved: try a `reference` for each task, easier tasks or a larger model"
    elif outcomes["never"] > 0.6 * prompts:
        yield "many tasks are never solved: more --samples (raft.samples_per_prompt) find more to learn from"


def _explain_equal_rewards(rewards: Sequence[float]) -> str:
    """Advise on prompts whose samples all tie. A reward has no known maximum, so only the other prompts give a hint."""
    highest = max(rewards)
    if min(rewards) == highest:
        return f"every sample gets the reward {highest:.3g}: if that is its maximum, add harder tasks, or else {_VARY}"
    if rewards.count(highest) > 0.7 * len(rewards):
        return f"most tasks already earn the highest reward seen, {highest:.3g}: add harder ones"
    return f"the samples of most tasks all get the same reward: {_VARY}"


def explain_no_gain(run: RunFolder, is_worse: bool) -> str:
    """Name the likeliest cause, and one thing to try, for a run whose held-out tasks were enough to show a gain."""
    settings = run.statistics["run"]["identity"]
    cycles = run.statistics["cycles"]
    if settings.get("raft", {}).get("selection") == "uniform":
        return "this is a control, which trains on samples regardless of reward: compare it with the real run"

    open_cycle = cycles[-1]["cycle"] + 1  # it may have updates, but no entry yet
    is_raft_trained = any(run.read_updates(run.list_sampled_cycles(before=open_cycle + 1)))
    if run.reference_cycles and not (is_raft_trained or run.best.cycle):
        return "SFT has not improved the validation score, and RAFT has not started: continue the run"

    if is_worse:
        # GRPO, RLOO and RAFT after SFT may have trained far below the config's rate.
        rates = [entry["learning_rate"] for entry in cycles if entry.get("learning_rate")]
        rate = min(rates, default=settings.get("training", {}).get("learning_rate"))
        lower_rate = f"--learning-rate {rate / 3:.1g}" if rate else "a lower --learning-rate"
        return f"the learning rate is too high: try {lower_rate} (in a new run)"

    # Optimizer steps so far, including those of an unfinished cycle.
    steps = sum(entry.get("optimizer_steps", 0) for entry in cycles if not is_dropped(entry))
    open_updates = run.read_updates([*(entry["cycle"] for entry in cycles if "trained" not in entry), open_cycle])
    steps += sum(update["report"].get("optimizer_steps", 0) for update in open_updates)

    last_sampled = max(run.list_sampled_cycles(before=open_cycle), default=open_cycle)
    obstacle = _find_obstacle(run.read_updates([last_sampled]), has_reward_function(run.statistics))
    if obstacle:
        was_cut_short = run.is_mid_cycle and steps < FEW_STEPS
        alternative = f"; or continue this one beyond its {steps} steps" if was_cut_short else ""
        return f"{obstacle} (in a new run){alternative}"

    if steps < FEW_STEPS:
        return f"{steps} optimizer steps hardly change a model: continue the run"
    if run.reference_cycles:
        return "the training does not generalise: add training tasks that resemble the held-out ones"
    return "the model learns little from its own samples: try SFT on new `reference` solutions (raft.references)"


def _find_obstacle(updates: Sequence[UpdateEntry], is_scored: bool) -> str | None:
    """Return a cycle's first obstacle. It is computed from the updates, so it works for interrupted cycles too."""
    requested = Counter[str]()
    solved = Counter[str]()
    skip_counts = Counter[str]()
    unfinished = Counter[str]()
    for update in updates:
        requested.update(update["prompts"])
        solved.update(update["solved"])
        skip_counts.update(update["left_out"])
        unfinished.update(skip_reasons.read_unfinished(update))
    samples = requested.total()
    if not samples:
        return None

    outcomes = {
        "always": sum(solved[id_] >= requested[id_] for id_ in requested),
        "never": len(requested.keys() - solved.keys()),
    }
    cut_off = sum(unfinished[reason] for reason in skip_reasons.AT_TOKEN_LIMIT) / samples
    no_code = skip_counts[NO_CODE] / samples
    repetitive = unfinished[skip_reasons.REPETITIVE] / samples
    rewards = _list_rewards(updates) if is_scored else []
    return next(list_obstacles(outcomes, len(requested), cut_off, no_code, repetitive, rewards), None)


def _list_rewards(updates: Sequence[UpdateEntry]) -> list[float]:
    """List the prompts' mean rewards, leaving out those from before the reward last changed."""
    newest = [update for update in updates if update.get("reward_changes") == updates[-1].get("reward_changes")]
    return [reward for update in newest for reward in update.get("rewards", [])]


def explain_no_training(run: RunFolder) -> str:
    """Name the commonest reason why no sample was trained on, and what to try."""
    statistics = run.statistics
    if has_reward_function(statistics):
        obstacle = _find_obstacle(run.read_updates(entry["cycle"] for entry in statistics["cycles"]), is_scored=True)
        if obstacle:
            return f"{obstacle} (in a new run)"

    reasons = skip_reasons.format_skip_reasons(statistics["cycles"], statistics["run"]["identity"])
    commonest = next(iter(reasons), "none")
    remedy = "" if ": " in commonest else ": give the tasks a `reference` solution for SFT, or begin with easier ones"
    return f"of the samples, {commonest}{remedy}; then start again with --fresh"
