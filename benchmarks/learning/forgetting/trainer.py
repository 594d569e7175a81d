"""Takes the most important arm that can start, trains it, and has it measured, until none is left that ends in time."""

from __future__ import annotations

import copy
import gc
import logging
import math
import random
import time
from collections.abc import Sequence
from dataclasses import asdict
from functools import cache
from typing import Any

import torch
from peft import LoraConfig, PeftModel, get_peft_model
from peft.helpers import disable_input_dtype_casting
from transformers import AutoModelForCausalLM

from benchmarks.learning.forgetting.arms import Arm
from benchmarks.learning.forgetting.folder import POLL_S, Folder, read_json, write_json
from benchmarks.learning.forgetting.losses import Row, measure_agreement, measure_drift
from benchmarks.learning.forgetting.requests import (
    DRIFT_REQUEST,
    Request,
    make_pool_requests,
    make_probe,
    submit_measurements,
)
from benchmarks.learning.forgetting.training import GetPool, train
from haloforge.core.files import make_folder
from haloforge.data.retrieval import write_reference
from haloforge.model.rendering import load_tokenizer, render_example
from haloforge.trainer.targets import find_linear_layers

log = logging.getLogger(__name__)

MEMORY_BYTES = 6_400_000_000
"""The most that torch may take of the GPU for one trainer."""
LORA_ALPHA = 32
ANSWERING_S = 30
"""An arm must be trained this long before the deadline, for the sampler to answer its sets."""
FIRST_STEP_S = 0.15
"""The guess at the time of a step, until the trainer has finished an arm."""
LOOK_AHEAD = 4
"""An arm with a pool starts only among this many next arms, or the first pool's arms would occupy all trainers."""
SAMPLING_ROUNDS = 2
"""How often an arm that trains on its own samples draws new ones."""


