"""The run folder of RAFT: its statistics, its rows of samples and verdicts, and its adapters.

A lock allows one writer at a time. Rows are appended and flushed one by one, so that a killed run
loses at most the row that was being written; whole files are written aside and renamed.

The writer is the driver. An adapter's folder contains the report of its training, so the two appear together.
Stored keys keep the words of format 1: `swap` is the weight sync, `proof` its check, `help` the few-shot context and
`openings` are prefills.
"""

from __future__ import annotations

import dataclasses
import json
import logging
import shutil
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Literal, NamedTuple, NotRequired, TypedDict, cast

from haloforge.core.files import RowFile
from haloforge.core.fingerprints import fingerprint
from haloforge.core.ownership import has_content
from haloforge.core.records import ImageFile, Sample, Seen, VerifyResult
from haloforge.progress.time_sheet import TimeSheet
from haloforge.run.folders import layouts
from haloforge.run.folders.output import CONFIG_FILE, OutputFolder

log = logging.getLogger("haloforge")

STATISTICS_FILE = layouts.RAFT.record
# Each pair names a cycle's file of samples and its file of verdicts, as `RunFolder.rows` takes them.
TRAINING_FILES = ("samples", "verified")
EVALUATION_FILES = ("eval_samples", "eval_verified")
VALIDATION_FILES = ("validation_samples", "validation_verified")
FORECAST_FILES = ("forecast_samples", "forecast_verified")
RECHECK_FILES = ("recheck_samples", "recheck_verified")
VALIDATION_SET = "validation"
"""A held-out set of this name validates, so that no training prompt has to."""


class StageSeconds(TypedDict, total=False):
    """How long the stages of a cycle took, in seconds. Of a stage that was interrupted, only the last part counts."""

    generate: float
    """The time in which at least one request ran in the engine, as the driver sees it."""
    verify: float
    """Busy time of the busiest verifier."""
    generate_and_verify: float
    """The time from the first request to the last verdict. Generating and verifying overlap."""
    train: float
    updates: float
    """The wall-clock time of all updates, in which the stages above may overlap."""
    swap: float
    """The time of the weight syncs, without the check that follows the last one."""
    evaluate: float
    validate: float


class Evaluation(TypedDict, total=False):
    """Figures of one held-out set. A figure is absent where no such sample has a verdict."""

    prompts: int
    criterion: str
    """What solves a prompt: passed (its tests) | compiled (it has none) | mixed."""
    greedy: float
    """Share of the prompts that greedy decoding solves."""
    greedy_ci: float | None
    """Half width of the 95% interval over the prompts; None for a single prompt."""
    pass_at_1: float
    """Mean share of solved samples at temperature 1, over the prompts."""
    pass_at_1_ci: float | None
    greedy_lenient: float
    """The greedy share if the presentation of a query's rows is forgiven; SQL only."""
    greedy_with_help: float
    """The greedy share with the few-shot context before each prompt; cycle 0 only."""
    temperatures: dict[str, float]
    """The share of solved samples at other temperatures, such as "0.3"; cycle 0 only."""
    refused: dict[str, int]
    """See `CycleEntry.refused`."""


class SyncRecord(TypedDict):
    """The weight sync of a cycle's final adapter."""

    seconds: float
    proof: dict[str, Any] | None
    """The fields of `SyncCheck`, `tensors` (how many are served) and `seconds`; None until checked."""


