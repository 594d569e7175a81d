"""Evaluates a model on an OpenAI-compatible server. This needs no torch, no Ray and no GPU.

Beside the samples and verdicts, `requests.jsonl` records each reply's tokens and seconds, and the requests that got no
answer. The next run retries those.
"""

from __future__ import annotations

import asyncio
import json
import logging
import re
import time
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import AsyncExitStack, closing
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Literal, get_args

from haloforge import config as schema
from haloforge.benchmark.asking import CHAT_TOKENS, Asker, find_fillable_gap
from haloforge.benchmark.definition import IDENTITY_FILE, Benchmark, Measurement, list_requests, make_judge
from haloforge.benchmark.figures import Cost
from haloforge.benchmark.forms import blank_images, build_question
from haloforge.benchmark.results import is_same_model
from haloforge.core.errors import BadInput
from haloforge.core.files import RowFile
from haloforge.core.records import Answer, Sample, SampleRequest, VerifiedSample
from haloforge.core.sealing import seal_secrets
from haloforge.core.secrecy import hide_secrets, note_secrets
from haloforge.judge.answers.extract import remove_thoughts
from haloforge.judge.judging import FaultCounter, judge_batch
from haloforge.judge.tasks.prompts import name_function
from haloforge.model.checkpoint import read_json_object
from haloforge.model.server.address import find_key, parse_address
from haloforge.model.server.client import NAMED_MODELS, Client, explain_stop
from haloforge.model.server.quirks import LIMIT_NAMES
from haloforge.model.server.replies import CUT_OFF, MODELS_FAULTS, Reply
from haloforge.model.server.workers import run_workers
from haloforge.progress.listeners import ProgressFile, closing_progress, make_terminal_listeners, ticking
from haloforge.progress.stages import ListenerGroup, Stage
from haloforge.progress.terminal import cancel_on_sigterm
from haloforge.run.folders.output import OutputFolder
from haloforge.run.rollout.metrics import BusyClock
from haloforge.run.rollout.rows import RolloutRows, count_verdict

log = logging.getLogger("haloforge")

REQUESTS_FILE = "requests.jsonl"
PROVIDER_AT_ONCE = 8
ASKED_SETTINGS = ("max_new_tokens", "temperature", "top_p", "stop", "system_prompt")
"""The keys of the `generation` block that are sent to a server."""
FormName = Literal["auto", "chat", "infill", "completion"]


@dataclass(frozen=True)
class Server:
    """An OpenAI-compatible server, and how to query it. The constructor raises BadInput for invalid values."""

    url: str
    at_once: int | None = None
    """Concurrent requests. None: 8 over https (a hosted provider), otherwise 1, so that no request is queued."""
    form: FormName = "auto"
    """How the model is prompted.

    auto: as in the existing samples, or else by chat.
    infill: fill-in-the-middle for a project's missing spans and bodies if the server supports it, otherwise chat.
    completion: like infill, but other tasks are plain text completions, for a base model.
    """
    fields: Mapping[str, Any] = field(default_factory=dict)
    """Extra fields of each request, such as reasoning_effort. A value of None removes a field that haloforge sends."""

    def __post_init__(self) -> None:
        parse_address(self.url)
        if self.form not in get_args(FormName):
            raise BadInput(f"the form is {self.form!r}; expected one of {', '.join(get_args(FormName))}")
        if self.at_once is not None and self.at_once < 1:
            raise BadInput(f"at_once is {self.at_once}; expected 1 or more")
        if reserved := [name for name in ("model", "messages", "prompt", "stream") if self.fields.get(name)]:
            raise BadInput(f"haloforge sets the field {reserved[0]} of a request itself; leave it out")
        try:
            json.dumps(self.fields)
        except TypeError as e:
            raise BadInput(f"a field of the request is no JSON ({e}); put its value in quotation marks") from e


