"""The `sync` stage: loads the trainer's weights into the generator, and checks that the generator really uses them.

There are three checks, all decided in haloforge.engine.sync_check, on tokens that sync_tokens.py chooses:

- At the start of a run, a few tokens are scored by both sides, so that a broken sync shows before anything is sampled.
- After each update, the engine's tensors are compared with the adapter's file.
- After each cycle and on resuming, both sides also score sampled tokens. The engine must agree with the new adapter,
  not with the previous one, within the noise that was measured before the first training.

The first and the last also compare the log-probabilities of a few sampled tokens with the engine's own scores of them.

If generator and trainer take turns on one GPU, the trainer scores in the turn in which it trains. So the GPU changes
hands once in each direction.
"""

from __future__ import annotations

import asyncio
import logging
import math
import shutil
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from haloforge.core.records import Task, TrainingExample
from haloforge.engine.sync_check import (
    ExactReport,
    MergedModel,
    TokenLogprobs,
    check_decoding,
    check_first_sync,
    check_sync,
    check_tensors,
    compute_noise_margin,
    rms_difference,
)
from haloforge.progress.stages import ENGINE_START, Stage
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import Checkpoint
from haloforge.run.loop.monitor import Monitor
from haloforge.run.loop.protocols import Generator, Scores, Trainer
from haloforge.run.loop.sync_tokens import (
    CONTEXT_TOKENS,
    decode_and_score,
    make_start_tokens,
    select_sampled_tokens,
)
from haloforge.trainer.scaling import scale_adapter

log = logging.getLogger("haloforge")

STAGE_NAME = "weight sync"


class _TrainerScores(NamedTuple):
    """The trainer's scores of the same sequences under three sets of weights."""

    sequences: Sequence[TrainingExample]
    new: Scores
    previous: Scores
    rounded: Scores
    """The scores under the new adapter, rounded as the engine rounds it."""


class _Served(NamedTuple):
    """The weights that the generator has."""

    adapter: Path | None = None
    """None: the base model."""
    scale: float | None = None