class CycleEntry(TypedDict, total=False):
    """One entry of `cycles` in raft_statistics.json. Each stage adds its keys when it ends.

    Cycle 0 measures the start point, so it has only `cycle`, `eval`, `seconds`, `entropy` and `complete`, and `swap`
    where the run starts from an adapter. Rates leave out samples without a decided verdict (`unknown`, `infra_error`)
    and are None where nothing is left.
    """

    cycle: int
    complete: bool
    """Whether every stage has ended."""
    seconds: StageSeconds
    warnings: list[str]
    """Warnings of the cycle, which are also in the log."""
    references: Literal["tried", "kept", "dropped"]
    """Present if the cycle trains on references instead of samples. Later cycles start from it unless it is dropped."""

    # generate and verify
    samples: int
    verified: int
    """Samples with a decided verdict."""
    criterion: str
    """What solves a prompt: passed (its tests) | compiled (it has none) | mixed."""
    pass_rate: float | None
    """Share of the verified samples that solve their prompt."""
    compile_rate: float | None
    """Share of the verified programs that compile; None where answers are no programs."""
    undecided_because: str
    """The commonest reason for samples to have no decided verdict."""
    statuses: dict[str, int]
    """Samples by the status of their verdict."""
    verified_by: dict[str, int]
    """Samples by the node that verified them; verdicts from the cache are left out."""
    levels: dict[str, int]
    """Samples by the sandbox's level."""
    refused: dict[str, int]
    """Samples by prompt whose Python tests wanted more than plain data, where no sample passed."""
    finish_reasons: dict[str, int]
    """Samples by why they ended, such as stop or length."""
    prompts_solved: int
    outcomes: dict[str, int]
    """The numbers of prompts that their samples solve `always`, `sometimes` and `never`."""
    distinct_solutions: int
    """Different right programs among the samples."""
    timeout_share: float | None
    """Share of the verifiers' CPU time that went into time-outs."""
    tokens: int
    """Sampled tokens."""
    tokens_per_s: float | None
    """Tokens generated per second of `seconds.generate`."""
    overlap: float | None
    """`seconds.generate_and_verify` ÷ the larger of `generate` and `verify`; 1 is a perfect overlap."""

    # select
    kept: int
    """Samples to train on."""
    kept_distinct: int
    selection: str
    """raft.selection, such as per_prompt, or uniform for a control."""
    left_out: dict[str, int]
    """Samples that were not kept, by the reason (haloforge/run/reports/skip_reasons.py has them in words)."""

    # train (from the update_report.json beside the adapter)
    trained: bool
    """False where nothing was kept: the model stayed as it was."""
    updates: int
    """The number of updates that trained the model."""
    optimizer_steps: int
    epochs: int
    loss_before: float
    """Mean loss per completion token of the kept samples, in nats, on some of them, before their update."""
    loss_after: float
    """The mean loss of the same samples after their update."""
    weight_change: float
    """L2 norm of the change of all trained weights ÷ their L2 norm before."""
    learning_rate: float
    notices: list[str]
    """Changes that the trainer made to the plan, with the reasons."""

    # sync and evaluate (no sync where nothing was trained)
    swap: SyncRecord
    entropy: float
    """Mean entropy of the next token's distribution on some of the kept samples, after their update, in nats."""
    eval: dict[str, Evaluation]
    """Figures by held-out set."""
    eval_unfinished: int
    """The number of held-out prompts that `eval` lacks, because the deadline came."""
    validation: float
    """The greedy share of the validation prompts, in a run that learns from references."""
    eval_update: int
    """In a cycle that is not complete, the update after which `eval` was measured."""
    earlier_evals: dict[str, dict[str, Evaluation]]
    """The figures that were measured within the cycle before, by update."""


class UpdateEntry(TypedDict):
    """A row of cycle_N_updates.jsonl: one of a cycle's updates."""

    update: int
    """Counts from 1 within the cycle."""
    prompts: dict[str, int]
    """The number of samples by prompt id."""
    openings: dict[str, str]
    """The prefill by prompt id (`raft.prefill_from_reference`)."""
    solved: dict[str, int]
    """The number of solving samples that ended in this update, by prompt id. Prompts without any are left out."""
    kept: int
    """Samples that were chosen for training, in this update or with a later one (`raft.min_prompts`)."""
    kept_distinct: int
    left_out: dict[str, int]
    tokens: int
    seconds: StageSeconds
    report: dict[str, Any]
    """The trainer's report, with its log rows; empty where the model stayed as it was."""
    unended: NotRequired[int]
    """Samples of these prompts that were paused or cut off."""
    undone: NotRequired[str]
    """The harm that these samples showed. The update's adapter is then a copy of an earlier one."""
    observed: NotRequired[dict[str, int]]
    """Counts of the answers' lengths and forms, from which later updates are steered."""
    decided: NotRequired[dict[str, Any]]
    """The `stop`, `budget`, `max_tokens`, `temperature` and `exploration_scale` of this update's samples."""