def measure_served_model(benchmark: Benchmark, model: str, server: Server, fresh: bool, quiet: bool) -> Measurement:
    """Request and verify the missing samples. Raises BadInput or MissingTool before any request, or RunStopped."""
    note_secrets({"request": server.fields})
    address = parse_address(server.url)
    client = Client(address, model, find_key(address), fields=dict(server.fields))

    # A token limit among the request fields overrides generation.max_new_tokens.
    if isinstance(limit := next(filter(None, map(server.fields.get, LIMIT_NAMES)), None), int):
        benchmark = replace(benchmark, config=benchmark.config.with_values({"generation.max_new_tokens": limit}))
    if server.form == "completion" and any(task.images for task in benchmark.tasks.values()):
        raise BadInput("tasks with images are asked by chat: leave --form out")

    benchmark.check(fresh)
    with (folder := benchmark.folder).hold(fresh):
        return asyncio.run(_measure(benchmark, client, server, folder, quiet))


async def _measure(
    benchmark: Benchmark, client: Client, server: Server, folder: OutputFolder, quiet: bool
) -> Measurement:
    config = benchmark.config
    stored_identity = _read_identity(folder)
    start_time = time.monotonic()

    # A resumed benchmark keeps the prompt form and the token limit that it started with.
    requested_form = stored_identity.get("form", "chat") if server.form == "auto" else server.form
    chat = not requested_form.startswith("completion")
    is_generous = (
        chat and "max_new_tokens" not in config.generation.model_fields_set and stored_identity.get("generous", True)
    )

    if server.form == "auto" and chat and "base" in re.split(r"[\W_]", client.model.lower()):
        log.warning("%s is asked by chat; if it is a base model, add --form completion", client.model)
    if config.model.chat_template:
        log.warning("model.chat_template has no effect with --url, because the server applies its own template")
    if not chat and config.model.chat_template_kwargs:
        log.warning("model.chat_template_kwargs has no effect with --form completion, which uses no chat template")

    at_once = server.at_once or (PROVIDER_AT_ONCE if client.address.is_encrypted else 1)
    questions = {
        id_: build_question(benchmark.name, name_function(task), chat) for id_, task in benchmark.tasks.items()
    }
    progress = ListenerGroup(*make_terminal_listeners(quiet), ProgressFile(folder.path))
    async with AsyncExitStack() as exit_stack:
        exit_stack.enter_context(cancel_on_sigterm())
        exit_stack.enter_context(closing_progress(progress))
        await exit_stack.enter_async_context(client)
        log.info("asking %s for %s", client.address, client.model)
        served, listed_models = await _identify_model(client)

        wants_infill = requested_form != "chat" and any(map(find_fillable_gap, benchmark.tasks.values()))
        route = await client.find_infill_route() if wants_infill else None
        form = "chat" if chat else "completion"
        if route:
            form += "+infill"
        if wants_infill:
            fallback = f"{form}: the server cannot fill in the middle with this model"
            log.info("gaps and bodies go to %s", route or fallback)
        # Send infill tasks first: llama.cpp keeps /infill waiting for as long as it has other requests to batch.
        if route:
            infill_ids = {id_ for id_, (task, _) in questions.items() if find_fillable_gap(task)}
            questions = {id_: questions[id_] for id_ in sorted(questions, key=lambda id_: id_ not in infill_ids)}

        request_identity = {"served": served, "form": form, "generous": is_generous, "request": client.fields or None}
        _require_same_run(benchmark, folder, stored_identity, request_identity)

        asker = Asker(client, config, chat, route, is_generous)
        collector = _Collector(benchmark, asker, progress, at_once, exit_stack)
        await exit_stack.enter_async_context(ticking(progress))
        verified = await collector.collect(list_requests(benchmark, questions), "benchmark")
        if not verified:
            raise explain_stop(client.address, Counter(collector.unanswered.values()).most_common(1)[0][0])
        blanks = list_requests(replace(benchmark, samples=0), blank_images(questions))
        blank = await collector.collect(blanks, "white images", "blank_")

    request_rows = [
        collector.requests[answer.sample.id] for answer in verified if answer.sample.id in collector.requests
    ]
    settings = {
        "url": hide_secrets(str(client.address)),
        "served": served,
        "form": form,
        **_summarise_requests(request_rows, verified, at_once),
        "listed_models": listed_models or None,
        "request": client.fields or None,
        "max_new_tokens": CHAT_TOKENS if is_generous else config.generation.max_new_tokens,
        "thinking_tokens": CHAT_TOKENS if is_generous else None,
        "chat_template": chat,
        "chat_template_kwargs": config.model.chat_template_kwargs or None,
    }
    timing = {
        "generation_time": collector.generating.seconds,
        "verification_time": collector.verifying.seconds,
        "total_time": time.monotonic() - start_time - (collector.loading_s or 0.0),
        "loading_time": collector.loading_s or 0.0,
    }
    costs = {row["id"]: Cost(*(row[name] for name in Cost._fields)) for row in request_rows}
    return Measurement(verified, timing, settings, blank, costs=costs, unanswered=collector.unanswered)


