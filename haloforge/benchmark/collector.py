"""Collects a served model's answers and their verdicts in a benchmark's samples folder.

Beside the samples and verdicts, `requests.jsonl` records each reply's tokens and seconds, and the requests that got no
answer. The next run retries those.
"""

from __future__ import annotations

import logging
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import AsyncExitStack, closing
from dataclasses import replace
from pathlib import Path
from typing import Any

from haloforge.benchmark.asking import Asker
from haloforge.benchmark.definition import Benchmark, make_judge
from haloforge.benchmark.figures import Cost
from haloforge.benchmark.samples_folder import REQUESTS_FILE
from haloforge.benchmark.served_episodes import play_served_episode
from haloforge.core.files import RowFile
from haloforge.core.records import Answer, Sample, SampleRequest, VerifiedSample
from haloforge.judge.answers.extract import remove_thoughts
from haloforge.judge.judging import FaultCounter, judge_batch
from haloforge.judge.tools.runner import ToolRunner
from haloforge.model.server.replies import CUT_OFF, MODELS_FAULTS, Reply
from haloforge.model.server.workers import run_workers
from haloforge.progress.stages import ListenerGroup, Stage
from haloforge.run.rollout.episodes import Played, build_tool_settings
from haloforge.run.rollout.metrics import BusyClock
from haloforge.run.rollout.rows import RolloutRows, count_verdict

log = logging.getLogger("haloforge")


