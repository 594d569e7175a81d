"""The `sync` stage: loads the trainer's weights into the generator, and checks that the generator really uses them.

There are three checks, all decided in haloforge.engine.sync_check, on tokens that sync_tokens.py chooses:

- At the start of a run, a few tokens are scored by both sides, so that a broken sync shows before anything is sampled.
- After each update, the engine's tensors are compared with the adapter's file.
- After each cycle and on resuming, both sides also score sampled tokens. The engine must agree with the new adapter,
  not with the previous one, within the noise that was measured before the first training.

The first and the last also compare the log-probabilities of a few sampled tokens with the engine's own scores of them.

If generator and trainer share a GPU by turns, the trainer scores in the turn in which it trains. So the GPU changes
hands once in each direction.
"""

from __future__ import annotations

import asyncio
import logging
import math
import shutil
import time
from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from haloforge.core.records import TrainingExample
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
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import Checkpoint
from haloforge.run.loop.monitor import Monitor
from haloforge.run.loop.protocols import Generator, Scores, Trainer
from haloforge.run.loop.sync_tokens import (
    CONTEXT_TOKENS,
    NOISE_CONTEXT_KEY,
    decode_and_score,
    make_start_tokens,
    select_sampled_tokens,
)
from haloforge.run.loop.training_prompts import TrainingPrompts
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
    """The generator's single engines, each of which is checked."""
    trainer: Trainer
    prompts: TrainingPrompts
    folder: RunFolder
    monitor: Monitor
    start_adapter: Path | None
    _served: _Served = field(default_factory=_Served)
    _in_use: asyncio.Lock = field(default_factory=asyncio.Lock)
    _keeps_gpu: bool = False
    """The trainer has kept the GPU after its turn."""
    _update_sync_s: float = 0.0
    """The time of the syncs since the last cycle ended."""
    _final_scores: _TrainerScores | None = None
    """Taken in the turn of a cycle's last update, for the check that follows it."""

    def get_delivered(self, cycle: int) -> Path | None:
        """The model that the run has after this cycle. Before any training it is the start adapter, if there is one."""
        trained = self.folder.last_trained(cycle)
        raft_start = self.folder.raft_start
        return self.locate(raft_start if raft_start.cycle == trained else Checkpoint(trained))

    def locate(self, checkpoint: Checkpoint) -> Path | None:
        """The folder of a checkpoint's weights. None: the base model."""
        return self.folder.locate(checkpoint) if checkpoint.cycle else self.start_adapter

    def get_adapter(self, cycle: int) -> Path | None:
        """The weights from which training and sampling go on after this cycle."""
        state = self.folder.training_state(self.folder.last_trained(cycle))
        return state if state.exists() else self.get_delivered(cycle)

    @asynccontextmanager
    async def trainers_turn(self, keeps_gpu: bool = False) -> AsyncIterator[None]:
        """Let the trainer work while the generator sleeps. An error ends the run, so nothing is switched back then.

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
        with self.monitor.sheet.spend("swap"):
            await self.trainer.sleep()
            await self.generator.wake()

    # ── after an update ─────────────────────────────────────────────────────────────────────────────────────────

    @asynccontextmanager
    async def pin(self, adapter: Path | None, cycle: int, scale: float | None = None) -> AsyncIterator[None]:
        """Give the requests that are made in the block this update's adapter, or a scaled copy of it.

        Without an adapter they get the weights that the cycle began with. Requests that were made before go on with
        their own adapter, so the engine has two at most.
        """
        async with self._in_use:
            await self.wake_generator()
            wanted = _Served(adapter or self.get_adapter(cycle - 1), scale)
            if wanted != self._served:
                await self._serve(wanted, cycle)
                self._served = wanted
            yield

    async def _serve(self, wanted: _Served, cycle: int) -> None:
        if wanted.adapter is None:
            if self._served.adapter:
                await self.generator.unload_adapter()
        elif wanted.scale:
            scaled = self.folder.scaled_adapter(cycle, wanted.adapter)
            scale_adapter(wanted.adapter, wanted.scale, scaled)
            await self._load(scaled, cycle)
            shutil.rmtree(scaled)
        else:
            await self._load(wanted.adapter, cycle)

    def pin_checkpoint(self, checkpoint: Checkpoint) -> AbstractAsyncContextManager[None]:
        """Like `pin`, for a checkpoint. A cycle that has not trained ends with the model that it began with."""
        has_own_weights = checkpoint.update or self.folder.cycle(checkpoint.cycle).get("trained")
        adapter = self.locate(checkpoint) if has_own_weights else self.get_delivered(checkpoint.cycle)
        return self.pin(adapter, checkpoint.cycle)

    async def _load(self, adapter: Path, cycle: int) -> None:
        began = time.monotonic()
        with self.monitor.sheet.spend("swap"):
            await self.generator.load_adapter(adapter, cycle)
        with self.monitor.sheet.spend("proofs"):
            check_tensors(await self.generator.inspect_adapter())
        self._update_sync_s += time.monotonic() - began

    # ── after a cycle ───────────────────────────────────────────────────────────────────────────────────────────

    @asynccontextmanager
    async def training_step(self, cycle: int, is_last_update: bool, keeps_gpu: bool) -> AsyncIterator[None]:
        """The trainer's turn for one update, with the scoring that the cycle's check needs before and after it."""
        # The engines score before the turn, in which they may be asleep.
        sequences = self._select_noise_sequences(cycle)
        if sequences:
            await self.wake_generator()
        with self.monitor.sheet.spend("proofs"):
            engines = await self._score_in_each_engine(sequences) if sequences else []

        async with self.trainers_turn(keeps_gpu and not is_last_update):
            if sequences:
                await self._measure_noise(sequences, engines)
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
        began = time.monotonic()
        adapter = self.get_adapter(cycle)
        assert adapter is not None, "the cycle has trained"

        with monitor.progress.during(monitor.make_stage(STAGE_NAME, cycle)), monitor.sheet.spend("proofs"):
            with monitor.sheet.spend("swap"):
                await self.generator.load_adapter(adapter, cycle)
                self._served = _Served(adapter)
            loaded = time.monotonic()
            self.folder.cycle(cycle)["swap"] = {"seconds": loaded - began, "proof": None}

            result = await self._check_served(scores)
            await self.generator.drop_previous()
            self._record_check(cycle, result, began, loaded)
            log.info("cycle %d: weights synced and checked in %.2f s", cycle, time.monotonic() - began)

    async def _check_served(self, scores: _TrainerScores | None) -> dict[str, Any]:
        """Return the record of the engine that agrees least with the trainer. Raise WeightSyncFailed if one fails."""
        tensors = await self.generator.inspect_adapter()
        if scores is None:
            return check_tensors(tensors)

        # Two things part the engine's scores from the trainer's even if all is well: other kernels, and rounding.
        new = scores.new.logprobs
        previous = scores.previous.logprobs
        rounding = math.hypot(rms_difference(new, scores.rounded.logprobs), scores.rounded.rounding)
        noise = self.folder.statistics["run"]["noise"]

        engines = await self._score_in_each_engine(scores.sequences)
        checks = [check_sync(tensors, engine, new, previous, noise, rounding) for engine in engines]
        worst = max(checks, key=lambda check: check.rms_new)
        return await self._add_decoding_check(tensors, worst.record())

    async def _add_decoding_check(self, served: ExactReport | MergedModel, result: dict[str, Any]) -> dict[str, Any]:
        """Check each engine's decoding, and add the largest difference to the record. A merged model needs none."""
        if isinstance(served, MergedModel):
            return result
        engines = await asyncio.gather(*map(decode_and_score, self.engines))
        return result | {"decoding": max(check_decoding(served.adapter, tokens) for tokens in engines)}

    def _record_check(self, cycle: int, result: dict[str, Any], began: float, loaded: float) -> None:
        entry = self.folder.cycle(cycle)
        entry["swap"] = {"seconds": loaded - began, "proof": {**result, "seconds": time.monotonic() - loaded}}
        entry.setdefault("seconds", {})["swap"] = loaded - began + self._update_sync_s
        self.folder.save()

    async def _score_in_trainer(self, cycle: int) -> _TrainerScores | None:
        """Score samples of the cycle in the trainer's turn. None: there are no tokens, or no noise to compare with."""
        sequences = self._select_sequences(cycle)
        if self.folder.statistics["run"].get("noise") is None or not sequences:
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
        return select_sampled_tokens(self.folder, cycle, self.prompts.count_samples(max(1, cycle)))

    def _select_noise_sequences(self, cycle: int) -> list[TrainingExample]:
        """Choose the samples on which the noise is measured. There are none once it is known or training has begun."""
        if self.folder.last_trained(cycle - 1) or self.folder.statistics["run"].get("noise") is not None:
            return []
        return self._select_sequences(0) or self._select_sequences(cycle)

    async def _measure_noise(self, sequences: Sequence[TrainingExample], engines: Sequence[TokenLogprobs]) -> None:
        """Record how far the two sides' scores differ while they still hold the same weights."""
        with self.monitor.sheet.spend("proofs"):
            trainer = await self.trainer.score(sequences, "current")
        noise = max(rms_difference(engine, trainer.logprobs) for engine in engines)
        self.folder.statistics["run"] |= {"noise": _find_margin(sequences) * noise, NOISE_CONTEXT_KEY: CONTEXT_TOKENS}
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
        started = time.monotonic()
        adapter = self.start_adapter or self.folder.path / "random"
        with monitor.progress.during(monitor.make_stage(STAGE_NAME, 0)), monitor.sheet.spend("proofs"):
            sequences = await make_start_tokens(self.generator, self.prompts.by_id, is_random=not self.start_adapter)
            engine_bases = await self._score_in_each_engine(sequences)
            trainer, trainer_base = await self._score_start_in_trainer(sequences, adapter)

            began = time.monotonic()
            await self.generator.load_adapter(adapter, 0)
            loaded = time.monotonic()

            tensors = await self.generator.inspect_adapter()
            engines = await self._score_in_each_engine(sequences)
            for engine_base, engine in zip(engine_bases, engines, strict=True):
                result = check_first_sync(tensors, engine_base, engine, trainer_base, trainer, _find_margin(sequences))
            result = await self._add_decoding_check(tensors, result)

            if self.start_adapter:
                await self.generator.drop_previous()
                self._record_check(0, result, began, loaded)
                self._served = _Served(adapter)
            else:
                await self.generator.unload_adapter()
                shutil.rmtree(adapter)
        log.info("the weight sync works, checked in %.2f s", time.monotonic() - started)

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