def _summarise_requests(
    rows: Sequence[Mapping[str, Any]], verified: Sequence[VerifiedSample], at_once: int
) -> dict[str, Any]:
    """Summarise how the server handled the requests that it answered."""
    failed_ids = {answer.sample.id for answer in verified if not answer.result.success}
    return {
        "at_once": max((row["at_once"] for row in rows), default=at_once),
        "answered_by": sorted({row["model"] for row in rows if row.get("model")}),
        "thought": sum(bool(row["thinks"]) for row in rows),
        "unfinished": dict(Counter(row["lacks"] for row in rows if row.get("lacks") and row["id"] in failed_ids)),
        "cut_off_thinking": sum(row.get("cut_off_thinking", False) for row in rows),
        "cut_off_at": min((row["tokens_out"] for row in rows if row.get("lacks") == CUT_OFF), default=None),
        "servers_limit": min((row["most_tokens"] for row in rows if "most_tokens" in row), default=None),
        "not_taken": sorted({name for row in rows for name in row["not_taken"]}),
    }


async def _identify_model(client: Client) -> tuple[dict[str, Any], list[str]]:
    """Return the model's identity, and the models that the server lists if the requested one is not among them.

    Some servers answer to any name with the model that they have loaded.
    """
    address = client.address
    models = await client.list_models()
    identity: dict[str, Any] = {"host": "localhost" if address.is_local else address.host, "model": client.model}
    names = [Path(str(model["id"])).name for model in models]
    if len(models) == 1 and models[0].get("owned_by") == "llamacpp":
        identity |= {"file": names[0], "bytes": (models[0].get("meta") or {}).get("size")}

    listed_models = [] if any(is_same_model(client.model, name) for name in names) else names[:NAMED_MODELS]
    if listed_models:
        log.warning(
            "this server does not list %s; %s may answer in its place", client.model, " or ".join(listed_models)
        )
    return identity, listed_models


def _read_identity(folder: OutputFolder) -> dict[str, Any]:
    """Return the settings of the folder's samples, or {} without samples. Raises BadInput for a local model's."""
    if not any(True for _ in RowFile(folder.path / "samples.jsonl").read()):
        return {}
    identity = read_json_object(folder.path / IDENTITY_FILE)
    if "served" not in identity:
        raise BadInput(f"{folder.path} holds the answers of a local model: choose another --output, or use --fresh")
    if "generous" not in identity:  # release 0.2 allowed CHAT_TOKENS only once it saw the model reasoning
        identity["generous"] = any(row["thinks"] for row in RowFile(folder.path / REQUESTS_FILE).read())
    return identity | schema.fill_defaults({key: identity[key] for key in ("verifier", "limits")}, blocks=False)


def _require_same_run(
    benchmark: Benchmark, folder: OutputFolder, stored_identity: dict[str, Any], request_identity: dict[str, Any]
) -> None:
    """Record the settings that affect the answers. Raises BadInput if the folder has answers from other settings."""
    config_identity = schema.select_identity(benchmark.config)
    identity = {
        **request_identity,
        "tasks": benchmark.digest,
        "generation": benchmark.config.generation.model_dump(mode="json", include={*ASKED_SETTINGS}),
        "chat_template_kwargs": benchmark.config.model.chat_template_kwargs,
        **{key: config_identity[key] for key in ("seed", "verifier", "limits")},
    }
    folder.require_same(stored_identity or None, identity := seal_secrets(identity))
    folder.write_json(IDENTITY_FILE, identity)


