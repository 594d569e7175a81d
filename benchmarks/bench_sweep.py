"""How often a sweep reports a gain, beside a single run of the same ten hours, in simulated nights.

    python -m benchmarks.bench_sweep [--nights 5000]

The decisions are the real ones, on the outcomes of benchmarks/night/. A single run is a sweep of one candidate.
"""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from statistics import fmean
from typing import NamedTuple

import numpy as np

from benchmarks.night.in_memory import HeldOutSet, Night
from benchmarks.night.learners import NIGHT_SAMPLES, Progress, jump, make_file
from haloforge.run.folders.run import TEST_SET, VALIDATION_SET
from haloforge.sweep.choosing import Trial, list_ties, rank_trials
from haloforge.sweep.job import TRAINING_SHARE

SIZE = 2000
"""The tasks in the file."""
CASES = {
    "one run without a gain": (0.0,),
    "3 candidates without a gain": (0.0,) * 3,
    "8 candidates without a gain": (0.0,) * 8,
    "one run that gains 5 points": (0.05,),
    "3 candidates that gain 5 points": (0.05,) * 3,
    "3 candidates: −10, 0 and +10 points": (-0.1, 0.0, 0.1),
}


class Outcome(NamedTuple):
    is_trained: bool
    """Whether a trained model is delivered."""
    is_called_better: bool
    has_best_won: bool
    tells_apart: bool
    """Whether the summary calls any candidate significantly behind."""


def play_sweep(gains: Sequence[float], seed: int) -> Outcome:
    """Play a sweep whose candidates have these true gains."""
    file = make_file(SIZE)
    rng = np.random.default_rng(seed)
    validation = HeldOutSet(file, VALIDATION_SET, jump(0.0))
    validation.draw_tasks(rng)
    start_scores = validation.answer(Progress())

    nights = {}
    trials = {}
    trial_samples = TRAINING_SHARE * NIGHT_SAMPLES / len(gains)
    for number, gain in enumerate(gains):
        night = Night(file, validation.fork(jump(gain)), rng, start_scores)
        night.lineage.sweep_size = len(gains)
        if len(gains) > 1:
            night.train_on_samples(watches_rewards=False, until=trial_samples)
            night.close()
        nights[str(number)] = night
        trials[str(number)] = _read_trial(night)

    winner = rank_trials(trials)[0]
    night = nights[winner]
    if (selected := night.lineage.select()) is not night.lineage.start:
        night.lineage.delivered = selected  # as in any run that is resumed
    night.train_on_samples(watches_rewards=False, until=NIGHT_SAMPLES - trial_samples * (len(gains) - 1))
    delivered = night.close()

    test = HeldOutSet(file, TEST_SET, jump(gains[int(winner)]))
    test.draw_tasks(rng)
    is_trained = delivered != Progress()
    healthy_others = {name for name, trial in trials.items() if name != winner and not trial.trouble}
    return Outcome(
        is_trained,
        is_called_better=is_trained and test.shows_gain(delivered),
        has_best_won=gains[int(winner)] == max(gains),
        tells_apart=set(list_ties(trials)) != healthy_others,
    )


def _read_trial(night: Night) -> Trial:
    *_, newest = night.saved
    scores = {str(task): float(score) for task, score in enumerate(newest.scores)}
    groups = {str(task): int(group) for task, group in enumerate(night.validation.groups)}
    return Trial(scores, groups, trouble="rolled back" if night.rollbacks else "")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nights", type=int, default=5000, help="seeded nights for each row")
    nights = parser.parse_args().nights

    print('| | delivers a trained model | says "Better" | the best wins | tells candidates apart |')
    print("|---|--:|--:|--:|--:|")
    for title, gains in CASES.items():
        outcomes = [play_sweep(gains, seed) for seed in range(nights)]
        shares = " | ".join(f"{fmean(column):.1%}" for column in zip(*outcomes, strict=True))
        print(f"| {title} | {shares} |", flush=True)


if __name__ == "__main__":
    main()
