"""Does RL add to SFT on chains of look-ups? The questions are our own (examples/tools/), and no public benchmark.

    python -m benchmarks.learning.lookups FOLDER [--hours 0.4]

For each of two seeds: SFT on 16 reference episodes, then RL for that many hours. The control continues the SFT instead,
for at least as many optimizer steps as RL took.
"""

from __future__ import annotations

import argparse
import math
from pathlib import Path

from benchmarks.learning.studies import TOOL_MODEL, Study, format_gain, format_rate, print_table, read_greedy_scores
from examples.tools import atlas, make_tasks
from haloforge.judge.importers.conversations import read_sft_rows
from haloforge.run.folders.run import RunFolder

SEEDS = (0, 1)
ENVIRONMENT = ("--environment", f"{atlas.__file__}:Atlas", "--set", "generation.max_new_tokens=384")
ROWS_PER_STEP = 4
SFT_SETTINGS = (
    f"training.batch_size={ROWS_PER_STEP}",
    "training.gradient_accumulation_steps=1",
    "data.validation_split=0",
)


def fine_tune(study: Study, name: str, model: str | Path, epochs: int, seed: int) -> Path:
    options = [f"--set={setting}" for setting in (*SFT_SETTINGS, f"seed={seed}")]
    data = study.folder / "episodes.jsonl"
    output = study.folder / name
    study.run(
        name, "sft", "train", "--model", model, "--data", data, f"--epochs={epochs}", *options, "--output", output
    )
    return output / "final_model"


def train_models(study: Study, seed: int, hours: float) -> dict[str, Path]:
    start = fine_tune(study, f"sft-{seed}", TOOL_MODEL, epochs=1, seed=seed)
    run = study.folder / f"rl-{seed}"
    options = ("--tasks", study.folder / "train.jsonl", *ENVIRONMENT, f"--hours={hours}", f"--set=seed={seed}")
    study.run(run.name, "raft", "train", "--checkpoint", start, *options, "--set=evaluation.holdout=0", "--output", run)

    # The last cycle may be unfinished, so the steps are counted in the updates' rows.
    folder = RunFolder.read(run)
    updates = folder.read_updates(range(1, len(folder.statistics["cycles"]) + 1))
    steps = sum(update["report"].get("optimizer_steps", 0) for update in updates)
    steps_per_epoch = math.ceil(len(read_sft_rows(study.folder / "episodes.jsonl")) / ROWS_PER_STEP)
    control = fine_tune(study, f"more-sft-{seed}", start, max(1, math.ceil(steps / steps_per_epoch)), seed)
    return {"sft": start, "more-sft": control, "rl": run / "final_model"}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--hours", type=float, default=0.4, help="of each RL run")
    options = parser.parse_args()
    study = Study(options.folder)
    make_tasks.write_files(study.folder)

    rows = []
    test = ("--tasks", study.folder / "test.jsonl", "--samples=0", *ENVIRONMENT)
    for seed in SEEDS:
        models = train_models(study, seed, options.hours)
        results = [study.measure(f"{name}-{seed}", "--model", model, *test) for name, model in models.items()]
        for title, kinds in (("trained kinds", make_tasks.TRAINED), ("other kinds", make_tasks.UNTRAINED)):
            sft, more_sft, rl = (
                {id_: score for id_, score in read_greedy_scores(result).items() if id_.split("-")[1] in kinds}
                for result in results
            )
            rows.append((f"{title}, seed {seed}", *map(format_rate, (sft, more_sft, rl)), format_gain(more_sft, rl)))
    print_table(("greedy, solved", "SFT", "more SFT", "SFT, then RL", "RL's lead over more SFT"), rows)


if __name__ == "__main__":
    main()