class Statistics(TypedDict):
    """raft_statistics.json."""

    schema: int
    run: dict[str, Any]
    """What the run is: `identity` (settings and digests), `name`, `base`, `noise` (nats per token), `left_out`,
    `validation` (prompt ids), `validation_is_held_out`, `best_update` (if `final_model` is from within its cycle) and
    `seconds` (haloforge.progress.time_sheet)."""
    best_cycle: int | None
    """0: the start point. None: nothing was trained."""
    cycles: list[CycleEntry]


class Checkpoint(NamedTuple):
    cycle: int
    update: int | None = None
    """The update after which the model was measured within its cycle. None: the cycle's end."""


class RunFolder(OutputFolder):
    """All reading and writing of one run's folder."""

    LAYOUT = layouts.RAFT
    SPARED_FILES = (STATISTICS_FILE, CONFIG_FILE)

    def __init__(self, path: Path) -> None:
        super().__init__(path)
        self.statistics: Statistics = {"schema": 1, "run": {}, "best_cycle": None, "cycles": []}

    @classmethod
    def read(cls, path: Path) -> RunFolder:
        """Open a run folder for reading, without taking its lock."""
        folder = cls(path)
        folder.load()
        return folder

    def load(self) -> None:
        """Read the stored statistics, if there are any."""
        if (self.path / STATISTICS_FILE).exists():
            self.statistics = json.loads(self.read_text(STATISTICS_FILE))

    def list_foreign_entries(self) -> list[Path]:
        """Also lists a `final_model` that somebody has put in the place of the run's link."""
        foreign = super().list_foreign_entries()
        model = self.path / "final_model"
        if not foreign and has_content(model) and not model.is_symlink() and not self._is_copy_of_best(model):
            return [model]
        return foreign

    def _is_copy_of_best(self, model: Path) -> bool:
        """Whether a folder has the files of the best checkpoint, as after a copy of the run that followed links."""
        run = RunFolder.read(self.path)
        if run.statistics["best_cycle"] is None or not model.is_dir():
            return False
        if run.best.cycle:
            original = run.locate(run.best)
            return original.is_dir() and fingerprint(model) == fingerprint(original)
        return fingerprint(model) in run.statistics["run"].get("identity", {}).get("start_digest", "").split()

    def rows(self, cycle: int, name: str) -> RowFile:
        return RowFile(self.path / f"cycle_{cycle}_{name}.jsonl")

    def cycle(self, number: int) -> CycleEntry:
        """The statistics of a cycle, created where there are none yet; change it, then `save()`."""
        for entry in self.statistics["cycles"]:
            if entry["cycle"] == number:
                return entry
        new: CycleEntry = {"cycle": number}
        self.statistics["cycles"].append(new)
        self.statistics["cycles"].sort(key=lambda e: e["cycle"])
        return new

    def last_trained(self, cycle: int) -> int:
        """The last cycle up to this one whose training counts; 0: there is none, so the start point is served."""
        trained = (e["cycle"] for e in self.statistics["cycles"] if e.get("trained") and not is_dropped(e))
        return max((number for number in trained if number <= cycle), default=0)

    def has_begun(self, cycle: int) -> bool:
        return self.rows(cycle, "updates").path.exists()

    @property
    def reference_cycles(self) -> dict[int, str]:
        """What became of each cycle on references. They are the run's first."""
        return {entry["cycle"]: entry["references"] for entry in self.statistics["cycles"] if "references" in entry}

    @property
    def has_kept_references(self) -> bool:
        return "kept" in self.reference_cycles.values()

    def list_sampled_cycles(self, before: int) -> range:
        """The cycles before this one that trained on the model's own samples."""
        return range(1 + len(self.reference_cycles), before)

    def list_validation(self) -> list[str]:
        """The ids of the prompts that choose `final_model` in a run that tries references."""
        return list(self.statistics["run"].get("validation", []))

    def list_set_aside(self) -> list[str]:
        """The ids of the training prompts that validate instead of being trained on."""
        return [] if self.statistics["run"].get("validation_is_held_out") else self.list_validation()

    def save(self) -> None:
        self.write_json(STATISTICS_FILE, self.statistics)

    def save_seconds(self, sheet: TimeSheet) -> None:
        """Save the statistics with the run's time sheet so far."""
        self.statistics["run"]["seconds"] = sheet.read()
        self.save()

    def final(self, cycle: int) -> Path:
        return self.path / f"cycle_{cycle}_final"

    def training_state(self, cycle: int) -> Path:
        """The cycle's last adapter with its optimizer, if the next cycle continues these and not the final one."""
        return self.path / f"cycle_{cycle}_state"

    def remove_training_states(self, cycles: Iterable[int]) -> None:
        """Each is renamed first, because half of one would make its cycle count as damaged."""
        for state in filter(Path.exists, map(self.training_state, cycles)):
            shutil.rmtree(aside := self.path / ".removed", ignore_errors=True)
            shutil.rmtree(state.rename(aside))

    def update_adapter(self, cycle: int, update: int) -> Path:
        return self.path / f"cycle_{cycle}_update_{update}"

    def locate(self, checkpoint: Checkpoint) -> Path:
        cycle, update = checkpoint
        return self.path / f"cycle_{cycle}_at_{update}" if update else self.final(cycle)

    @property
    def best(self) -> Checkpoint:
        """The checkpoint that `final_model` is."""
        return Checkpoint(self.statistics["best_cycle"] or 0, self.statistics["run"].get("best_update"))

    def evaluation_rows(self, checkpoint: Checkpoint) -> list[RowFile]:
        """The files of a checkpoint's held-out samples and verdicts. A cycle's newest have no suffix."""
        cycle, update = checkpoint
        suffix = f"_at_{update}" if update and update != self.cycle(cycle).get("eval_update") else ""
        return [self.rows(cycle, name + suffix) for name in EVALUATION_FILES]

    def validation_rows(self, checkpoint: Checkpoint) -> list[RowFile]:
        suffix = f"_at_{checkpoint.update}" if checkpoint.update else ""
        return [self.rows(checkpoint.cycle, name + suffix) for name in VALIDATION_FILES]

    def list_checkpoints(self) -> dict[Checkpoint, float | None]:
        """List the start point and the trained models in order, each with its greedy rate on the first held-out set."""
        found: dict[Checkpoint, dict[str, Evaluation]] = {}
        for entry in self.statistics["cycles"]:
            cycle = entry["cycle"]
            found |= {Checkpoint(cycle, int(at)): sets for at, sets in entry.get("earlier_evals", {}).items()}
            has_ended = entry.get("trained") and entry.keys() & {"complete", "eval"} and not is_dropped(entry)
            if not cycle or has_ended or "eval_update" in entry:
                found[Checkpoint(cycle, entry.get("eval_update"))] = get_whole_figures(entry)
        return {
            one: next(iter(sets.values())).get("greedy") if sets else None
            for one, sets in found.items()
            if not one.update or self.locate(one).exists()
        }

    @property
    def is_mid_cycle(self) -> bool:
        """Whether the run has opened a cycle that it has not completed."""
        complete = max((entry["cycle"] for entry in self.statistics["cycles"] if entry.get("complete")), default=-1)
        return self.has_begun(complete + 1) or (complete < 0 and bool(self.statistics["cycles"]))

    def scaled_adapter(self, cycle: int, whole: Path) -> Path:
        """The copy of an adapter that explores. It is removed with the updates' adapters."""
        return self.path / f"cycle_{cycle}_update_scaled_{whole.name}"

    def read_updates(self, cycles: Iterable[int]) -> list[UpdateEntry]:
        return [cast(UpdateEntry, row) for cycle in cycles for row in self.rows(cycle, "updates").read()]

    def remove_update_adapters(self, cycle: int) -> None:
        for folder in self.path.glob(f"cycle_{cycle}_update_*"):
            shutil.rmtree(folder)

    def list_greedy_rates(self) -> list[tuple[int, float]]:
        """List each evaluated cycle that is not dropped with its greedy rate on the first held-out set."""
        measured = [entry for entry in self.statistics["cycles"] if get_whole_figures(entry) and not is_dropped(entry)]
        first_sets = {entry["cycle"]: next(iter(entry["eval"].values())) for entry in measured}
        return [(cycle, figures["greedy"]) for cycle, figures in first_sets.items() if "greedy" in figures]

    def link(self, name: str, target: Path) -> None:
        """Point `name` at a folder: a relative link inside the run folder, an absolute one outside."""
        aside = self.path / f".{name}.link"
        aside.unlink(missing_ok=True)
        inside = target.parent == self.path
        aside.symlink_to(target.name if inside else target.absolute(), target_is_directory=True)
        current = self.path / name
        if current.is_dir() and not current.is_symlink():
            # `open` has accepted it as a copy of a checkpoint, but it may have changed since.
            kept = current.with_name(f"{name}.before-{time.strftime('%Y%m%d-%H%M%S')}")
            current.rename(kept)
            log.warning("%s was a folder, not the run's link; it is now %s", current, kept)
        aside.replace(current)

    def unlink(self, name: str) -> None:
        """Remove a link of `link`, if it is there."""
        if (self.path / name).is_symlink():
            (self.path / name).unlink()


