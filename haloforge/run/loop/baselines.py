"""Tests the starting model with the nearest examples, and with the nearest docs, in its prompt: a user's alternatives.

This comes before training, which then takes whatever time is left. No decision uses the results.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace

from haloforge.config.deadline import Deadline
from haloforge.core.files import RowFile, format_json_line, stop_on_write_error, write_text
from haloforge.core.records import SampleRequest, Task, VerifiedSample
from haloforge.data.docs import Section
from haloforge.evaluation.abstention import read_floor, settle_abstentions
from haloforge.evaluation.rows import RolloutRows
from haloforge.evaluation.verified import collect_outcomes
from haloforge.judge.api.provenance import digest_values
from haloforge.run.folders.run import BASELINE_FILES, RunFolder
from haloforge.run.folders.statistics import BaselineName, Checkpoint
from haloforge.run.loop.answering import Answering
from haloforge.run.loop.training_tasks import shuffle_ids

log = logging.getLogger("haloforge")

SECTIONS_FILE = "docs_sections.jsonl"
TIME_SHARE = 0.2
"""All prompts together take at most this share of the time that is left."""
FIRST_ANSWERS = 4
GROWTH = 4
"""Under a time limit, answers come in batches that grow by this factor, because an interrupted batch is lost."""
START = Checkpoint(0)


@dataclass(frozen=True)
class Baselines:
    prompts: Mapping[BaselineName, Mapping[str, Task]]
    """The test tasks as each prompt asks them, by id."""
    has_twin: Mapping[str, bool]
    """See `BaselineRecord`."""
    sections: Sequence[Section] = ()
    longest_tokens: int = 0
    """The length of the longest of these prompts."""

    def record(self, folder: RunFolder) -> None:
        """Store the docs, and what the summary needs. The caller saves the statistics."""
        if self.sections:
            rows = (format_json_line(asdict(section)) for section in self.sections)
            with stop_on_write_error(folder.path / SECTIONS_FILE):
                write_text(folder.path / SECTIONS_FILE, "".join(rows))

        run = folder.statistics["run"]
        scores = run["baselines"]["scores"] if "baselines" in run else {}
        run["baselines"] = {"prompts": list(self.prompts), "scores": scores, "has_twin": dict(self.has_twin)}


def read_stored_sections(folder: RunFolder) -> list[Section]:
    return [Section(**row) for row in RowFile(folder.path / SECTIONS_FILE).read()]


async def measure_baselines(
    baselines: Baselines | None, tasks: Mapping[str, Task], answering: Answering, folder: RunFolder
) -> None:
    """Answer the test tasks with each prompt, as far as the time allows. A later command goes on from there."""
    if not (baselines and tasks):
        return

    # Shuffle, so that the tasks which the time allows are a random subset, and the same for both prompts.
    ids = shuffle_ids(tasks, answering.config.seed)
    _, start_verdicts = folder.evaluation_rows(START)
    end = answering.deadline and Deadline.after(TIME_SHARE * answering.deadline.seconds_left)

    for position, (name, asked) in enumerate(baselines.prompts.items()):
        own_end = end and Deadline.after(end.seconds_left / (len(baselines.prompts) - position))
        requests = [_make_request(answering, name, asked[id_]) for id_ in ids]
        files = folder.checkpoint_rows(BASELINE_FILES[name], START)
        verified = await _answer_in_time(replace(answering, deadline=own_end), requests, files)

        settled = settle_abstentions(verified, tasks, read_floor(start_verdicts))
        scores = {id_: outcome.score for id_, outcome in collect_outcomes(settled, tasks, {}).items()}
        folder.statistics["run"]["baselines"]["scores"][name] = scores
        folder.save()
        log.info(
            "with the nearest %s in its prompt, the starting model scores %g on %d of the %d test tasks",
            name,
            sum(scores.values()),
            len(scores),
            len(tasks),
        )


def _make_request(answering: Answering, name: BaselineName, task: Task) -> SampleRequest:
    """The id names the prompt's content, so that an answer to other docs is never taken for this one's."""
    request = answering.make_greedy_request(task, START.cycle)
    return replace(request, id=f"0/{name}/{task.id}/{digest_values(task.conversation)[:8]}")


async def _answer_in_time(
    answering: Answering, requests: Sequence[SampleRequest], files: Sequence[RowFile]
) -> list[VerifiedSample]:
    """Return the answers to the first requests: all of them, or as many as the deadline allows."""
    stored = RolloutRows(*files)
    ids = [request.id for request in requests]
    if stored.results.keys() >= set(ids):
        return stored.select(set(ids))
    if not answering.deadline:
        return await answering.answer("baseline", START, requests, files)

    count = next((position for position, id_ in enumerate(ids) if id_ not in stored.samples), len(ids))
    batch = FIRST_ANSWERS
    while True:
        count += batch
        seconds_before = answering.get_seconds("baseline", START)
        verified = await answering.answer("baseline", START, requests[:count], files)
        if len(verified) < count or count >= len(requests):
            return verified

        answer_s = max(answering.get_seconds("baseline", START) - seconds_before, 1e-6) / batch
        batch = min(GROWTH * batch, int(answering.deadline.seconds_left / answer_s))
        if batch < 1:
            return verified
