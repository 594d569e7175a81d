"""Measures a model behind an OpenAI-compatible server. It needs no torch, no Ray and no GPU.

Beside the samples and verdicts, `requests.jsonl` has the tokens and seconds of each reply, and the replies that were
no answer. The next run asks for those again.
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
"""The keys of the block `generation` that reach a server."""
FormName = Literal["auto", "chat", "infill", "completion"]


@dataclass(frozen=True)
class Server:
    """An OpenAI-compatible server, and how it is asked. Raises BadInput."""

    url: str
    at_once: int | None = None
    """Concurrent requests. None: 8 over https, as providers are reached; else 1, so that none waits in a queue."""
    form: FormName = "auto"
    """auto: as the result was begun, or else by chat. infill: a project's gaps and bodies by fill-in-the-middle, where
    the server can. completion: like infill for a base model, which continues a text."""
    fields: Mapping[str, Any] = field(default_factory=dict)
    """Further fields of each request, such as reasoning_effort. None leaves one of ours out."""

    def __post_init__(self) -> None:
        parse_address(self.url)
        if self.form not in get_args(FormName):
            raise BadInput(f"the form is {self.form!r}; expected one of {', '.join(get_args(FormName))}")
        if self.at_once is not None and self.at_once < 1:
            raise BadInput(f"at_once is {self.at_once}; expected 1 or more")
        if taken := [name for name in ("model", "messages", "prompt", "stream") if self.fields.get(name)]:
            raise BadInput(f"haloforge sets the field {taken[0]} of a request itself; leave it out")
        try:
            json.dumps(self.fields)
        except TypeError as e:
            raise BadInput(f"a field of the request is no JSON ({e}); put its value in quotation marks") from e


def measure_served_model(benchmark: Benchmark, model: str, server: Server, fresh: bool, quiet: bool) -> Measurement:
    """Ask for what is missing, and verify it. Raises BadInput or MissingTool before any request, and RunStopped."""
    note_secrets({"request": server.fields})
    address = parse_address(server.url)
    client = Client(address, model, find_key(address), fields=dict(server.fields))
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
    before = _read_identity(folder)
    began = time.monotonic()
    wanted = before.get("form", "chat") if server.form == "auto" else server.form
    chat = not wanted.startswith("completion")
    is_generous = chat and "max_new_tokens" not in config.generation.model_fields_set and before.get("generous", True)
    if server.form == "auto" and chat and "base" in re.split(r"[\W_]", client.model.lower()):
        log.warning("%s is asked by chat; if it is a base model, add --form completion", client.model)
    if config.model.chat_template:
        log.warning("model.chat_template has no effect with --url, because the server applies its own template")
    if not chat and config.model.chat_template_kwargs:
        log.warning("model.chat_template_kwargs has no effect with --form completion, which uses no chat template")

    at_once = server.at_once or (PROVIDER_AT_ONCE if client.address.is_encrypted else 1)
    asked = {id_: build_question(benchmark.name, name_function(task), chat) for id_, task in benchmark.tasks.items()}
    progress = ListenerGroup(*make_terminal_listeners(quiet), ProgressFile(folder.path))
    async with AsyncExitStack() as until_end:
        until_end.enter_context(cancel_on_sigterm())
        until_end.enter_context(closing_progress(progress))
        await until_end.enter_async_context(client)
        log.info("asking %s for %s", client.address, client.model)
        served, others = await _identify_model(client)

        fills = wanted != "chat" and any(map(find_fillable_gap, benchmark.tasks.values()))
        route = await client.find_infill_route() if fills else None
        form = "chat" if chat else "completion"
        if route:
            form += "+infill"
        if fills:
            fallback = f"{form}: the server cannot fill in the middle with this model"
            log.info("gaps and bodies go to %s", route or fallback)
        if route:  # llama.cpp keeps /infill waiting for as long as it has other requests to batch
            gaps = {id_ for id_, (task, _) in asked.items() if find_fillable_gap(task)}
            asked = {id_: asked[id_] for id_ in sorted(asked, key=lambda id_: id_ not in gaps)}

        asking = {"served": served, "form": form, "generous": is_generous, "request": client.fields or None}
        _require_same_run(benchmark, folder, before, asking)

        asker = Asker(client, config, chat, route, is_generous)
        collector = _Collector(benchmark, asker, progress, at_once, until_end)
        await until_end.enter_async_context(ticking(progress))
        verified = await collector.collect(list_requests(benchmark, asked), "benchmark")
        if not verified:
            raise explain_stop(client.address, Counter(collector.unanswered.values()).most_common(1)[0][0])
        blanks = list_requests(replace(benchmark, samples=0), blank_images(asked))
        blank = await collector.collect(blanks, "white images", "blank_")

    used = [collector.requests[answer.sample.id] for answer in verified if answer.sample.id in collector.requests]
    settings = {
        "url": hide_secrets(str(client.address)),
        "served": served,
        "form": form,
        **_summarise_requests(used, verified, at_once),
        "listed_models": others or None,
        "request": client.fields or None,
        "max_new_tokens": CHAT_TOKENS if is_generous else config.generation.max_new_tokens,
        "thinking_tokens": CHAT_TOKENS if is_generous else None,
        "chat_template": chat,
        "chat_template_kwargs": config.model.chat_template_kwargs or None,
    }
    timing = {
        "generation_time": collector.generating.seconds,
        "verification_time": collector.verifying.seconds,
        "total_time": time.monotonic() - began - (collector.loading_s or 0.0),
        "loading_time": collector.loading_s or 0.0,
    }
    costs = {row["id"]: Cost(*(row[name] for name in Cost._fields)) for row in used}
    return Measurement(verified, timing, settings, blank, costs=costs, unanswered=collector.unanswered)


def _summarise_requests(
    rows: Sequence[Mapping[str, Any]], verified: Sequence[VerifiedSample], at_once: int
) -> dict[str, Any]:
    """Say what happened to the requests that have an answer."""
    wrong = {answer.sample.id for answer in verified if not answer.result.success}
    return {
        "at_once": max((row["at_once"] for row in rows), default=at_once),
        "answered_by": sorted({row["model"] for row in rows if row.get("model")}),
        "thought": sum(bool(row["thinks"]) for row in rows),
        "unfinished": dict(Counter(row["lacks"] for row in rows if row.get("lacks") and row["id"] in wrong)),
        "cut_off_thinking": sum(row.get("cut_off_thinking", False) for row in rows),
        "cut_off_at": min((row["tokens_out"] for row in rows if row.get("lacks") == CUT_OFF), default=None),
        "servers_limit": min((row["most_tokens"] for row in rows if "most_tokens" in row), default=None),
        "not_taken": sorted({name for row in rows for name in row["not_taken"]}),
    }


async def _identify_model(client: Client) -> tuple[dict[str, Any], list[str]]:
    """Return what tells this model from others, and the server's models if it is not among them.

    Some servers answer to any name with the model that they have loaded.
    """
    address = client.address
    models = await client.list_models()
    found: dict[str, Any] = {"host": "localhost" if address.is_local else address.host, "model": client.model}
    names = [Path(str(model["id"])).name for model in models]
    if len(models) == 1 and models[0].get("owned_by") == "llamacpp":
        found |= {"file": names[0], "bytes": (models[0].get("meta") or {}).get("size")}
    others = [] if any(is_same_model(client.model, name) for name in names) else names[:NAMED_MODELS]
    if others:
        log.warning("this server does not list %s; %s may answer in its place", client.model, " or ".join(others))
    return found, others


def _read_identity(folder: OutputFolder) -> dict[str, Any]:
    """Return how the folder's answers were made, or nothing if it has none. Raises BadInput for a local model's."""
    if not any(True for _ in RowFile(folder.path / "samples.jsonl").read()):
        return {}
    before = read_json_object(folder.path / IDENTITY_FILE)
    if "served" not in before:
        raise BadInput(f"{folder.path} holds the answers of a local model: choose another --output, or use --fresh")
    if "generous" not in before:  # release 0.2 gave that limit only to a model that it saw thinking
        before["generous"] = any(row["thinks"] for row in RowFile(folder.path / REQUESTS_FILE).read())
    return before | schema.fill_defaults({key: before[key] for key in ("verifier", "limits")}, blocks=False)


def _require_same_run(
    benchmark: Benchmark, folder: OutputFolder, before: dict[str, Any], asking: dict[str, Any]
) -> None:
    """Record what decides the answers. Raises BadInput if the folder has answers that were made otherwise."""
    whole = schema.select_identity(benchmark.config)
    identity = {
        **asking,
        "tasks": benchmark.digest,
        "generation": benchmark.config.generation.model_dump(mode="json", include={*ASKED_SETTINGS}),
        "chat_template_kwargs": benchmark.config.model.chat_template_kwargs,
        **{key: whole[key] for key in ("seed", "verifier", "limits")},
    }
    folder.require_same(before or None, identity := seal_secrets(identity))
    folder.write_json(IDENTITY_FILE, identity)


class _Collector:
    """Asks for answers and verifies them. Each is written at once, and none that is on disk is asked for again."""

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
        """The verified answers, as far as the server gives them. Args: name: of the stage. prefix: of its files."""
        wanted = {request.id: request for request in requests}
        if not wanted:
            return []

        rows = RolloutRows(*(RowFile(self._path / f"{prefix}{kind}.jsonl") for kind in ("samples", "verified")))
        stage = Stage(name, total=len(wanted))
        done = {answer.sample.id: answer for answer in rows.select(wanted)}
        for answer in done.values():
            count_verdict(stage, answer.sample, answer.result, self._tasks)
        stage.cached = stage.done
        stage.generated = len(wanted.keys() & rows.samples.keys())

        async def work(request: SampleRequest) -> None:
            sample = rows.samples.get(request.id) or await self._generate(request, rows, stage, prefix)
            if sample is None:
                stage.done += 1
            elif not self._tasks[sample.prompt_id].is_scored:
                await self._verify([sample], rows, stage)

        if self.loading_s is None and wanted.keys() - rows.samples.keys():
            began = time.monotonic()
            await self._asker.client.load_model(self._asker.is_chat)
            self.loading_s = time.monotonic() - began

        with closing(rows), self._progress.during(stage):
            pending = (request for request in wanted.values() if request.id not in done)
            await run_workers(pending, work, self._at_once)
            for batch in self._list_unscored(wanted, rows):
                await self._verify(batch, rows, stage)
        return rows.select(wanted)

    def _list_unscored(self, ids: Iterable[str], rows: RolloutRows) -> list[list[Sample]]:
        """A reward function waits until the server has given all that it will, and then gets each task's samples."""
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

        ended = "length" if reply.lacks == CUT_OFF else "stop"
        sample = Sample(request.id, request.prompt.id, 0, request.index, reply.text, (), (), ended)
        sample = replace(sample, seed=request.seed, temperature=request.temperature)
        rows.add_sample(sample, request.prompt)
        stage.generated += 1
        return sample

    def _describe_reply(self, reply: Reply) -> dict[str, Any]:
        """Return the reply's costs and faults, and the limit and the parameters that the server has not taken."""
        quirks = self._asker.client.quirks
        row = {name: getattr(reply, name) for name in Cost._fields}
        row |= {"at_once": self._at_once, "thinks": reply.has_thought, "model": Path(reply.model).name}
        row["not_taken"] = sorted(quirks.dropped - {"system"})
        if quirks.most_tokens:
            row["most_tokens"] = quirks.most_tokens
        if reply.lacks == CUT_OFF and reply.has_thought and not remove_thoughts(reply.text).strip():
            row["cut_off_thinking"] = True
        return row | {name: value for name in ("thought", "lacks", "details") if (value := getattr(reply, name))}
