"""Seconds for one cycle of equal samples: haloforge, TRL's GRPO, `generate` with TRL's SFT, and the limit.

    python -m benchmarks.bench_peers [--config demo.yaml] [--model FOLDER] [--prompts 48] [--minutes 0]

Each peer runs with its tuned settings. With --minutes it searches for better ones, one setting after another, and its
best run counts. Starts and evaluation are left out.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from benchmarks.machine import machine
from haloforge import config as schema
from haloforge.config import RaftConfig
from haloforge.core.files import format_json_line
from haloforge.jobs.preparation.tasks import choose_tasks, read_all_tasks
from haloforge.judge.tasks.writing import format_prompt_row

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
        "--set=raft.adaptive=false",
        "--set=training.min_steps=1",
    ),
    *("--set=generation.few_shot=null", "--set=generation.few_shot_cycles=null", "--set=evaluation.holdout=0"),
    "--set=evaluation.validation_share=0",
)


def time_haloforge(options: argparse.Namespace, run: Path) -> float:
    config = schema.load(RaftConfig, schema.find_config(options.config))
    (_, prompts, _), _ = choose_tasks(config, read_all_tasks(config, {}))
    spread = list(prompts.values())[:: max(1, len(prompts) // options.prompts)][: options.prompts]
    file = run.with_name("prompts.jsonl")
    file.write_text("".join(format_json_line(format_prompt_row(prompt)) for prompt in spread))
    given = [f"--config={options.config}", f"--prompts={file}", f"--output={run}"]
    given += [f"--model={options.model}"] if options.model else []
    if not (run / "final_model").exists():
        command = [sys.executable, "-m", "haloforge.raft", *given, *PLAIN_CYCLE]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    statistics = json.loads((run / "raft_statistics.json").read_text())
    seconds, cycle = {part: statistics["run"]["seconds"][part] for part in CYCLE_PARTS}, statistics["cycles"][-1]
    parts = ", ".join(f"{part} {took:.1f}" for part, took in seconds.items())
    print(f"haloforge, {cycle['samples']} samples, trained on {cycle['kept']}: {sum(seconds.values()):.1f} s ({parts})")
    return float(sum(seconds.values()))


def time_peer(way: str, run: Path, minutes: str, ours: float) -> None:
    began, best = time.monotonic(), None
    print(WAYS[way], flush=True)
    with (log := run.with_name("peer.log")).open("w") as errors:
        command = [sys.executable, "-m", "benchmarks.peers", way, str(run), minutes]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors, text=True) as peer:
            for line in peer.stdout or ():
                if line.startswith('["'):  # vLLM's own processes print there too
                    trial, best = json.loads(line)
                    print(f"  {trial}", flush=True)
    if peer.returncode:
        said = [line for line in log.read_text().splitlines() if "Error" in line] or ["no message"]
        print(f"  fails here: {said[-1]}", flush=True)
    if best:
        spent = f"{(time.monotonic() - began) / 60:.0f} min"
        print(f"  best of {spent}: {best:.1f} s, which is {best / ours:.2f} × haloforge", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--config", default="demo.yaml")
    parser.add_argument("--model", help="a full model that solves some of the config's tasks without help")
    parser.add_argument("--prompts", type=int, default=48)
    parser.add_argument("--minutes", default="0", help="of searching for better settings, for each peer")
    parser.add_argument("--ways", nargs="+", choices=WAYS, default=WAYS)
    parser.add_argument("--folder", type=Path, help="keeps haloforge's run and the peers' log, and reuses that run")
    options = parser.parse_args()
    print(machine())
    with tempfile.TemporaryDirectory() as scratch:
        (place := Path(options.folder or scratch).absolute()).mkdir(parents=True, exist_ok=True)
        ours = time_haloforge(options, run := place / "run")
        for way in options.ways:
            time_peer(way, run, options.minutes, ours)


if __name__ == "__main__":
    main()
