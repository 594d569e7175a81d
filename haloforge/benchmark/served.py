"""Evaluates a model on an OpenAI-compatible server. This needs no torch, no Ray and no GPU."""

from __future__ import annotations

import asyncio
import json
import logging
import re
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack, closing
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Literal, get_args

from haloforge import config as schema
from haloforge.benchmark.definition import Benchmark, Measurement
from haloforge.benchmark.figures import Cost
from haloforge.benchmark.forms import build_question
from haloforge.benchmark.request_log import RequestLog, summarise_requests
from haloforge.benchmark.samples_folder import BLANK_PREFIX, SAMPLES_FILE, SamplesFolder
from haloforge.benchmark.served_model import compare_listings, gives_other_answers, identify_model
from haloforge.core.errors import BadInput
from haloforge.core.files import RowFile
from haloforge.core.records import SampleRequest
from haloforge.core.secrecy import hide_secrets, note_secrets
from haloforge.evaluation.grading import open_local_grader
from haloforge.generators.asking import CHAT_TOKENS, Asker, find_fillable_gap
from haloforge.generators.base import Generator
from haloforge.generators.episodes import open_local_tools
from haloforge.generators.served import ServedGenerator
from haloforge.judge.api.provenance import Changes, Provenance
from haloforge.judge.api.tasks import name_function
from haloforge.model.server.address import parse_address
from haloforge.model.server.client import Client, explain_stop
from haloforge.model.server.keys import find_key
from haloforge.model.server.quirks import LIMIT_NAMES
from haloforge.progress.listeners import ProgressFile, closing_progress, make_terminal_listeners, ticking
from haloforge.progress.stages import ListenerGroup
from haloforge.progress.terminal import cancel_on_sigterm

log = logging.getLogger("haloforge")

PROVIDER_AT_ONCE = 8
MAX_UNANSWERED_SHARE = 0.5
"""If the server gives no answer to more of the requests than this, there is no result."""
REQUEST_SETTINGS = ("max_new_tokens", "temperature", "top_p", "stop", "system_prompt")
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

        reserved = [name for name in ("model", "messages", "prompt", "stream") if self.fields.get(name)]
        if reserved:
            raise BadInput(f"haloforge sets the field {reserved[0]} of a request itself; leave it out")
        try:
            json.dumps(self.fields)
        except TypeError as e:
            raise BadInput(f"a field of the request is no JSON ({e}); put its value in quotation marks") from e


def measure_served_model(
    benchmark: Benchmark, model: str, server: Server, fresh: bool, quiet: bool
) -> tuple[Benchmark, Measurement]:
    """Request and verify the missing samples. Also return the benchmark as it was asked, with its tools' schemas.

    Raises BadInput or MissingTool before any request, or RunStopped.
    """
    note_secrets({"request": server.fields})
    address = parse_address(server.url)
    client = Client(address, model, find_key(address), fields=dict(server.fields))

    # A token limit among the request fields overrides generation.max_new_tokens.
    limits = (server.fields[name] for name in LIMIT_NAMES if server.fields.get(name))
    limit = next(limits, None)
    if isinstance(limit, int):
        benchmark = replace(benchmark, config=benchmark.config.with_values({"generation.max_new_tokens": limit}))
    if server.form == "completion" and any(task.images for task in benchmark.tasks.values()):
        raise BadInput("tasks with images are asked by chat: leave --form out")
    has_calls = any(turn.calls for task in benchmark.tasks.values() for turn in task.conversation)
    if server.form == "completion" and (has_calls or benchmark.has_episodes):
        raise BadInput("tasks with tools are asked by chat: leave --form out")

    benchmark.check(fresh)
    folder = benchmark.folder
    with folder.hold(fresh):
        benchmark = benchmark.with_tools()
        return benchmark, asyncio.run(_measure(benchmark, client, server, folder, quiet))


