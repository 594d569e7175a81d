"""Wraps one vLLM engine: it generates seeded samples, scores tokens, and loads adapters while requests run.

`VllmEngine` is plain asyncio around vLLM's `AsyncLLM`, and knows neither Ray nor rewards. It runs on vLLM's CPU build
and is written for the CUDA and ROCm builds too. sync_check.py decides whether a weight sync succeeded.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import shutil
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from multiprocessing import active_children
from pathlib import Path
from typing import Any, Literal

from haloforge.core.errors import BadInput, ProcessLost, RunStopped, lose_process_on_error
from haloforge.core.records import ImageFile, Sample, SampleRequest, Seen, TrainingExample
from haloforge.engine import output, vllm_internals
from haloforge.engine.graph_failures import GraphFailure
from haloforge.engine.launch import SOCKET_NAME_LENGTH, START_LIMIT_VARIABLE, build_engine_arguments, set_environment
from haloforge.engine.requests import RequestCodec
from haloforge.engine.settings import EngineSettings
from haloforge.engine.sync_check import ExactReport
from haloforge.judge.api.tasks import open_image
from haloforge.processes import sockets
from haloforge.processes.tuning import pause_collector

log = logging.getLogger("haloforge")

KILL_TIMEOUT_S = 30.0
"""The time to wait for a killed process to exit."""
DEATH_CHECK_INTERVAL_S = 1.0
PING_INTERVAL_S = 60.0
PING_TIMEOUT_S = 1200.0
"""vLLM answers a ping between two steps. An engine that takes longer than this counts as hung, and is killed."""


@dataclass(frozen=True)
class ServedAdapter:
    """An adapter in the engine. Names and ids are never reused, because vLLM identifies adapters by name."""

    name: str
    id: int
    cycle: int
    folder: str

    def request(self) -> Any:
        """Return the adapter as vLLM's LoRARequest."""
        from vllm.lora.request import LoRARequest

        return LoRARequest(self.name, self.id, self.folder)