class _Collector:
    """Requests answers and verifies them. Each is saved at once, and saved answers are never requested again."""

    def __init__(
        self, benchmark: Benchmark, asker: Asker, progress: ListenerGroup, at_once: int, until_end: AsyncExitStack
    ) -> None:
        config = benchmark.config
        self._tasks = benchmark.tasks
        self._path = benchmark.folder.path
        self._asker = asker
        self._progress = progress
        self._at_once = at_once
        self._judge = until_end.enter_context(closing(make_judge(config)))
        self._cache = until_end.enter_context(closing(self._judge.open_cache()))
        self._log = until_end.enter_context(closing(RowFile(self._path / REQUESTS_FILE)))
        self._faults = FaultCounter(config.verifiers.max_infra_errors, "raise verifiers.max_infra_errors")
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

        rows = RolloutRows(*(RowFile(self._path / f"{prefix}{kind}.jsonl") for kind in ("samples", "verified")))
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

        if self.loading_s is None and request_by_id.keys() - rows.samples.keys():
            start_time = time.monotonic()
            await self._asker.client.load_model(self._asker.is_chat)
            self.loading_s = time.monotonic() - start_time

        with closing(rows), self._progress.during(stage):
            pending = (request for request in request_by_id.values() if request.id not in already_verified)
            await run_workers(pending, work, self._at_once)
            for batch in self._list_unscored(request_by_id, rows):
                await self._verify(batch, rows, stage)
        return rows.select(request_by_id)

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
        with self.verifying:
            results = await judge_batch([Answer(sample.text, task) for sample in batch], self._judge, self._cache)

        for sample, result in zip(batch, results, strict=True):
            if sample.id not in rows.results:
                rows.add_result(sample, task, result)
                count_verdict(stage, sample, result, self._tasks)
                self._faults.count(result, len(rows.results))

    async def _generate(self, request: SampleRequest, rows: RolloutRows, stage: Stage, prefix: str) -> Sample | None:
        stage.in_flight += 1
        with self.generating:
            reply = await self._asker.ask(request)
        stage.in_flight -= 1
        stage.tokens += reply.tokens_out

        id_ = prefix + request.id
        is_answer = reply.lacks in (None, *MODELS_FAULTS)
        row = {"id": id_, **self._describe_reply(reply)}
        self.requests[id_] = row if is_answer else row | {"problem": reply.problem, "reply": reply.text}
        self._log.append(self.requests[id_])
        if not is_answer:
            if not self.unanswered:
                log.warning("no answer to %s: %s", request.prompt.id, reply.problem)
            self.unanswered[id_] = reply.problem
            return None

        finish_reason = "length" if reply.lacks == CUT_OFF else "stop"
        sample = Sample(request.id, request.prompt.id, 0, request.index, reply.text, (), (), finish_reason)
        sample = replace(sample, seed=request.seed, temperature=request.temperature)
        rows.add_sample(sample, request.prompt)
        stage.generated += 1
        return sample

    def _describe_reply(self, reply: Reply) -> dict[str, Any]:
        """Return a reply's log row: its costs and faults, and the server's token limit and rejected parameters."""
        quirks = self._asker.client.quirks
        row = {name: getattr(reply, name) for name in Cost._fields}
        row |= {"at_once": self._at_once, "thinks": reply.has_thought, "model": Path(reply.model).name}
        row["not_taken"] = sorted(quirks.dropped - {"system"})
        if quirks.most_tokens:
            row["most_tokens"] = quirks.most_tokens
        if reply.lacks == CUT_OFF and reply.has_thought and not remove_thoughts(reply.text).strip():
            row["cut_off_thinking"] = True
        return row | {name: value for name in ("thought", "lacks", "details") if (value := getattr(reply, name))}
