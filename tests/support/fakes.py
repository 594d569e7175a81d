"""List-backed fakes at the loop's three ports, and small records to feed it."""

from __future__ import annotations

import json
import shutil
import zipfile
import zlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from haloforge.core.records import (
    COMPILED,
    PASSED,
    SCORED,
    UNDECIDED,
    WRONG_ANSWER,
    Answer,
    Case,
    Sample,
    SampleRequest,
    Task,
    TrainingExample,
    VerifiedSample,
    VerifyResult,
)
from haloforge.engine.sync_check import ExactReport
from haloforge.run.loop.protocols import UPDATE_REPORT_FILE
from haloforge.trainer.model_trainer import AVERAGE_FOLDER, OPTIMIZER_FILE
from haloforge.trainer.plan import CyclePart


def prompt(id: str, checks: bool = True) -> Task:
    return Task(id=id, text=f"task {id}", language="c", cases=(Case("1", "1"),) if checks else ())


def judged(
    prompt_id: str,
    index: int,
    status: str = PASSED,
    reward: float | None = None,
    code: str | None = None,
    finish_reason: str = "stop",
) -> VerifiedSample:
    """A sample of `prompt_id` with the verdict `status`; its program is its own unless `code` is given."""
    text = code if code is not None else f"program {prompt_id} {index}"
    if reward is None and status not in UNDECIDED:
        reward = {PASSED: 1.0, COMPILED: 0.5, WRONG_ANSWER: 0.7}.get(status, 0.0)
    sample = Sample(f"1/{prompt_id}/{index}", prompt_id, 1, index, text, (1, 2), (3, 4), finish_reason)
    return VerifiedSample(sample, VerifyResult(status in (PASSED, COMPILED), reward, status=status, code=text))


class CutOff(Exception):
    """Stands for whatever ends a run from outside."""


RANDOM = 0.7
"""What an adapter of random weights does to every score."""


class FakeGenerator:
    """Answers `good` for the share of requests that grows with each loaded adapter; counts what it is asked."""

    def __init__(self, answer: Callable[[SampleRequest, int], str] | None = None) -> None:
        self.answer = answer or (lambda request, served: "good" if request.seed % 4 <= served else "bad")
        self.requests: list[SampleRequest] = []
        self.loaded: list[int] = []
        self.fail_after: int | None = None
        self.random = False

    async def sample(self, request: SampleRequest) -> Sample:
        if request.id.startswith("check/"):  # for the sync check
            prompt_ids, ids = tuple(request.task.text.encode()), (120,) * request.max_new_tokens
            logprobs = (self.get_logprob(),) * len(ids)
            return Sample(request.id, request.task.id, 0, 0, "x", prompt_ids, ids, "length", logprobs=logprobs)
        if self.fail_after is not None and len(self.requests) >= self.fail_after:
            raise CutOff
        self.requests.append(request)
        text = f"{self.answer(request, self.served)} {request.index}"
        tokens = tuple(text.encode())
        return Sample(
            request.id,
            request.task.id,
            request.cycle,
            request.index,
            text,
            tuple(request.task.text.encode()),
            tokens,
            "stop",
            request.seed,
            request.temperature,
        )

    async def score(self, sequences: Sequence[TrainingExample], adapter: str = "current") -> list[tuple[float, ...]]:
        logprob = -0.5 if adapter == "none" else self.get_logprob()
        return [(logprob,) * len(s.token_ids) for s in sequences]

    def get_logprob(self) -> float:
        return -0.5 - (RANDOM if self.random else 0.1 * self.served)

    @property
    def served(self) -> int:
        """The cycle whose adapter was loaded last; 0 is the start point."""
        return self.loaded[-1] if self.loaded else 0

    async def load_adapter(self, folder: Path, cycle: int) -> None:
        self.random = folder.name == "random"
        if not self.random:
            self.loaded.append(cycle)

    async def unload_adapter(self) -> None:
        if not self.random:
            self.loaded.append(0)
        self.random = False

    async def sleep(self) -> None:
        pass

    async def wake(self) -> None:
        pass

    async def inspect_adapter(self) -> ExactReport:
        return ExactReport(adapter=f"cycle-{self.served}", matched=28)

    async def drop_previous(self) -> None:
        pass