class Trainer:
    def __init__(self, folder: Folder, model: str, deadline: float) -> None:
        """`deadline` is a time of `time.time`."""
        self._folder = folder
        self._deadline = deadline
        self._base = load_base(model)
        self._modules = find_linear_layers(model, trust_remote_code=False).names
        self._library = render_library(folder, model)
        self._pools = make_pool_requests(folder)
        self._step_s = FIRST_STEP_S
        self._unexamined: dict[Arm, Any] = {}
        """The trained models whose drift and agreement still need answers from the sampler."""

    def work(self, arms: Sequence[Arm]) -> None:
        log.info("the trainer is ready")
        while True:
            self._examine_models()
            open_arms = [arm for arm in arms if self._is_open(arm)]
            if not open_arms and not self._unexamined:
                return

            candidates = open_arms[:LOOK_AHEAD] + [arm for arm in open_arms if not arm.pool]
            arm = next((arm for arm in candidates if self._can_start(arm)), None)
            if arm is None:
                time.sleep(POLL_S)
            elif self._claim(arm):
                self._attempt(arm)

    def _is_open(self, arm: Arm) -> bool:
        if not arm.epochs or (self._folder.claims / arm.name).exists():
            return False
        training_s = self._step_s * self._weigh(arm)
        return time.time() + training_s + ANSWERING_S < self._deadline

    def _weigh(self, arm: Arm) -> float:
        """Return the arm's length in plain steps. On a GPU, a small model's passes take the time, and not its rows."""
        steps = arm.count_steps(len(self._library))
        if arm.pool == "own":
            return 4 * steps  # its steps need two passes, and it waits for its samples
        return steps if arm.loss == "cross-entropy" else 1.4 * steps

    def _can_start(self, arm: Arm) -> bool:
        if arm.continues and not (self._folder.adapters / arm.continues).exists():
            return False
        return arm.pool not in self._pools or self._pools[arm.pool].is_answered(self._folder)

    def _claim(self, arm: Arm) -> bool:
        try:
            (self._folder.claims / arm.name).mkdir(parents=True)
        except FileExistsError:
            return False
        return True

    def _attempt(self, arm: Arm) -> None:
        try:
            self._train(arm)
        except Exception:
            log.exception("%s failed", arm.name)

        gc.collect()
        if torch.cuda.is_available():
            # After a fault of the device this raises, so the process is replaced before it spoils further arms.
            torch.cuda.synchronize()

    def _train(self, arm: Arm) -> None:
        log.info("training %s", arm.name)
        start_time = time.monotonic()
        model = self._make_model(arm)
        # Autocast computes in bfloat16 anyway, so PEFT's copy of each input in float32 would be wasted.
        with disable_input_dtype_casting(model):
            token_passes = train(arm, model, self._base, self._library, self._provide_pool(arm, model))
        self._save(model, arm.name)
        seconds = time.monotonic() - start_time
        self._step_s = seconds / self._weigh(arm)

        record = {"settings": asdict(arm), "token_passes": token_passes, "seconds": round(seconds, 1)}
        if arm.continues:
            record["token_passes"] += read_json(self._folder.records / f"{arm.continues}.json")["token_passes"]
        make_probe(arm).submit(self._folder)
        submit_measurements(self._folder, arm)
        write_json(self._folder.records / f"{arm.name}.json", record)
        self._unexamined[arm] = model
        log.info("trained %s: %d steps in %.0f s", arm.name, arm.count_steps(len(self._library)), seconds)

    def _make_model(self, arm: Arm) -> Any:
        """Return a model that shares the base's weights. Switching an adapter off would take as long as a pass."""
        shared = {id(weight): weight for weight in self._base.parameters()}
        twin = copy.deepcopy(self._base, shared)
        if arm.continues:
            return PeftModel.from_pretrained(twin, str(self._folder.adapters / arm.continues), is_trainable=True)

        torch.manual_seed(arm.seed)
        config = LoraConfig(
            task_type="CAUSAL_LM", r=arm.rank, lora_alpha=LORA_ALPHA, target_modules=list(self._modules)
        )
        return get_peft_model(twin, config)

    def _save(self, model: Any, name: str) -> None:
        with make_folder(self._folder.adapters / name, sync=False) as unfinished:
            model.save_pretrained(str(unfinished), save_embedding_layers=False)

    def _provide_pool(self, arm: Arm, model: Any) -> GetPool:
        if arm.pool == "own":
            return self._provide_own_samples(arm, model)

        rows = []
        if arm.pool:
            # As in haloforge's replay, cross-entropy gets no answer that was cut off.
            rows = self._read_rows(self._pools[arm.pool], only_ended=arm.loss == "cross-entropy")
            if not rows:
                raise ValueError(f"no answer in the pool {arm.pool} has ended")
            random.Random(arm.seed).shuffle(rows)
        return lambda step: rows

    def _provide_own_samples(self, arm: Arm, model: Any) -> GetPool:
        round_steps = math.ceil(arm.count_steps(len(self._library)) / SAMPLING_ROUNDS)
        count = math.ceil(round_steps * arm.general_rows)

        @cache
        def sample(round_number: int) -> list[Row]:
            name = f"{arm.name}.round{round_number}"
            self._save(model, name)
            request = Request(name, "wide", -1, adapter=name, temperature=1.0, start=round_number * count, count=count)
            request.submit(self._folder)
            while not request.is_answered(self._folder):
                time.sleep(POLL_S)
            return self._read_rows(request)

        return lambda step: sample(step // round_steps)

    def _read_rows(self, request: Request, only_ended: bool = False) -> list[Row]:
        rows = read_json(request.locate_answers(self._folder))
        return [Row(row["prompt"], row["answer"]) for row in rows if row["ended"] or not only_ended]

    def _examine_models(self) -> None:
        """Add to the records how far each model has drifted, and whether the engine has answered as it would."""
        if not DRIFT_REQUEST.is_answered(self._folder):
            return

        for arm in list(self._unexamined):
            file = self._folder.records / f"{arm.name}.json"
            record = read_json(file)
            model = self._unexamined[arm]
            if "drift" not in record:
                record["drift"] = measure_drift(model, self._base, self._read_rows(DRIFT_REQUEST))
                write_json(file, record)

            probe = make_probe(arm)
            if probe.is_answered(self._folder):
                record["agreement"] = measure_agreement(model, self._base, self._read_rows(probe))
                write_json(file, record)
                del self._unexamined[arm]
                log.info("%s: drift %.4f, engine agrees on %.3f", arm.name, record["drift"], record["agreement"])


def load_base(model: str) -> Any:
    torch.set_num_threads(1)
    if not torch.cuda.is_available():
        return AutoModelForCausalLM.from_pretrained(model, dtype=torch.float32).requires_grad_(False)

    torch.backends.cuda.enable_cudnn_sdp(False)  # it plans anew for every length
    total_bytes = torch.cuda.get_device_properties(0).total_memory
    torch.cuda.set_per_process_memory_fraction(min(1.0, MEMORY_BYTES / total_bytes))
    return AutoModelForCausalLM.from_pretrained(model, dtype=torch.bfloat16).requires_grad_(False).to("cuda")


def render_library(folder: Folder, model: str) -> list[Row]:
    tokenizer = load_tokenizer(model)
    rows = []
    for task in folder.read_tasks("library"):
        question, answer = write_reference(task)
        rows.append(Row(*render_example(tokenizer, question.text, answer.text)))
    return rows