class Collector:
    """Requests answers and verifies them. Each is saved at once, and saved answers are never requested again."""

    def __init__(
        self, benchmark: Benchmark, asker: Asker, progress: ListenerGroup, at_once: int, exit_stack: AsyncExitStack
    ) -> None:
        config = benchmark.config
        self._tasks = benchmark.tasks
        self._path = benchmark.folder.path
        self._asker = asker
        self._progress = progress
        self._at_once = at_once
        self._judge = exit_stack.enter_context(closing(make_judge(config)))
        self._cache = exit_stack.enter_context(closing(self._judge.open_cache()))
        self._log = exit_stack.enter_context(closing(RowFile(self._path / REQUESTS_FILE)))
        self._faults = FaultCounter(config.verifiers.max_infra_errors, "raise verifiers.max_infra_errors")
        self._tools = None
        if config.episodes.has_tools:
            self._tools = exit_stack.enter_context(closing(ToolRunner(build_tool_settings(config))))
        self.requests = {row["id"]: row for row in self._log.read()}
        """The last row of REQUESTS_FILE for each sample."""
        self.unanswered: dict[str, str] = {}
        self.generating = BusyClock()
        self.verifying = BusyClock()
        self.loading_s: float | None = None

    async def collect(self, requests: Iterable[SampleRequest], name: str, prefix: str = "") -> list[VerifiedSample]:
        """Return the verified answers to these requests, except those that the server did not answer.

        Args:
            name: the stage's name in the progress display.
            prefix: the prefix of the stage's file names.
        """
        request_by_id = {request.id: request for request in requests}
        if not request_by_id:
            return []

        samples_file = RowFile(self._path / f"{prefix}samples.jsonl")
        verdicts_file = RowFile(self._path / f"{prefix}verified.jsonl")
        rows = RolloutRows(samples_file, verdicts_file)

        stage = Stage(name, total=len(request_by_id))
        already_verified = {answer.sample.id: answer for answer in rows.select(request_by_id)}
        for answer in already_verified.values():
            count_verdict(stage, answer.sample, answer.result, self._tasks)
        stage.cached = stage.done
        stage.generated = len(request_by_id.keys() & rows.samples.keys())

        async def work(request: SampleRequest) -> None:
            sample = rows.samples.get(request.id) or await self._generate(request, rows, stage, prefix)
            if sample is None:
                stage.done += 1
            elif not self._tasks[sample.prompt_id].is_scored:
                await self._verify([sample], rows, stage)

        needs_model = bool(request_by_id.keys() - rows.samples.keys())
        if needs_model and self.loading_s is None:
            start_time = time.monotonic()
            await self._asker.client.load_model(self._asker.is_chat)
            self.loading_s = time.monotonic() - start_time

        with closing(rows), self._progress.during(stage):
            pending = (request for request in request_by_id.values() if request.id not in already_verified)
            await run_workers(pending, work, self._at_once)
            for batch in self._list_unscored(request_by_id, rows):
                await self._verify(batch, rows, stage)
        return rows.select(request_by_id)

    async def ask_unrecorded(self, request: SampleRequest) -> str | None:
        """Return the text of an answer that is neither stored nor verified. None: the server gave none."""
        reply, _ = await self._ask(request)
        return reply.text if _is_answer(reply) else None

    async def _ask(self, request: SampleRequest) -> tuple[Reply, Played | None]:
        if self._tools:
            return await play_served_episode(self._asker, self._tools, request)
        return await self._asker.ask(request), None

    def _list_unscored(self, ids: Iterable[str], rows: RolloutRows) -> list[list[Sample]]:
        """Group the samples of reward-function tasks by task, for each task with an unscored sample.

        A reward function scores all of a task's samples together, so this runs after the last request.
        """
        batches: dict[str, list[Sample]] = defaultdict(list)
        for id_ in ids:
            sample = rows.samples.get(id_)
            if sample and self._tasks[sample.prompt_id].is_scored:
                batches[sample.prompt_id].append(sample)
        return [batch for batch in batches.values() if any(sample.id not in rows.results for sample in batch)]

    async def _verify(self, batch: list[Sample], rows: RolloutRows, stage: Stage) -> None:
        task = self._tasks[batch[0].prompt_id]
        answers = [Answer(sample.text, task, episode=sample.episode) for sample in batch]
        with self.verifying:
            results = await judge_batch(answers, self._judge, self._cache)

        for sample, result in zip(batch, results, strict=True):
            if sample.id not in rows.results:
                rows.add_result(sample, task, result)
                count_verdict(stage, sample, result, self._tasks)
                self._faults.count(result, len(rows.results))

    async def _generate(self, request: SampleRequest, rows: RolloutRows, stage: Stage, prefix: str) -> Sample | None:
        stage.in_flight += 1
        with self.generating:
            reply, played = await self._ask(request)
        stage.in_flight -= 1
        stage.tokens += reply.tokens_out

        id_ = prefix + request.id
        is_answer = _is_answer(reply)
        row = {"id": id_, **self._describe_reply(reply)}
        self.requests[id_] = row if is_answer else row | {"problem": reply.problem, "reply": reply.text}
        self._log.append(self.requests[id_])
        if not is_answer:
            if not self.unanswered:
                log.warning("no answer to %s: %s", request.task.id, reply.problem)
            self.unanswered[id_] = reply.problem
            return None

        sample = Sample(
            id=request.id,
            prompt_id=request.task.id,
            cycle=0,
            index=request.index,
            text=reply.text,
            prompt_token_ids=(),
            token_ids=(),
            finish_reason="length" if reply.error == CUT_OFF else "stop",
            seed=request.seed,
            temperature=request.temperature,
        )
        if played:
            sample = replace(sample, finish_reason=played.finish_reason, episode=played.episode)
        rows.add_sample(sample, request.task)
        stage.generated += 1
        return sample

    def _describe_reply(self, reply: Reply) -> dict[str, Any]:
        """Return a reply's log row: its costs and faults, and the server's token limit and rejected parameters."""
        quirks = self._asker.client.quirks
        row = {name: getattr(reply, name) for name in Cost._fields}
        row |= {"at_once": self._at_once, "thinks": reply.has_thought, "model": Path(reply.model).name}
        row["not_taken"] = sorted(quirks.dropped - {"system"})

        if quirks.max_tokens:
            row["most_tokens"] = quirks.max_tokens
        if reply.error == CUT_OFF and reply.has_thought and not remove_thoughts(reply.text).strip():
            row["cut_off_thinking"] = True

        optional = {"thought": reply.thought, "lacks": reply.error, "details": reply.details}
        return row | {key: value for key, value in optional.items() if value}


def _is_answer(reply: Reply) -> bool:
    return reply.error in (None, *MODELS_FAULTS)


def summarise_requests(
    rows: Sequence[Mapping[str, Any]], verified: Sequence[VerifiedSample], at_once: int
) -> dict[str, Any]:
    """Summarise how the server handled the requests that it answered."""
    failed_ids = {answer.sample.id for answer in verified if not answer.result.success}
    unfinished = Counter(row["lacks"] for row in rows if row.get("lacks") and row["id"] in failed_ids)
    truncated_lengths = [row["tokens_out"] for row in rows if row.get("lacks") == CUT_OFF]
    server_limits = [row["most_tokens"] for row in rows if "most_tokens" in row]

    return {
        "at_once": max((row["at_once"] for row in rows), default=at_once),
        "answered_by": sorted({row["model"] for row in rows if row.get("model")}),
        "thought": sum(bool(row["thinks"]) for row in rows),
        "unfinished": dict(unfinished),
        "cut_off_thinking": sum(row.get("cut_off_thinking", False) for row in rows),
        "cut_off_at": min(truncated_lengths, default=None),
        "servers_limit": min(server_limits, default=None),
        "not_taken": sorted({name for row in rows for name in row["not_taken"]}),
    }