class FakeVerifier:
    """`good …` passes, all else is a wrong answer; counts what it is asked."""

    slots = 2

    def __init__(self) -> None:
        self.asked: list[str] = []
        self.batches: list[list[str]] = []

    async def verify(self, sample: Sample, prompt: Task) -> VerifyResult:
        self.asked.append(sample.id)
        good = sample.text.startswith("good")
        status = PASSED if good else WRONG_ANSWER
        return VerifyResult(good, 1.0 if good else 0.7, status=status, code=sample.text, cpu_s=0.01)

    async def score_batch(self, answers: Sequence[Answer]) -> list[VerifyResult]:
        """As a reward function, it gives `good …` −1, and all else −5."""
        self.asked += [answer.id for answer in answers]
        self.batches.append([answer.id for answer in answers])
        rewards = [-1.0 if answer.text.startswith("good") else -5.0 for answer in answers]
        return [
            VerifyResult(True, reward, status=SCORED, level="custom", trust="custom", code=answer.text)
            for answer, reward in zip(answers, rewards, strict=True)
        ]

    def busy_seconds(self) -> dict[str, float]:
        return {"verifier-0": 0.01 * len(self.asked)}


@dataclass
class FakeScores:
    logprobs: list[tuple[float, ...]]
    rounding: float = 0.0


class FakeTrainer:
    """Writes adapter folders whose content tells what they were trained on."""

    averages = False
    """Whether an update also writes an average, whose content differs in the last bit."""

    def __init__(self) -> None:
        self.updates: list[tuple[int, list[str], float]] = []
        self.parts: list[CyclePart | None] = []
        self.history = 0
        """What the current adapter has learned so far, as a number."""
        self.restored: tuple[Path | None, Path | None] | None = None
        self.cycle = 0
        self.random = False

    async def write_random_adapter(self, into: Path) -> None:
        self.random = True
        write_adapter(into, 1)

    async def sleep(self) -> None:
        pass

    async def wake(self) -> None:
        pass

    async def restore(self, current: Path | None, previous: Path | None) -> None:
        self.random = False
        self.restored = (current, previous)
        self.cycle = int(current.name.split("_")[1]) if current else 0
        self.history = read_adapter(current) if current else 0

    async def update(
        self,
        examples: Sequence[TrainingExample],
        learning_rate: float,
        seed: int,
        cycle: int,
        into: Path,
        on_log: Callable[[Mapping[str, float]], None],
        part: CyclePart | None = None,
    ) -> None:
        self.cycle = cycle
        self.parts.append(part)
        log = [
            {"step": n, "epoch": n / len(examples), "train_loss": 2 - n / len(examples), "learning_rate": learning_rate}
            for n in range(1, len(examples) + 1)
        ]
        for row in log:
            on_log({**row, "steps": len(log)})
        self.updates.append((cycle, [e.id for e in examples], learning_rate))
        shutil.rmtree(into, ignore_errors=True)
        if examples:
            self.history = zlib.crc32(repr((self.history, [(e.id, e.weight) for e in examples])).encode())
        write_adapter(into, self.history)
        if part and self.averages:
            write_adapter(into / AVERAGE_FOLDER, self.history ^ 1)
        if part:
            with zipfile.ZipFile(into / OPTIMIZER_FILE, "w") as archive:  # as torch.save writes one
                archive.writestr("state", f"{part.number}")
        (into / UPDATE_REPORT_FILE).write_text(
            json.dumps(
                {
                    "trained": bool(examples),
                    "optimizer_steps": len(examples),
                    "epochs": 1,
                    "loss_before": 2.0,
                    "loss_after": 1.0,
                    "entropy_before": self.get_entropy(cycle - 1),
                    "entropy": self.get_entropy(cycle),
                    "weight_change": 0.1,
                    "learning_rate": learning_rate,
                    "notices": [],
                    "log": log,
                }
            )
        )

    def get_entropy(self, cycle: int) -> float:
        return 0.5

    async def score(self, sequences: Sequence[TrainingExample], adapter: str) -> FakeScores:
        moved = 0.1 * (self.cycle - (adapter == "previous"))
        if adapter == "none" or self.random:
            moved = 0.0 if adapter == "none" else RANDOM
        return FakeScores([tuple(-0.5 - moved - 0.001 for _ in s.token_ids) for s in sequences])


def read_adapter(folder: Path) -> int:
    return int.from_bytes((folder / "adapter_model.safetensors").read_bytes()[-4:], "little")


def write_adapter(folder: Path, content: int) -> None:
    """A complete adapter folder of one tensor, in the format of safetensors."""
    folder.mkdir(exist_ok=True)
    (folder / "adapter_config.json").write_text(json.dumps({"peft_type": "LORA", "lora_alpha": 10}))
    header = json.dumps({"t": {"dtype": "U32", "shape": [1], "data_offsets": [0, 4]}}).encode()
    body = len(header).to_bytes(8, "little") + header + content.to_bytes(4, "little")
    (folder / "adapter_model.safetensors").write_bytes(body)
