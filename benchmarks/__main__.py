"""`make bench`: names the machine, and runs each benchmark that needs no arguments in a process of its own."""

from __future__ import annotations

import subprocess
import sys

from benchmarks.machine import machine

ALL = (
    "bench_cpu_linear", "bench_generator", "bench_mining", "bench_overlap", "bench_page", "bench_peers",
    "bench_pipeline", "bench_prefix_tree", "bench_python", "bench_rows", "bench_runtimes", "bench_sandbox",
    "bench_scale", "bench_sql", "bench_stub_trial", "bench_timeline", "bench_tools", "bench_training", "bench_verify",
    "bench_waiting",
)  # fmt: skip


def main() -> None:
    print(machine(), flush=True)
    failed = [name for name in ALL if subprocess.run([sys.executable, "-m", f"benchmarks.{name}"]).returncode]
    sys.exit(f"failed: {', '.join(failed)}" if failed else 0)


if __name__ == "__main__":
    main()
