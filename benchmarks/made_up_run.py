"""A run folder of any length without a model: its rows have the size of small functions, and its verdicts are drawn."""

from __future__ import annotations

import random
from contextlib import closing
from itertools import product
from pathlib import Path

from haloforge.config import RaftConfig
from haloforge.core.records import PASSED, WRONG_ANSWER, Case, Sample, Task, VerifiedSample, VerifyResult
from haloforge.evaluation.rows import make_sample_row, make_verdict_row
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.task_excerpts import write_excerpts
from haloforge.run.metrics import summarise_evaluation, summarise_samples

PROGRAM_LINES = 20
TOKENS = {"prompt_token_ids": [1000] * 30, "token_ids": [1000] * 150}


def make_tasks(name: str, count: int) -> dict[str, Task]:
    ids = [f"{name}-{n}" for n in range(count)]
    return {id_: Task(id_, f"Read n, and print the n-th number of {id_}.", "c", (Case("1", "1"),)) for id_ in ids}


class MadeUpRun:
    """A cycle has 4 samples of each task that is trained on, and 2 of each held-out one."""

    def __init__(self, path: Path, cycles: int, trained: int = 59, held_out: int = 49) -> None:
        self.folder = RunFolder(path)
        self.trained, self.held_out = make_tasks("trained", trained), make_tasks("held", held_out)
        self._random = random.Random(0)
        path.mkdir()
        self.folder.write_config(RaftConfig.model_validate({"raft": {"num_cycles": cycles}}).model_dump(mode="json"))
        write_excerpts(path, self.trained, {"heldout": self.held_out})
        for cycle in range(cycles + 1):
            entry = self.folder.cycle(cycle)
            if cycle:
                entry |= summarise_samples(self.add_samples(cycle, range(4)), self.trained)
            answers = self.add_samples(cycle, range(2), "eval_")
            entry["eval"] = {"heldout": summarise_evaluation(answers, self.held_out, groups={})}
            entry |= {"complete": True, "seconds": {"generate": self._random.uniform(20, 25), "verify": 9, "train": 5}}
        self.folder.statistics["best_cycle"] = cycles
        self.folder.save()

    def add_samples(self, cycle: int, indexes: range, prefix: str = "") -> list[VerifiedSample]:
        """Append these samples of each task; with the prefix eval_, of each held-out one."""
        judged = []
        samples, verdicts = (self.folder.rows(cycle, prefix + name) for name in ("samples", "verified"))
        with closing(samples), closing(verdicts):
            for task, index in product((self.held_out if prefix else self.trained).values(), indexes):
                text = "".join(f"sum += n * {self._random.getrandbits(40)};\n" for _ in range(PROGRAM_LINES))
                place = (f"{cycle}/{'eval/' if prefix else ''}{task.id}/{index}", task.id, cycle, index)
                sample = Sample(*place, text, (), (), "stop", temperature=0 if prefix and not index else 1)
                right = self._random.random() < 0.8 - 0.5 * 0.98**cycle
                result = VerifyResult(right, float(right), status=PASSED if right else WRONG_ANSWER, code=text)
                samples.append(make_sample_row(sample, task.text) | TOKENS)
                verdicts.append(make_verdict_row(sample, task.text, result))
                judged.append(VerifiedSample(sample, result))
        return judged
