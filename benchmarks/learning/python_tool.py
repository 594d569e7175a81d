"""Does RAFT teach a model the tool `python`? The tasks are reasoning-gym's; a third of the test is of untrained kinds.

    python -m benchmarks.learning.python_tool FOLDER [--hours 1] [--measure dev]

The trained model is compared with the better of zero-shot and few-shot with the tool, and with a model that has no
tool, but writes a single program after two examples. Tune with `--measure dev`, so that the test tasks stay unseen.
It needs `uv` on the PATH, to install reasoning-gym.
"""

from __future__ import annotations

import argparse
import json
import subprocess
from pathlib import Path

from benchmarks.learning import gym_tasks, gym_verifiers
from benchmarks.learning.studies import TOOL_MODEL, Study, format_gain, format_rate, print_table, read_greedy_scores
from haloforge.core.files import format_json_line, write_text
from haloforge.judge.tasks.values import Row

TEST_TASKS = {"trained": 200, "untrained": 100}
DEV_TASKS = {"trained": 60, "untrained": 30}
TRAINING_TASKS = 900
USE_TOOL = "Always compute the answer with the python tool, using print(). Then reply with only the answer."
WRITE_PROGRAM = "Write a short Python program that prints the answer. Reply with only the program, without comments."
EXAMPLES = (
    ("Solve the following multiplication: 4821 * 7733. Give only the result as your final answer.",
     "print(4821 * 7733)", "37280793"),
    ("Find the Least Common Multiple (LCM) of these numbers: 412, 970",
     "import math\nprint(math.lcm(412, 970))", "199820"),
)  # fmt: skip


def split_tasks(pairs_by_kind: dict[str, list[list[str]]]) -> dict[str, list[Row]]:
    """Deal the questions to test, dev and train, taking the kinds in turn."""
    splits: dict[str, list[Row]] = {"test": [], "dev": [], "train": []}
    for group, kinds in (("trained", gym_tasks.TRAINED), ("untrained", gym_tasks.UNTRAINED)):
        rows = []
        for number, pairs in enumerate(zip(*(pairs_by_kind[kind] for kind in kinds), strict=False)):
            for kind, (question, answer) in zip(kinds, pairs, strict=True):
                rows.append({"id": f"{group}-{kind}-{number}", "kind": kind, "prompt": question, "gold_answer": answer})

        counts = {"test": TEST_TASKS[group], "dev": DEV_TASKS[group], "train": TRAINING_TASKS * (group == "trained")}
        assert len(rows) >= sum(counts.values()), f"reasoning-gym gave only {len(rows)} tasks of {group} kinds"
        for name, count in counts.items():
            splits[name] += rows[:count]
            del rows[:count]
    return splits


def write_files(folder: Path) -> None:
    command = ["uv", "run", "--quiet", "--script", gym_tasks.__file__]
    files = split_tasks(json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout))

    files["episodes"] = []
    files["programs"] = []
    for question, code, answer in EXAMPLES:
        call = {"role": "assistant", "tool_calls": [{"function": {"name": "python", "arguments": {"code": code}}}]}
        episode = [call, {"role": "tool", "content": answer}, {"role": "assistant", "content": answer}]
        files["episodes"].append({"prompt": question, "reference": episode})
        files["programs"].append({"prompt": question, "reference": code, "language": "python"})

    for name, rows in files.items():
        write_text(folder / f"{name}.jsonl", "".join(map(format_json_line, rows)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--hours", type=float, default=1.0, help="of RAFT")
    parser.add_argument("--measure", choices=("test", "dev"), default="test")
    options = parser.parse_args()
    study = Study(options.folder)
    folder = study.folder
    if not (folder / "programs.jsonl").exists():
        write_files(folder)

    verifiers = gym_verifiers.__file__
    with_tool = ("--tools=python", f"--verifier={verifiers}:says_answer", f"--set=generation.system_prompt={USE_TOOL}")
    without_tool = (f"--verifier={verifiers}:prints_answer", f"--set=generation.system_prompt={WRITE_PROGRAM}")
    training = ("--model", TOOL_MODEL, "--tasks", folder / "train.jsonl", f"--hours={options.hours}")
    study.run("train", "raft", "train", *training, *with_tool, "--set=evaluation.holdout=0", "--output", folder / "run")

    arms: dict[str, tuple[str | Path, ...]] = {
        "zero-shot": (TOOL_MODEL, *with_tool),
        "few-shot": (TOOL_MODEL, *with_tool, "--few-shot", folder / "episodes.jsonl"),
        "one program": (TOOL_MODEL, *without_tool, "--few-shot", folder / "programs.jsonl"),
        "RAFT": (folder / "run/final_model", *with_tool),
    }
    tasks = ("--tasks", folder / f"{options.measure}.jsonl", "--samples=0")
    scores = {}
    for name, arm in arms.items():
        result = study.measure(f"{options.measure}-{name.replace(' ', '-')}", *tasks, "--model", *arm)
        scores[name] = read_greedy_scores(result)

    baseline = max(("zero-shot", "few-shot"), key=lambda name: sum(scores[name].values()))
    rows = []
    for title, prefix in (("all", ""), ("trained kinds", "trained"), ("other kinds", "untrained")):
        part = {name: {id_: score for id_, score in scores[name].items() if id_.startswith(prefix)} for name in arms}
        gains = [format_gain(part[name], part["RAFT"]) for name in (baseline, "one program")]
        rows.append((title, *map(format_rate, part.values()), *gains))
    print_table(("greedy, solved", *arms, f"RAFT's lead over {baseline}", "over one program"), rows)


if __name__ == "__main__":
    main()
