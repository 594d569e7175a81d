"""Seconds for one cycle of equal samples: haloforge, TRL's GRPO, `generate` with TRL's SFT, and the limit.

    python -m benchmarks.bench_peers [--config demo.yaml] [--model FOLDER] [--prompts 48] [--batches 64 192]

Each peer runs with each number of samples at once, and its best counts. Starts and evaluation are left out.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from benchmarks.machine import machine
from haloforge import config as schema
from haloforge.config import RaftConfig
from haloforge.jobs.preparation.tasks import choose_tasks
from haloforge.judge.files import format_json_line
from haloforge.judge.tasks.prompts import format_prompt_row

WAYS = {
    "grpo": "TRL's GRPOTrainer",
    "grpo_vllm": "TRL's GRPOTrainer with vLLM",
    "generate_and_sft": "generate, thread pool, SFTTrainer",
    "limit": "the limit: bare engine and trainer",
}
CYCLE_PARTS = ("generate", "wait", "train", "swap", "proofs")
PLAIN_CYCLE = (
    *(
        "--cycles=1",
        "--samples=4",
        "--no-cache",
        "--quiet",
        "--set=evaluation.prompts=null",
        "--set=generation.stop=[]",
    ),
    *("--set=generation.help=null", "--set=generation.help_cycles=null", "--set=evaluation.holdout=0"),
)


def time_haloforge(options: argparse.Namespace, run: Path) -> float:
    _, prompts, _ = choose_tasks(schema.load(RaftConfig, schema.find_config(options.config)), {})
    spread = list(prompts.values())[:: max(1, len(prompts) // options.prompts)][: options.prompts]
    file = run.with_name("prompts.jsonl")
    file.write_text("".join(format_json_line(format_prompt_row(prompt)) for prompt in spread))
    given = [f"--config={options.config}", f"--prompts={file}", f"--output={run}"]
    given += [f"--model={options.model}"] if options.model else []
    subprocess.run(
        [sys.executable, "-m", "haloforge.raft", *given, *PLAIN_CYCLE], check=True, stdout=subprocess.DEVNULL
    )
    statistics = json.loads((run / "raft_statistics.json").read_text())
    seconds, cycle = {part: statistics["run"]["seconds"][part] for part in CYCLE_PARTS}, statistics["cycles"][-1]
    parts = ", ".join(f"{part} {took:.1f}" for part, took in seconds.items())
    print(f"haloforge, {cycle['samples']} samples, {cycle['kept']} kept: {sum(seconds.values()):.1f} s ({parts})")
    return float(sum(seconds.values()))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--config", default="demo.yaml")
    parser.add_argument("--model", help="a full model that solves some of the config's tasks without help")
    parser.add_argument("--prompts", type=int, default=48)
    parser.add_argument("--batches", nargs="+", default=["64", "192"])
    parser.add_argument("--threads", default=str(len(os.sched_getaffinity(0))), help="of the peers")
    parser.add_argument("--ways", nargs="+", choices=WAYS, default=WAYS)
    options = parser.parse_args()
    print(machine())
    with tempfile.TemporaryDirectory() as place:
        ours = time_haloforge(options, run := Path(place, "run"))
        for way in options.ways:
            batches = options.batches[-1:] if way in ("limit", "grpo_vllm") else options.batches  # one vLLM a process
            command = [sys.executable, "-m", "benchmarks.peers", way, str(run), options.threads, *batches]
            done = subprocess.run(command, capture_output=True, text=True)
            if done.returncode:
                errors = [line for line in done.stderr.splitlines() if "Error" in line] or ["no message"]
                print(f"{WAYS[way]}: does not run here: {errors[-1]}", flush=True)
                continue
            seconds = json.loads(done.stdout.splitlines()[-1])
            each = ", ".join(f"{took:.1f} s with {batch} at once" for batch, took in seconds.items())
            print(f"{WAYS[way]}: {each}; best ÷ haloforge {min(seconds.values()) / ours:.2f}", flush=True)


if __name__ == "__main__":
    main()