async def _measure(
    benchmark: Benchmark, client: Client, server: Server, folder: SamplesFolder, quiet: bool
) -> Measurement:
    config = benchmark.config
    stored = folder.read_provenance()
    start_time = time.monotonic()

    # A resumed benchmark keeps the prompt form and the token limit that it started with.
    has_samples = any(True for _ in RowFile(folder.path / SAMPLES_FILE).read())
    is_resumed = has_samples and stored and stored.model.get("served", {}).get("model") == client.model
    stored_form = stored.prompt_form if stored and is_resumed else {}
    requested_form = stored_form.get("form", "chat") if server.form == "auto" else server.form
    chat = not requested_form.startswith("completion")
    has_own_limit = "max_new_tokens" in config.generation.model_fields_set
    uses_chat_limit = chat and not has_own_limit and not _keeps_short_limit(stored_form, config)
    _warn_of_unsuited_settings(config, server, client.model, chat)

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
        model, listed_models = await identify_model(client)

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

        prompt_form = {
            "form": form,
            "generous": uses_chat_limit,
            "request": client.fields or None,
            "generation": config.generation.model_dump(mode="json", include={*REQUEST_SETTINGS}),
            "chat_template_kwargs": config.model.chat_template_kwargs,
            "seed": config.seed,
        }
        provenance = benchmark.describe(model, prompt_form)
        requests = benchmark.list_requests(questions)

        # The record is closed after the grader, because a reward may write its files as it ends.
        recording = await exit_stack.enter_async_context(AsyncExitStack())
        asker = Asker(client, config, is_chat=chat, infill_route=route, uses_chat_limit=uses_chat_limit)
        generator = ServedGenerator(asker, exit_stack.enter_context(open_local_tools(config)))
        grader = exit_stack.enter_context(open_local_grader(config))
        request_log = exit_stack.enter_context(closing(RequestLog(folder.path, client, at_once)))

        changes = Changes()
        if stored:
            changes = await _find_changes(benchmark, stored, provenance, client, generator, request_log, requests)
        provenance = recording.enter_context(benchmark.record(provenance, changes))

        await exit_stack.enter_async_context(ticking(progress))
        answer = partial(benchmark.evaluate, generator, grader, questions, progress, at_once, is_metered=True)
        generator.on_reply = request_log.add
        rollout = await answer()
        _require_most_answers(client, rollout.unanswered, len(requests))

        generator.on_reply = partial(request_log.add, prefix=BLANK_PREFIX)
        blank = await answer(prefix=BLANK_PREFIX)

    verified = rollout.verified
    request_rows = [request_log.rows[judged.sample.id] for judged in verified if judged.sample.id in request_log.rows]
    settings = {
        "url": hide_secrets(str(client.address)),
        "served": model["served"],
        "form": form,
        **summarise_requests(request_rows, verified, at_once),
        "listed_models": listed_models or None,
        "request": client.fields or None,
        "max_new_tokens": CHAT_TOKENS if uses_chat_limit else config.generation.max_new_tokens,
        "thinking_tokens": CHAT_TOKENS if uses_chat_limit else None,
        "chat_template": chat,
        "chat_template_kwargs": config.model.chat_template_kwargs or None,
    }
    timing = {
        "generation_time": generator.generating.seconds,
        "verification_time": rollout.seconds["verify"],
        "total_time": time.monotonic() - start_time - generator.loading_s,
        "loading_time": generator.loading_s,
    }
    costs = {row["id"]: Cost(*(row[name] for name in Cost._fields)) for row in request_rows}
    unanswered = request_log.unanswered
    return Measurement(
        verified, timing, settings, blank.verified, costs=costs, unanswered=unanswered, provenance=provenance
    )


def _warn_of_unsuited_settings(config: schema.RaftConfig, server: Server, model: str, chat: bool) -> None:
    is_named_base = "base" in re.split(r"[\W_]", model.lower())
    if server.form == "auto" and chat and is_named_base:
        log.warning("%s is asked by chat; if it is a base model, add --form completion", model)
    if config.model.chat_template:
        log.warning("model.chat_template has no effect with --url, because the server applies its own template")
    if not chat and config.model.chat_template_kwargs:
        log.warning("model.chat_template_kwargs has no effect with --form completion, which uses no chat template")


def _require_most_answers(client: Client, unanswered: Mapping[str, str], requested: int) -> None:
    """Raise RunStopped if the server has refused most requests. The others would be no fair sample of the tasks."""
    if len(unanswered) <= MAX_UNANSWERED_SHARE * requested:
        return
    [(commonest_reason, _)] = Counter(unanswered.values()).most_common(1)
    if len(unanswered) < requested:
        commonest_reason = f"no answer to {len(unanswered)} of {requested} requests, mostly: {commonest_reason}"
    raise explain_stop(client.address, commonest_reason)


def _keeps_short_limit(stored_form: Mapping[str, Any], config: schema.RaftConfig) -> bool:
    """Whether the stored chat replies were limited by the default of `generation.max_new_tokens`."""
    if not stored_form.get("form", "").startswith("chat") or stored_form["generous"]:
        return False
    return bool(stored_form["generation"]["max_new_tokens"] == config.generation.max_new_tokens)


async def _find_changes(
    benchmark: Benchmark,
    stored: Provenance,
    current: Provenance,
    client: Client,
    generator: Generator,
    request_log: RequestLog,
    requests: Sequence[SampleRequest],
) -> Changes:
    """Return what has changed since the stored samples. To recognise the model, a few may be asked for again."""
    folder = benchmark.folder
    changes = benchmark.find_changes(replace(stored, model=current.model), current)

    is_same_model = await compare_listings(client, stored.model, current.model)
    if is_same_model is None:
        outdated_tasks = folder.list_outdated_tasks(changes, benchmark.prompt_digests)
        rows = RowFile(folder.path / SAMPLES_FILE).read()
        texts = {row["id"]: row["completion"] for row in rows if row["prompt_id"] not in outdated_tasks}
        answered = [(request, texts[request.id]) for request in requests if request.id in texts and not request.index]

        # An answer that was cut off or timed out takes longest, and says least.
        finished = [pair for pair in answered if "lacks" not in request_log.rows.get(pair[0].id, {})]
        is_same_model = not await gives_other_answers(generator, finished or answered)
    return changes if is_same_model else Changes({**changes.details, "model": []})
