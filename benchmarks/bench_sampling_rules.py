"""What rules for sampling less would have saved and lost, on the training samples of finished runs.

    python -m benchmarks.bench_sampling_rules RUN…

This only screens rules. It leaves out that a model which is trained on other samples also writes other ones.
"""

from __future__ import annotations

import argparse
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from haloforge.core.records import BUILT, PASSED, VerifiedSample
from haloforge.evaluation.rows import RolloutRows
from haloforge.judge.api.answers import extract_code
from haloforge.run.folders.run import TRAINING_FILES, RunFolder
from haloforge.run.loop.policy import END_OF_BLOCK

FIRST_SAMPLES = 2
"""A task always gets this many samples."""
MIN_RIGHT_ANSWERS = 16
"""A length limit is learnt from at least this many."""

Group = Sequence[VerifiedSample]
"""The samples of one task in one cycle."""


class Drawn(NamedTuple):
    """A recorded sample as a rule would have drawn it."""

    judged: VerifiedSample
    tokens: float
    is_intact: bool = True
    """Whether it still has its whole program."""


Rule = Callable[[Sequence[Group]], Iterator[Drawn]]


def draw_whole(judged: VerifiedSample) -> Drawn:
    return Drawn(judged, len(judged.sample.token_ids))


def is_right(judged: VerifiedSample) -> bool:
    return judged.result.status == PASSED


def draw_all(groups: Sequence[Group]) -> Iterator[Drawn]:
    for group in groups:
        yield from map(draw_whole, group)


def stop_at_fence(groups: Sequence[Group]) -> Iterator[Drawn]:
    """The tokens before the fence are estimated by their share of the characters."""
    for judged, tokens, _ in draw_all(groups):
        text = judged.sample.text
        head, fence, _prose = text.partition(END_OF_BLOCK)
        share = len(head + fence) / len(text) if text else 1.0
        yield Drawn(judged, share * tokens, is_intact=extract_code(head + fence).code == extract_code(text).code)


def limit_length(groups: Sequence[Group], factor: float) -> Iterator[Drawn]:
    """Cut an answer off at a multiple of the ninth decile of the earlier right answers' lengths."""
    right_lengths: list[float] = []
    for group in groups:
        limit = float("inf")
        if len(right_lengths) >= MIN_RIGHT_ANSWERS:
            limit = factor * sorted(right_lengths)[len(right_lengths) * 9 // 10]

        for judged, tokens, _ in map(draw_whole, group):
            yield Drawn(judged, min(tokens, limit), is_intact=tokens <= limit)
            if is_right(judged) and tokens <= limit:
                right_lengths.append(tokens)


def stop_after_first(groups: Sequence[Group], if_all: Callable[[VerifiedSample], bool]) -> Iterator[Drawn]:
    """Give a task no further samples if this holds for all of its first ones."""
    for group in groups:
        first = group[:FIRST_SAMPLES]
        yield from map(draw_whole, first if all(map(if_all, first)) else group)


RULES: dict[str, Rule] = {
    "stop at the closing fence": stop_at_fence,
    "length limit: 1.5 times the right answers' ninth decile": partial(limit_length, factor=1.5),
    "… 3 times": partial(limit_length, factor=3),
    "no more after two that do not build": partial(
        stop_after_first, if_all=lambda judged: judged.result.status not in BUILT
    ),
    "… two that fail": partial(stop_after_first, if_all=lambda judged: not is_right(judged)),
    "… two that pass": partial(stop_after_first, if_all=is_right),
}


class Yield(NamedTuple):
    tokens: float
    programs: int
    """The distinct right programs, which is what RAFT trains on."""
    tasks: int
    """The tasks that have one."""


def measure(rule: Rule, groups: Sequence[Group]) -> Yield:
    drawn = list(rule(groups))
    right = [sample.judged for sample in drawn if sample.is_intact and is_right(sample.judged)]
    programs = {(judged.sample.cycle, judged.sample.prompt_id, judged.result.code) for judged in right}
    tasks = {(cycle, prompt_id) for cycle, prompt_id, _ in programs}
    return Yield(sum(sample.tokens for sample in drawn), len(programs), len(tasks))


def read_groups(run: Path) -> list[Group]:
    """Return the groups of the model's own samples, in the order in which they began to finish."""
    folder = RunFolder.read(run)
    groups = defaultdict(list)
    for cycle in folder.list_sampled_cycles(len(folder.statistics["cycles"]) + 1):
        rows = RolloutRows(*(folder.rows(cycle, name) for name in TRAINING_FILES))
        for id_, result in rows.results.items():
            sample = rows.samples[id_]
            groups[cycle, sample.prompt_id].append(VerifiedSample(sample, result))
    return [sorted(group, key=lambda judged: judged.sample.index) for group in groups.values()]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("runs", type=Path, nargs="+")
    for run in parser.parse_args().runs:
        groups = read_groups(run)
        whole = measure(draw_all, groups)
        print(
            f"\n{run}: {whole.tokens:,.0f} tokens; {whole.programs} right programs for {whole.tasks} of {len(groups)}"
        )
        if not whole.programs:
            continue

        print("| rule | tokens saved | right programs lost | solved tasks lost |\n|---|--:|--:|--:|")
        for name, rule in RULES.items():
            losses = (f"{1 - part / total:.0%}" for part, total in zip(measure(rule, groups), whole, strict=True))
            print(f"| {name} | {' | '.join(losses)} |")


if __name__ == "__main__":
    main()