def get_whole_figures(entry: CycleEntry) -> dict[str, Evaluation]:
    """The held-out figures, unless they are of only some prompts, and so compare with no other cycle's."""
    return {} if "eval_unfinished" in entry else entry.get("eval", {})


def is_dropped(entry: CycleEntry) -> bool:
    return entry.get("references") == "dropped"


def _read_fields(record: Sample | VerifyResult) -> dict[str, Any]:
    """Return the record's fields as a dict, without the deep copy of every token that `dataclasses.asdict` makes."""
    return {name: getattr(record, name) for name in record.__dataclass_fields__}


def make_sample_row(sample: Sample, prompt_text: str) -> dict[str, Any]:
    row = _read_fields(sample)
    row["completion"] = row.pop("text")
    row["seen"] = sample.seen and dataclasses.asdict(sample.seen)
    for name in ("seen", "bare_prompt_token_ids", "logprobs"):
        if row[name] is None:
            del row[name]
    return {"id": row.pop("id"), "prompt": prompt_text, **row}


def parse_sample_row(row: dict[str, Any]) -> Sample:
    fields = {f.name: row[f.name] for f in dataclasses.fields(Sample) if f.name in row}
    fields["text"] = row["completion"]
    fields["prompt_token_ids"] = tuple(row["prompt_token_ids"])
    fields["token_ids"] = tuple(row["token_ids"])
    fields |= {name: tuple(row[name]) for name in ("bare_prompt_token_ids", "logprobs") if row.get(name)}
    if seen := row.get("seen"):
        fields["seen"] = Seen(tuple(ImageFile(**image) for image in seen["images"]), tuple(seen["token_ids"]))
    return Sample(**fields)


def make_verdict_row(sample: Sample, prompt_text: str, result: VerifyResult) -> dict[str, Any]:
    return {"id": sample.id, "prompt": prompt_text, "completion": sample.text, **_read_fields(result)}


def parse_verdict_row(row: dict[str, Any]) -> VerifyResult:
    return VerifyResult(**{f.name: row[f.name] for f in dataclasses.fields(VerifyResult) if f.name in row})
