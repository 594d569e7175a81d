"""`python -m tests.agreement.labelled_rows FILE …` holds `haloforge verify` against the field `oracle` of each row.

Every disagreement is printed, so that a reader can say which side is right.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
from collections import Counter
from pathlib import Path


def compare_file(path: Path) -> Counter[str]:
    """Count agreements, both kinds of disagreement and refusals, and print all but the first."""
    rows = [json.loads(line) for line in path.read_text().split("\n") if line]
    command = [sys.executable, "-m", "haloforge", "verify", "--no-cache", "--skip-bad", "--input", str(path)]
    printed = subprocess.run(command, capture_output=True, text=True, check=False)
    verdicts = {verdict["id"]: verdict for verdict in map(json.loads, printed.stdout.split("\n")[:-1])}

    counts: Counter[str] = Counter()
    for row in rows:
        verdict = verdicts.get(row["id"], {"status": "unknown", "details": printed.stderr[-200:]})
        passed = verdict["status"] == "passed"
        if verdict["status"] in ("unknown", "infra_error"):
            kind = "refused"
        elif passed == row["oracle"]:
            kind = "agree"
        else:
            kind = "wrong pass" if passed else "wrong failure"
        counts[kind] += 1
        if kind != "agree":
            print(f"  {kind}: {row['id']}: {verdict['details'][:200]!r} {(verdict.get('error') or '')[:200]!r}")
    return counts


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("files", nargs="+", type=Path, metavar="FILE")
    for path in parser.parse_args().files:
        counts = compare_file(path)
        print(f"{path.name}: {counts['agree']} of {counts.total()} agree; {dict(counts)}", flush=True)


if __name__ == "__main__":
    main()