@dataclass
class WeightSync:
    generator: Generator
    engines: Sequence[Generator]
    """The generator's individual engines, each of which is checked."""
    trainer: Trainer
    tasks: Mapping[str, Task]
    count_samples: Callable[[int], int]
    """Returns the size of a cycle, given its number."""
    folder: RunFolder
    monitor: Monitor
    start_adapter: Path | None
    restarts_engine: bool = False
    """The generator ends its engine for the trainer's turn, and starts a new one afterwards."""
    tempered_logprobs: bool = False
    """As in the engines' settings."""
    _served: _Served = field(default_factory=_Served)
    _in_use: asyncio.Lock = field(default_factory=asyncio.Lock)
    _keeps_gpu: bool = False
    """The trainer has kept the GPU after its turn."""
    _update_sync_s: float = 0.0
    """The time of the syncs since the last cycle ended."""
    _final_scores: _TrainerScores | None = None
    """Taken in the turn of a cycle's last update, for the check that follows it."""

    def get_model_after(self, cycle: int) -> Path | None:
        """Return the run's model after this cycle. Before any training it is the initial adapter, if there is one."""
        trained = self.folder.last_trained(cycle)
        raft_start = self.folder.raft_start
        return self.locate(raft_start if raft_start.cycle == trained else Checkpoint(trained))

    def locate(self, checkpoint: Checkpoint) -> Path | None:
        """The folder of a checkpoint's weights. None: the base model."""
        return self.folder.locate(checkpoint) if checkpoint.cycle else self.start_adapter

    def get_adapter(self, cycle: int) -> Path | None:
        """Return the weights from which training and sampling continue after this cycle."""
        state = self.folder.training_state(self.folder.last_trained(cycle))
        return state if state.exists() else self.get_model_after(cycle)

    @asynccontextmanager
    async def trainers_turn(self, keeps_gpu: bool = False) -> AsyncIterator[None]:
        """Let the trainer work while the generator sleeps. An error ends both, so nothing is switched back then.

        Args:
            keeps_gpu: the trainer's next turn follows, so the generator is woken only if something needs it before.
        """
        if not self._keeps_gpu:
            with self.monitor.sheet.spend("swap"):
                await self.generator.sleep()
                await self.trainer.wake()
        self._keeps_gpu = False
        yield
        if keeps_gpu:
            self._keeps_gpu = True
        else:
            await self._switch_to_generator()

    async def wake_generator(self) -> None:
        """Take the GPU back, if the trainer has kept it."""
        if self._keeps_gpu:
            self._keeps_gpu = False
            await self._switch_to_generator()

    async def _switch_to_generator(self) -> None:
        # An engine's start takes minutes, so the user and the watchdog must know what they are waiting for.
        shown = self.monitor.progress.during(Stage(ENGINE_START)) if self.restarts_engine else nullcontext()
        with shown, self.monitor.sheet.spend("swap"):
            await self.trainer.sleep()
            await self.generator.wake()

    # ── after an update ─────────────────────────────────────────────────────────────────────────────────────────

    @asynccontextmanager
    async def pin(self, adapter: Path | None, cycle: int, scale: float | None = None) -> AsyncIterator[None]:
        """Serve `adapter`, multiplied by `scale` if given, to the requests that are made inside the block.

        With no adapter, they get the weights that the cycle began with. Earlier requests finish with their own adapter,
        so the engine holds at most two.
        """
        async with self._in_use:
            await self.wake_generator()
            target = _Served(adapter or self.get_adapter(cycle - 1), scale)
            if target != self._served:
                await self._serve(target, cycle)
                self._served = target
            yield

    async def _serve(self, target: _Served, cycle: int) -> None:
        if target.adapter is None:
            if self._served.adapter:
                await self.generator.unload_adapter()
        elif target.scale:
            scaled = self.folder.scaled_adapter(cycle, target.adapter)
            scale_adapter(target.adapter, target.scale, scaled)
            await self._load(scaled, cycle)
            shutil.rmtree(scaled)
        else:
            await self._load(target.adapter, cycle)

    def pin_checkpoint(self, checkpoint: Checkpoint) -> AbstractAsyncContextManager[None]:
        """Like `pin`, for a checkpoint. A cycle that has not trained ends with the model that it began with."""
        has_own_weights = checkpoint.update or self.folder.cycle(checkpoint.cycle).get("trained")
        adapter = self.locate(checkpoint) if has_own_weights else self.get_model_after(checkpoint.cycle)
        return self.pin(adapter, checkpoint.cycle)

    async def _load(self, adapter: Path, cycle: int) -> None:
        start_time = time.monotonic()
        with self.monitor.sheet.spend("swap"):
            await self.generator.load_adapter(adapter, cycle)
        with self.monitor.sheet.spend("proofs"):
            check_tensors(await self.generator.inspect_adapter())
        self._update_sync_s += time.monotonic() - start_time

    # ── after a cycle ───────────────────────────────────────────────────────────────────────────────────────────

    @asynccontextmanager
    async def training_step(self, cycle: int, is_last_update: bool, keeps_gpu: bool) -> AsyncIterator[None]:
        """The trainer's turn for one update, with the scoring that the cycle's check needs before and after it."""
        # The engines score first, because they may be asleep during the trainer's turn.
        sequences = self._select_noise_sequences(cycle)
        if sequences:
            await self.wake_generator()
        with self.monitor.sheet.spend("proofs"):
            engine_scores = await self._score_in_each_engine(sequences) if sequences else []

        async with self.trainers_turn(keeps_gpu and not is_last_update):
            if sequences:
                await self._measure_noise(sequences, engine_scores)
            yield
            if is_last_update:
                self._final_scores = await self._score_in_trainer(cycle)

    async def sync_final_adapter(self, cycle: int) -> None:
        """Load and check the adapter that a cycle ended with, unless the cycle had nothing to train on."""
        if not self.folder.cycle(cycle)["trained"]:
            return

        if self._final_scores is None:  # the last update trained nothing, or ran in an earlier command
            async with self.trainers_turn():
                self._final_scores = await self._score_in_trainer(cycle)
        await self._load_and_check(cycle, self._final_scores)
        self._update_sync_s = 0.0
        self._final_scores = None

    async def restore(self, cycle: int) -> None:
        """Load a finished cycle's adapter into both sides of a resumed run, and check it."""
        async with self.trainers_turn():
            await self.trainer.restore(self.get_adapter(cycle), self.get_adapter(cycle - 1))
            scores = await self._score_in_trainer(cycle)
        await self._load_and_check(cycle, scores)

    async def _load_and_check(self, cycle: int, scores: _TrainerScores | None) -> None:
        monitor = self.monitor
        load_start = time.monotonic()
        adapter = self.get_adapter(cycle)
        assert adapter is not None, "the cycle has trained"

        with monitor.progress.during(monitor.make_stage(STAGE_NAME, cycle)), monitor.sheet.spend("proofs"):
            with monitor.sheet.spend("swap"):
                await self.generator.load_adapter(adapter, cycle)
                self._served = _Served(adapter)
            load_end = time.monotonic()
            self.folder.cycle(cycle)["swap"] = {"seconds": load_end - load_start, "proof": None}

            result = await self._check_served(scores)
            await self.generator.drop_previous()
            self._record_check(cycle, result, load_start, load_end)
            log.info("cycle %d: weights synced and checked in %.2f s", cycle, time.monotonic() - load_start)

    async def _check_served(self, scores: _TrainerScores | None) -> dict[str, Any]:
        """Return the record of the engine that agrees least with the trainer. Raise WeightSyncFailed if one fails."""
        tensors = await self.generator.inspect_adapter()
        if scores is None:
            return check_tensors(tensors)

        # Even after a correct sync, the two sides' scores differ for two reasons: different kernels, and rounding.
        new = scores.new.logprobs
        previous = scores.previous.logprobs
        rounding = math.hypot(rms_difference(new, scores.rounded.logprobs), scores.rounded.rounding)
        noise = self.folder.statistics["run"]["noise"]
        assert noise is not None  # without it there are no scores

        engine_scores = await self._score_in_each_engine(scores.sequences)
        checks = [check_sync(tensors, logprobs, new, previous, noise, rounding) for logprobs in engine_scores]
        worst = max(checks, key=lambda check: check.rms_new)
        return await self._add_decoding_check(tensors, worst.record())

    async def _add_decoding_check(self, served: ExactReport | MergedModel, result: dict[str, Any]) -> dict[str, Any]:
        """Check each engine's decoding, and add the largest difference to the record. A merged model needs none."""
        if isinstance(served, MergedModel):
            return result
        tokens_by_engine = await asyncio.gather(
            *(decode_and_score(engine, self.tempered_logprobs) for engine in self.engines)
        )
        return result | {"decoding": max(check_decoding(served.adapter, tokens) for tokens in tokens_by_engine)}

    def _record_check(self, cycle: int, result: dict[str, Any], load_start: float, load_end: float) -> None:
        entry = self.folder.cycle(cycle)
        entry["swap"] = {"seconds": load_end - load_start, "proof": {**result, "seconds": time.monotonic() - load_end}}
        entry.setdefault("seconds", {})["swap"] = load_end - load_start + self._update_sync_s
        self.folder.save()

    async def _score_in_trainer(self, cycle: int) -> _TrainerScores | None:
        """Score samples of the cycle in the trainer's turn. None: there are no tokens, or no noise to compare with."""
        sequences = self._select_sequences(cycle)
        if self.folder.statistics["run"]["noise"] is None or not sequences:
            return None

        with self.monitor.sheet.spend("proofs"):
            return _TrainerScores(
                sequences,
                new=await self.trainer.score(sequences, "current"),
                previous=await self.trainer.score(sequences, "previous"),
                rounded=await self.trainer.score(sequences, "served"),
            )

    async def _score_in_each_engine(self, sequences: Sequence[TrainingExample]) -> list[list[tuple[float, ...]]]:
        return await asyncio.gather(*(engine.score(sequences) for engine in self.engines))

    def _select_sequences(self, cycle: int) -> list[TrainingExample]:
        return select_sampled_tokens(self.folder, cycle, self.count_samples(max(1, cycle)))

    def _select_noise_sequences(self, cycle: int) -> list[TrainingExample]:
        """Choose the samples on which the noise is measured. There are none once it is known or training has begun."""
        if self.folder.last_trained(cycle - 1) or self.folder.statistics["run"]["noise"] is not None:
            return []
        return self._select_sequences(0) or self._select_sequences(cycle)

    async def _measure_noise(
        self, sequences: Sequence[TrainingExample], engine_scores: Sequence[TokenLogprobs]
    ) -> None:
        """Record how far the two sides' scores differ while they still hold the same weights."""
        with self.monitor.sheet.spend("proofs"):
            trainer_scores = await self.trainer.score(sequences, "current")
        noise = max(rms_difference(logprobs, trainer_scores.logprobs) for logprobs in engine_scores)
        self.folder.statistics["run"]["noise"] = _find_margin(sequences) * noise
        self.folder.statistics["run"]["noise_context"] = CONTEXT_TOKENS
        self.folder.save()

    # ── at the start of a run ───────────────────────────────────────────────────────────────────────────────────

    async def check_start(self, merged: bool) -> None:
        """Load and check the adapter that the run starts from.

        Without one, an adapter of random weights is checked and thrown away. A newly initialised adapter would show
        nothing, because it does not change the model.

        Args:
            merged: the generator is given full models instead of adapters, and has the base already.
        """
        if merged and not self.start_adapter:
            return

        monitor = self.monitor
        start_time = time.monotonic()
        adapter = self.start_adapter or self.folder.path / "random"
        with monitor.progress.during(monitor.make_stage(STAGE_NAME, 0)), monitor.sheet.spend("proofs"):
            sequences = await make_start_tokens(self.generator, self.tasks, is_random=not self.start_adapter)
            all_base_scores = await self._score_in_each_engine(sequences)
            trainer_scores, trainer_base_scores = await self._score_start_in_trainer(sequences, adapter)

            load_start = time.monotonic()
            await self.generator.load_adapter(adapter, 0)
            load_end = time.monotonic()

            tensors = await self.generator.inspect_adapter()
            all_adapter_scores = await self._score_in_each_engine(sequences)
            for base_scores, adapter_scores in zip(all_base_scores, all_adapter_scores, strict=True):
                result = check_first_sync(
                    tensors, base_scores, adapter_scores, trainer_base_scores, trainer_scores, _find_margin(sequences)
                )
            result = await self._add_decoding_check(tensors, result)

            if self.start_adapter:
                await self.generator.drop_previous()
                self._record_check(0, result, load_start, load_end)
                self._served = _Served(adapter)
            else:
                await self.generator.unload_adapter()
                shutil.rmtree(adapter)
        log.info("the weight sync works, checked in %.2f s", time.monotonic() - start_time)

    async def _score_start_in_trainer(self, sequences: list[TrainingExample], adapter: Path) -> list[TokenLogprobs]:
        """Return the trainer's scores with and without the adapter. A random one is written to `adapter` first."""
        async with self.trainers_turn():
            if self.start_adapter:
                await self.trainer.restore(self.start_adapter, None)
            else:
                await self.trainer.write_random_adapter(adapter)

            with_adapter = await self.trainer.score(sequences, "current")
            with_base = await self.trainer.score(sequences, "none")

            if not self.start_adapter:
                await self.trainer.restore(None, None)
        return [with_adapter.logprobs, with_base.logprobs]


def _find_margin(sequences: Sequence[TrainingExample]) -> float:
    return compute_noise_margin(sum(len(sequence.token_ids) for sequence in sequences))