class VllmEngine:
    """An engine with at most two adapters loaded: the served one and, until it is dropped, the previous one.

    If it runs out of GPU memory, it restarts with half the concurrency and repeats the lost requests. Each sample has
    its own seed, which alone determines it on a CPU. On a GPU a sample also depends on its batch.

    `warn` is called whenever the engine has had to change its settings.
    """

    def __init__(self, settings: EngineSettings, warn: Callable[[str], None] = log.warning) -> None:
        self.settings = settings
        self._warn = warn
        self._graph_failure = GraphFailure(settings.model_dir)
        self._open_image = lru_cache(maxsize=256)(lambda image: open_image(image, settings.max_pixels))

        self._engine: Any = None
        self._scratch: str | None = None
        self._processes: list[Any] = []
        self._pinging: asyncio.Task[None] | None = None
        self._restarting = asyncio.Lock()
        self.sleeping = False

        self.served: ServedAdapter | None = None
        """The adapter that new requests use, or None for the base model."""
        self._previous: ServedAdapter | None = None
        self._loads = 0

        self._scores = 0
        self._in_flight: Counter[int] = Counter()  # running requests by adapter id; 0 is the base model
        self._changed = asyncio.Condition()

    @property
    def folders(self) -> set[Path]:
        """The folders of the model and of the loaded adapters, which a restart reads again."""
        adapters = [Path(adapter.folder) for adapter in self._list_loaded()]
        return {Path(self.settings.model_dir).resolve(), *adapters}

    def _list_loaded(self) -> list[ServedAdapter]:
        return [adapter for adapter in (self._previous, self.served) if adapter]

    async def start(self) -> None:
        """Start vLLM's processes and load the model. This blocks the event loop for tens of seconds.

        Raises:
            BadInput: the folder has no model or no tokenizer, or `max_model_len` exceeds the model's context.
            RunStopped: vLLM's processes did not start. It is a ProcessLost if they hung.
        """
        if self._engine is not None:
            raise RuntimeError("this engine has been started already")
        settings = self.settings
        if not (Path(settings.model_dir) / "config.json").is_file():
            raise BadInput(f"{settings.model_dir} is not a model folder: it has no config.json")

        # Sockets and rendezvous files go into this folder, which close() removes.
        if settings.scratch_dir:
            self._scratch = tempfile.mkdtemp(prefix="vllm-", dir=settings.scratch_dir)
        else:
            self._scratch = sockets.make_socket_folder("haloforge-engine-", SOCKET_NAME_LENGTH)

        earlier_children = set(active_children())
        is_first_import = "torch" not in sys.modules
        try:
            with set_environment(self._scratch, settings):
                with pause_collector() if is_first_import else contextlib.nullcontext():
                    self.codec = RequestCodec(settings)
                    arguments, on_cpu = build_engine_arguments(settings)
                    vllm_internals.import_engine()

                # Forking saves importing vLLM again, but is only safe before torch has started its threads.
                forks = is_first_import and on_cpu and settings.workers == 1
                try:
                    self._engine = self._launch(arguments, forks=forks)
                except ValueError as e:
                    raise BadInput(f"vLLM does not accept {settings.model_dir} with these settings: {e}") from e
                except RuntimeError as e:
                    raise RunStopped(f"vLLM did not start on {settings.model_dir}: {self._explain(e)}") from e

                self._processes = [child for child in active_children() if child not in earlier_children]
                self._pinging = asyncio.create_task(self._kill_if_hung())
                if settings.lora:
                    await self._prepare_workers_for_lora(on_cpu)
        except BaseException:
            self._shut_down()
            raise

    async def _prepare_workers_for_lora(self, on_cpu: bool) -> None:
        """Call the methods that vllm_internals/served_lora.py adds to vLLM's workers."""
        await self._await_alive(self._engine.collective_rpc("haloforge_take_text_names"))
        if on_cpu:
            await self._await_alive(self._engine.collective_rpc("haloforge_use_dense_lora"))

    def _launch(self, arguments: dict[str, Any], forks: bool = False) -> Any:
        """Start vLLM. If graph capture hangs or crashes, or has recently done so on this node, run in eager mode."""
        if arguments["enforce_eager"]:
            return self._launch_in_time(arguments, forks)

        earlier_problem = self._graph_failure.recall()
        if earlier_problem:
            self._warn(
                f"the engine runs without graphs, because they failed here within the last day ({earlier_problem}); "
                f"to try them again, delete {self._graph_failure.file}"
            )
            return self._launch_without_graphs(arguments)

        try:
            return self._launch_in_time(arguments, forks)
        except ProcessLost as e:
            problem = str(e)
        except RuntimeError as e:
            cause = output.find_last_error(self._output)
            if not output.may_come_from_graphs(cause):
                raise
            problem = f"vLLM crashed in its start ({cause or e})"

        self._warn(f"{problem}, and now runs without graphs, as with generation.enforce_eager: true")
        # Record the failure first, because a GPU that has just failed may crash this process too.
        self._graph_failure.remember(problem)
        try:
            return self._launch_without_graphs(arguments)
        except (ValueError, RuntimeError):
            if not output.DEVICE_ERROR.search(output.find_last_error(self._output) or ""):
                self._graph_failure.forget()  # the GPU works, so graphs were not to blame
            raise

    def _launch_without_graphs(self, arguments: dict[str, Any]) -> Any:
        self.settings = replace(self.settings, enforce_eager=True)
        return self._launch_in_time(arguments | {"enforce_eager": True})

    def _launch_in_time(self, arguments: dict[str, Any], forks: bool = False) -> Any:
        """Start vLLM, with fewer requests if its cache cannot hold them. Raises ProcessLost if it hangs."""
        limit_s = float(os.environ[START_LIMIT_VARIABLE])
        self._output.unlink(missing_ok=True)  # do not mistake an earlier attempt's errors for this one's
        capture = contextlib.nullcontext() if self.settings.debug else output.redirect_output(self._output)
        try:
            with _kill_new_processes_after(limit_s), capture:
                return vllm_internals.start_engine(arguments, forks)
        except TimeoutError as e:
            raise ProcessLost(f"vLLM did not start within {limit_s:.0f} s ({START_LIMIT_VARIABLE})") from e
        except (ValueError, RuntimeError) as e:
            max_requests = output.find_request_limit(output.find_last_error(self._output) or str(e))
            if not max_requests or max_requests >= arguments["max_num_seqs"]:
                raise

        self._warn(f"the engine's cache has room for only {max_requests} requests at once")
        self.settings = replace(self.settings, max_num_seqs=max_requests)
        return self._launch_in_time(arguments | {"max_num_seqs": max_requests})

    async def _kill_if_hung(self) -> None:
        """Kill the engine once it stops answering, so that every call that waits for it ends with ProcessLost."""
        await asyncio.sleep(PING_INTERVAL_S)
        while await self.healthy(PING_TIMEOUT_S):
            await asyncio.sleep(PING_INTERVAL_S)
        _kill_with_workers(self._processes)

    @property
    def _output(self) -> Path:
        """The file with vLLM's output. With --debug there is none, so an out-of-memory error is not recovered from."""
        return Path(self._scratch or "/nowhere") / "output.txt"

    def _explain(self, error: BaseException) -> str:
        """Return the cause of vLLM's error, with advice if there is any."""
        cause = output.find_last_error(self._output)
        if cause is None:
            return f"{error} (--debug shows vLLM's own log)"
        remedy = output.suggest_setting(cause, self.settings.kv_cache_memory_bytes)
        return f"{cause}; {remedy}" if remedy else f"{cause} (--debug shows vLLM's own log)"

    async def close(self) -> None:
        """Stop vLLM's processes and remove their files. Running requests are lost. It is safe to call twice."""
        self._shut_down()

    def _shut_down(self) -> None:
        engine = self._engine
        self._engine = None
        if self._pinging is not None:
            self._pinging.cancel()
        if engine is not None:
            engine.shutdown(timeout=5)

        for process in self._processes:  # the GPU's memory is free only once they have exited
            process.join(KILL_TIMEOUT_S)
        self._processes = []

        if self._scratch is not None:
            shutil.rmtree(self._scratch, ignore_errors=True)
            self._scratch = None

    async def sleep(self) -> None:
        """Free the GPU's memory until `wake`. Running requests finish first, and new ones are refused.

        Raises:
            ProcessLost: for any error, as `wake` does.
        """
        if self.settings.sleep_mode == "no" or self.sleeping:
            return
        await self._refuse_requests()
        with lose_process_on_error("the engine could not sleep (placement: restart avoids that)"):
            if self.settings.sleep_mode == "sleep":
                await self._await_alive(self._engine.sleep(level=1))
            else:
                self._shut_down()

    async def _refuse_requests(self) -> None:
        """Refuse new requests, and wait for the running ones to finish."""
        self.sleeping = True
        async with self._changed:
            await self._changed.wait_for(lambda: not self._in_flight.total())

    async def wake(self) -> None:
        """Resume after `sleep`, serving the same adapter.

        Raises:
            ProcessLost: for any error. Most likely another program has taken memory meanwhile, and a restart of the
                run plans with what is left.
        """
        if not self.sleeping:
            return
        with lose_process_on_error("the engine could not take the GPU back"):
            if self.settings.sleep_mode == "sleep":
                await self._await_alive(self._engine.wake_up())
            else:
                await self._restart()
        self.sleeping = False

    async def _restart(self) -> None:
        await self.start()
        for adapter in (self._previous, self.served):
            if adapter is not None:
                await self._await_alive(self._engine.add_lora(adapter.request()))

    async def _restart_smaller(self, dead_engine: Any, error: Exception) -> None:
        """Restart with half the concurrency after the engine has run out of memory.

        Raises:
            ProcessLost: the engine died of something else.
            RunStopped: a single request needs too much memory.
        """
        async with self._restarting:
            if self._engine is not dead_engine:  # another request has restarted it
                return

            settings = self.settings
            cause = output.find_last_error(self._output) or str(error)
            if not output.is_out_of_memory(cause):
                raise ProcessLost(f"the vLLM engine died: {cause}") from error
            if settings.max_num_seqs == 1:
                remedy = output.suggest_setting(cause, settings.kv_cache_memory_bytes)
                raise RunStopped(f"the vLLM engine died with a single request: {cause}; {remedy}") from error

            max_requests = settings.max_num_seqs // 2
            self._warn(
                f"the engine ran out of memory with {settings.max_num_seqs} requests at once, and starts again with "
                f"{max_requests}; with half the generation.batch_size it begins that way ({cause})"
            )
            step_tokens = settings.max_num_batched_tokens
            if step_tokens:
                step_tokens = max(step_tokens // 2, max_requests)  # a step has at least a token for each request
            self.settings = replace(settings, max_num_seqs=max_requests, max_num_batched_tokens=step_tokens)

            self._shut_down()
            await self._restart()

    async def sample(self, request: SampleRequest) -> Sample:
        """Generate one completion with the served adapter. Cancelling the call aborts the request in the engine.

        The sample's `token_ids` include the end token or a stop string's tokens, and its `text` does not. An answer
        that ends with one of `settings.stop` keeps that text, and gets an end token appended.

        Raises:
            BadInput: the prompt and `max_new_tokens` do not fit `max_model_len`.
            RunStopped: the engine is dead.
        """
        encoded = self.codec.encode(request)
        params = self.codec.build_params(encoded)
        adapter = self._get_adapter(request.adapter_id)
        result = await self._run(request.id, encoded.context_ids, params, adapter, request.task.images)
        return self.codec.decode(encoded, params, result)

    def _get_adapter(self, adapter_id: int | None) -> ServedAdapter | None:
        """Return the loaded adapter that a request names. None names the served one, and 0 the base model."""
        if adapter_id is None:
            return self.served
        if adapter_id == 0:
            return None
        loaded = {adapter.id: adapter for adapter in self._list_loaded()}
        return loaded[adapter_id]

    async def score(
        self, sequences: Sequence[TrainingExample], adapter: Literal["current", "none"] = "current"
    ) -> list[tuple[float, ...]]:
        """Return the log-probabilities of each sequence's completion tokens at temperature 1.

        Raises:
            BadInput: a sequence does not fit `max_model_len`.
            RunStopped: the engine is dead.
        """
        from vllm import SamplingParams

        # vLLM scores only a prompt's tokens. So the whole sequence is the prompt, and one new token is thrown away.
        params = SamplingParams(temperature=0, max_tokens=1, prompt_logprobs=0, detokenize=False)
        served = self.served if adapter == "current" else None
        return list(await asyncio.gather(*(self._score_sequence(sequence, params, served) for sequence in sequences)))

    async def _score_sequence(
        self, sequence: TrainingExample, params: Any, adapter: ServedAdapter | None
    ) -> tuple[float, ...]:
        ids = sequence.prompt_token_ids + sequence.token_ids
        if len(ids) >= self.settings.max_model_len:
            raise BadInput(
                f"sample {sequence.id} has {len(ids)} tokens, but with max_model_len {self.settings.max_model_len} "
                f"only {self.settings.max_model_len - 1} can be scored: raise it"
            )

        # vLLM takes one placeholder for each image, and must expand them as it did when it sampled.
        self._scores += 1
        seen = sequence.seen or Seen(images=(), token_ids=sequence.prompt_token_ids)
        unexpanded_ids = seen.token_ids + sequence.token_ids
        result = await self._run(f"score-{self._scores}", unexpanded_ids, params, adapter, seen.images)
        if tuple(result.prompt_token_ids) != ids:
            raise RunStopped(f"the engine tokenises the images of sample {sequence.id} differently now")

        answer_positions = range(len(sequence.prompt_token_ids), len(ids))
        return tuple(result.prompt_logprobs[position][ids[position]].logprob for position in answer_positions)

    async def load_model(self, make: Callable[[], Path]) -> None:
        """Serve the full model in the folder that `make` returns, once the running requests have finished.

        The engine restarts, because weights that its kernels have repacked cannot all be replaced in place. `make` runs
        while it is down, and so can use its memory.
        """
        await self._refuse_requests()
        self._shut_down()
        self.served = None
        self._previous = None

        folder = await asyncio.to_thread(make)
        self.settings = replace(self.settings, model_dir=str(folder))
        await self.start()
        self.sleeping = False

    async def load_adapter(self, folder: str | Path, cycle: int) -> ServedAdapter:
        """Load a PEFT folder and serve it to every request that starts from now on.

        Running requests finish on the adapter that they began with, which stays loaded until `drop_previous` or the
        next load.

        Raises:
            RunStopped: the engine refuses the folder, and keeps serving the adapter that it had.
        """
        await self.drop_previous()

        self._loads += 1
        name = f"cycle-{cycle}-load-{self._loads}"
        adapter = ServedAdapter(name, id=self._loads, cycle=cycle, folder=str(Path(folder).resolve()))
        try:
            await self._await_alive(self._get_running().add_lora(adapter.request()))
        except Exception as e:  # vLLM's utility calls pass on any exception as a bare Exception
            raise self._make_error(f"the engine cannot load adapter {folder}: {e}") from e

        self._previous = self.served
        self.served = adapter
        return adapter

    async def unload_adapter(self) -> None:
        """Serve the base model alone again, and remove the adapter once no request uses it any more."""
        await self.drop_previous()
        self._previous = self.served
        self.served = None
        await self.drop_previous()

    async def drop_previous(self) -> None:
        """Wait until no request uses the previous adapter any more, then remove it from the engine."""
        previous = self._previous
        if previous is None:
            return

        async with self._changed:
            await self._changed.wait_for(lambda: self._in_flight[previous.id] == 0)
        if self._previous is previous:  # another call may have dropped it meanwhile
            self._previous = None
            await self._await_alive(self._get_running().remove_lora(previous.id))

    async def inspect_adapter(self, folder: str | Path | None = None) -> ExactReport:
        """Compare the served adapter's LoRA buffers with a PEFT folder, by default the one that it was loaded from.

        Raises:
            RunStopped: no adapter is served, or the comparison itself failed.
        """
        served = self.served
        if served is None:
            raise RunStopped("no adapter is served, so there is nothing to compare")

        path = str(Path(folder or served.folder).resolve())
        try:
            comparison = self._get_running().collective_rpc("haloforge_compare_lora", args=(served.id, path))
            reports = await self._await_alive(comparison)  # one from each worker
        except Exception as e:  # see load_adapter
            raise self._make_error(f"cannot compare adapter {served.name} with {path}: {e}") from e

        def collect_names(fault: str) -> tuple[str, ...]:
            names = {name for report in reports for name in report[fault]}
            return tuple(sorted(names))

        return ExactReport(
            adapter=served.name,
            matched=min(report["matched"] for report in reports),
            missing=collect_names("missing"),
            differing=collect_names("differing"),
            extra=collect_names("extra"),
            workers=len(reports),
        )

    async def healthy(self, timeout_s: float = 30.0) -> bool:
        """Tell whether the engine's workers answer within the timeout. A sleeping engine counts as healthy."""
        if self.sleeping:
            return True
        try:
            await asyncio.wait_for(self._get_running().collective_rpc("check_health"), timeout_s)
        except Exception:  # any failure means that it is unhealthy
            return False
        return True

    async def _await_alive[T](self, call: Awaitable[T]) -> T:
        """Await a control call to the engine, and raise ProcessLost if the engine dies."""
        try:
            return await _watch_for_death(self._engine, call)
        except vllm_internals.get_dead_engine_error() as e:
            raise ProcessLost(f"the vLLM engine died: {output.find_last_error(self._output) or e}") from e

    def _make_error(self, message: str) -> RunStopped:
        has_died = self._engine is not None and self._engine.errored
        return ProcessLost(message) if has_died else RunStopped(message)

    def _get_running(self) -> Any:
        if self.sleeping:
            raise RunStopped("the engine sleeps while the trainer works: wake() it first")
        if self._engine is None:
            raise RunStopped("the engine is not running: start() it first")
        return self._engine

    async def _run(
        self,
        id: str,
        token_ids: tuple[int, ...],
        params: Any,
        adapter: ServedAdapter | None,
        images: tuple[ImageFile, ...] = (),
    ) -> Any:
        """Run one request and return its final output. `token_ids` has one placeholder token for each image."""
        lora = adapter.request() if adapter else None
        prompt: dict[str, Any] = {"prompt_token_ids": list(token_ids)}
        if images:
            prompt["multi_modal_data"] = {"image": [self._open_image(image) for image in images]}
            prompt["multi_modal_uuids"] = {"image": [image.digest for image in images]}

        async with self._count_in_flight(adapter.id if adapter else 0):
            while True:  # a request that is lost with the engine is repeated in the next one
                async with self._restarting:  # waits for a restart in progress
                    engine = self._get_running()
                try:
                    outputs = engine.generate(prompt, params, id, lora_request=lora)
                    return await _watch_for_death(engine, _read_final(outputs))
                except vllm_internals.get_dead_engine_error() as e:
                    await self._restart_smaller(engine, e)

    @contextlib.asynccontextmanager
    async def _count_in_flight(self, adapter_id: int) -> AsyncIterator[None]:
        self._in_flight[adapter_id] += 1
        try:
            yield
        finally:
            self._in_flight[adapter_id] -= 1
            may_be_awaited = self._previous is not None or self.sleeping  # by drop_previous or _refuse_requests
            if may_be_awaited and not self._in_flight[adapter_id]:
                async with self._changed:
                    self._changed.notify_all()


def _kill_with_workers(processes: Iterable[Any]) -> None:
    import psutil

    for process in processes:
        with contextlib.suppress(psutil.Error):
            if process.is_alive():
                for worker in psutil.Process(process.pid).children(recursive=True):
                    worker.kill()
        process.kill()


@contextlib.contextmanager
def _kill_new_processes_after(seconds: float) -> Iterator[None]:
    """If the block exceeds `seconds`, kill the processes that it started, and replace its error with TimeoutError."""
    earlier_children = set(active_children())
    deadline = time.monotonic() + seconds
    block_ended = threading.Event()

    def kill() -> None:
        # Keep killing after the deadline, because some processes may start late.
        while not block_ended.wait(max(DEATH_CHECK_INTERVAL_S, deadline - time.monotonic())):
            _kill_with_workers(set(active_children()) - earlier_children)

    threading.Thread(target=kill, daemon=True).start()
    try:
        yield
    except Exception as e:
        if time.monotonic() >= deadline:
            raise TimeoutError from e
        raise
    finally:
        block_ended.set()


async def _read_final(outputs: AsyncIterator[Any]) -> Any:
    (final,) = [result async for result in outputs if result.finished]
    return final


async def _watch_for_death[T](engine: Any, call: Awaitable[T]) -> T:
    """Await a call, and raise EngineDeadError if the engine dies meanwhile.

    vLLM reports its death only to generation requests, and only after it has answered one. Other calls would hang.
    """
    future = asyncio.ensure_future(call)
    try:
        while not future.done():
            await asyncio.wait({future}, timeout=DEATH_CHECK_INTERVAL_S)
            if not future.done() and engine.errored:
                raise engine.dead_error
        return future.result()
    finally:
        if not future.done():
            future.cancel()  # this also aborts the request in the engine
            await asyncio.wait({future})
