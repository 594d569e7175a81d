"""Prints the compile rate and the pass rate of benchmark results: `python print_rates.py RESULT.json ...`."""

import json
import sys
from pathlib import Path

if __name__ == "__main__":
    print(f"{'model':10}{'compiles':>10}{'passes':>10}")
    for file in map(Path, sys.argv[1:]):
        result = json.loads(file.read_text(encoding="utf-8"))
        print(f"{file.stem:10}{result['compile_rate']:10.1%}{result['pass_rate']:10.1%}")
