"""The labelled submissions of ICPC and Kattis problem packages, beside haloforge's verdicts on them.

python -m benchmarks.bench_packages FOLDER
"""

from __future__ import annotations

import argparse
from collections import Counter
from contextlib import closing
from pathlib import Path

from benchmarks.machine import machine
from haloforge.core import records as r
from haloforge.judge.importers.folders.folder_files import find_language, read_source
from haloforge.judge.judge import Judge
from haloforge.judge.tasks.bad_rows import BadRows
from haloforge.judge.tasks.prompts import read_prompts

STATUSES = {
    "accepted": (r.PASSED,),
    "wrong_answer": (r.WRONG_ANSWER,),
    "time_limit_exceeded": (r.TIMEOUT,),
    "run_time_error": (r.RUNTIME_ERROR, r.MEMORY_LIMIT),
}
"""A folder of submissions → the statuses that agree with it."""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path, help="a folder with several packages")
    folder = parser.parse_args().folder
    print(machine(), flush=True)

    counts = Counter[str]()
    with closing(Judge()) as judge:
        for task in read_prompts(folder, bad=BadRows(skip=True)):
            counts["packages"] += 1
            for file in sorted((folder / task.id).glob("submissions/*/*")):
                label = file.parent.name
                language = find_language(file)
                if label not in STATUSES or language is None:
                    continue

                verdict = judge.verify(r.Answer(f"```{language}\n{read_source(file)}\n```", task))
                counts[f"submissions in {language}"] += 1
                counts[f"submissions in {language} that get their label"] += verdict.status in STATUSES[label]
                if verdict.status not in STATUSES[label]:
                    print(f"{file.relative_to(folder)}: {verdict.status}, {verdict.details[:120]!r}", flush=True)
    print(*(f"{what}: {count}" for what, count in counts.items()), sep="\n")


if __name__ == "__main__":
    main()
