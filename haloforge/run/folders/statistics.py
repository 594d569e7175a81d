"""What raft_statistics.json and cycle_N_updates.jsonl hold, key by key.

Some stored keys have words of their own: `swap` is the weight sync, `proof` its check, `help` the few-shot context and
`openings` are prefills. `clear_loss` is a significant regression, and `undone` a rollback.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Literal, NamedTuple, NotRequired, Required, TypedDict

from haloforge import migrations
from haloforge.judge.api.provenance import Provenance
from haloforge.stats.interval import Interval

SAMPLES_PER_REFERENCE = 4
"""In the run's sample count, a reference counts as this many samples: every reference is trained on, most samples are
not."""
REWARD = "reward"
"""The criterion when a reward function scores the samples. Pass rates are then replaced by mean rewards, and a training
sample counts as solved if its reward is above its prompt's mean."""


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
    """The metrics of one held-out set. A metric is absent if no sample of its kind has a verdict."""

    prompts: int
    criterion: str
    """What solves a prompt: passed (its tests) | compiled (it has none) | mixed. Or REWARD."""
    greedy: float
    """Share of the prompts that greedy decoding solves."""
    greedy_ci: float | None
    """Half of the width of the interval in `intervals`."""
    pass_at_1: float
    """Mean share of solved samples at temperature 1, over the prompts."""
    pass_at_1_ci: float | None
    intervals: dict[str, Interval | None]
    """The ends of the 95% intervals of `greedy` and `pass_at_1`."""
    unscored: float
    """The share of greedy answers without a score; absent if 0. evaluation/abstention.py says how they count."""
    greedy_lenient: float
    """The greedy share if the presentation of a query's rows is ignored; SQL only."""
    greedy_with_help: float
    """The greedy share with the few-shot context before each prompt; cycle 0 only."""
    temperatures: dict[str, float]
    """The share of solved samples at other temperatures, such as "0.3"; cycle 0 only."""


Metric = Literal["greedy", "pass_at_1"]


class SyncRecord(TypedDict):
    """The weight sync of a cycle's final adapter."""

    seconds: float
    proof: dict[str, Any] | None
    """The fields of `SyncCheck`, `tensors` (how many are served) and `seconds`; None until checked."""


class HeldOutFigures(TypedDict, total=False):
    """What was measured of one model on the held-out sets."""

    eval: dict[str, Evaluation]
    """Figures by held-out set."""
    eval_unfinished: int
    """The number of held-out prompts that `eval` lacks, because the deadline came."""
    seconds: StageSeconds


class EpisodeFigures(TypedDict, total=False):
    """The tool calls of some samples. All keys are absent if the model had no tools."""

    calls_per_episode: float
    failed_call_share: float
    failed_calls: dict[str, int]
    """The calls that failed, by the kind of failure: error, timeout or malformed."""


class CycleEntry(HeldOutFigures, EpisodeFigures, total=False):
    """One entry of `cycles` in raft_statistics.json. Each stage adds its keys when it ends.

    Cycle 0 measures the starting model, so it has only `cycle`, `eval`, `seconds`, `entropy` and `complete`, and `swap`
    where the run starts from an adapter. Rates leave out samples without a decided verdict (`unknown`, `infra_error`)
    and are None where nothing is left.
    """

    cycle: int
    complete: bool
    """Whether every stage has ended."""
    warnings: list[str]
    """Warnings of the cycle, which are also in the log."""
    references: Literal["tried", "kept", "dropped"]
    """Present if the cycle trains on references instead of samples. `tried` lasts until RAFT begins."""
    kept_update: int
    """In the last kept SFT epoch, the update that RAFT starts from, if that is not the cycle's end."""
    is_removed: bool
    """The cycle's adapter was deleted to limit disk use, in a run without a fixed number of cycles."""

    # generate and verify
    samples: int
    verified: int
    """Samples with a decided verdict."""
    criterion: str
    """What solves a prompt: passed (its tests) | compiled (it has none) | mixed. Or REWARD."""
    pass_rate: float | None
    """Share of the verified samples that solve their prompt."""
    mean_reward: float | None
    """Replaces `pass_rate` if a reward function scores the samples."""
    compile_rate: float | None
    """Share of the verified programs that compile; None if the answers are not programs."""
    undecided_because: str
    """The commonest reason for samples to have no decided verdict."""
    statuses: dict[str, int]
    """Samples by the status of their verdict."""
    verified_by: dict[str, int]
    """Samples by the node that verified them; verdicts from the cache are left out."""
    levels: dict[str, int]
    """Samples by the sandbox's level."""
    finish_reasons: dict[str, int]
    """Samples by why they ended, such as stop or length."""
    prompts_solved: int
    outcomes: dict[str, int]
    """The numbers of prompts that their samples solve `always`, `sometimes` and `never`."""
    distinct_solutions: int
    """The number of distinct correct programs among the samples."""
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
    """Mean loss per completion token, in nats, in the first steps of the cycle. If the cycle is a single update
    (`raft.prompts_per_update: all`), it is measured on some of the kept samples before that update."""
    loss_after: float
    """Likewise in the last steps, or on the same samples after a single update."""
    weight_change: float
    """L2 norm of the change of all trained weights ÷ their L2 norm before."""
    learning_rate: float
    notices: list[str]
    """Changes that the trainer made to the plan, with the reasons."""

    # sync and evaluate (no sync where nothing was trained)
    swap: SyncRecord
    entropy: float
    """Mean entropy of the next token's distribution in each update's first step, or after a single update, in nats."""
    validation: float
    """The mean score on the validation tasks, if the cycle's end is a checkpoint."""


class GeneralSkill(TypedDict):
    """How many built-in general tasks the starting model and a checkpoint solve (`evaluation.forgetting`)."""

    tasks: int
    before: int
    after: int
    interval: list[float]
    """The 95% interval of the change in the share that is solved."""
    has_forgotten: bool
    """Whether the loss is significant."""
    may_have_forgotten: bool
    """Whether the loss is at least one standard error."""


class GeneralPlan(TypedDict):
    """`run.general` in raft_statistics.json: how the run uses the built-in general tasks."""

    max_tokens: int
    """The limit of an answer."""
    timed_answers: int
    timed_s: float
    """How long the starting model took for that many answers."""
    check_tasks: NotRequired[int]
    replay_tasks: NotRequired[int]
    """How many tasks are answered for the check and for replay. Absent if there is none."""


BaselineName = Literal["examples", "docs"]
"""What a prompt shows: the nearest solved training tasks, or the nearest sections of the docs."""


class BaselineRecord(TypedDict):
    """`run.baselines` in raft_statistics.json: what a run on a library or a language sets beside its trained model."""

    prompts: list[BaselineName]
    """The prompts for which it has material."""
    scores: dict[BaselineName, dict[str, float]]
    """The starting model's score with each of them, by test task. A time limit may leave tasks out."""
    has_twin: dict[str, bool]
    """By test task with a solution, whether that equals a training solution but for names."""


class CheckpointEntry(HeldOutFigures, total=False):
    """One entry of `checkpoints` in raft_statistics.json: a model that was saved and validated."""

    cycle: Required[int]
    update: Required[int | None]
    samples: Required[int]
    """The run's count of samples at that moment."""
    position: Required[float]
    """How many cycles were done, as a fraction."""
    validation: float
    """The mean score on the validation tasks; absent in a run that has none."""
    unscored: float
    """See `Evaluation.unscored`."""
    observed: dict[str, int]
    """The figures of its answers by which the sampling policy decides (run/loop/policy.py)."""
    gain: float
    error: float
    """The paired gain over the starting model on those tasks, and its standard error."""
    intervals: dict[str, Interval | None]
    """The ends of the 95% intervals of `validation` and `gain`."""
    general: GeneralSkill
    scaled: list[CheckpointEntry]
    """The entries of its adapter at lower strengths, which are tried if it has forgotten."""
    percent: int
    """The strength, in such an entry."""
    instead_of: Checkpoint
    """The selected checkpoint in whose place it became `final_model`, because that one had forgotten."""
    clear_loss: str
    """Describes the regression from the best earlier checkpoint, if that was significant."""
    is_closing: bool
    """The checkpoint was saved only because a command ended, so it does not influence training."""
    is_abandoned: bool
    """The run rolled back to an earlier checkpoint."""
    is_removed: bool
    """Unless it is delivered, it cannot be selected any more, so its weights need not be kept."""
    is_delivered: bool
    """It was `final_model` when the latest command began."""


class Rollback(TypedDict):
    """One entry of `rollbacks` in raft_statistics.json: an update that rolled back to the best checkpoint."""

    cycle: int
    update: int
    reason: str
    to_cycle: int
    to_update: int | None


class RewardChange(TypedDict):
    """One entry of `run.reward_changes` in raft_statistics.json: the first update after a change of the record."""

    cycle: int
    update: int
    what: str
    """The changed parts, in words."""


class Split(TypedDict):
    """`run.split` in raft_statistics.json: which tasks of the run's file are not trained on, by id."""

    test: list[str]
    validation: list[str]
    unused: list[str]
    """Near-duplicates of validation tasks, and tasks that earlier runs held out and this one has no set for."""
    validation_set: str | None
    """The name of the held-out set that is used for validation instead of `validation`."""
    groups: dict[str, dict[str, int]]
    """The number of each held-out task's group, by set and id."""
    seen: NotRequired[dict[str, list[str]]]
    """By named set, the tasks that are left out of it, because the starting model has learnt from them."""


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
    rewards: list[float]
    """For each of `prompts`, the share of its samples that solved it and ended in this update, or their mean reward."""
    unfinished: dict[str, int]
    """The answers that the engine ended, kept or not, by the reasons that `left_out` has for them."""
    reward_figures: dict[str, float]
    """`reward`, the mean over the samples, and `equal_reward_share`, of the prompts whose rewards are all equal.
    With tools, also the numbers of `EpisodeFigures`."""
    reward_changes: NotRequired[int]
    """How often the user had changed the reward before this update; absent if never."""
    undone: NotRequired[str]
    """Why the run rolled back here instead of training. The update's adapter is then a copy of the best checkpoint."""
    observed: dict[str, int]
    """Statistics of the answers' lengths and forms, from which the sampling policy plans later updates."""
    decided: dict[str, Any]
    """The `stop`, `budget`, `max_tokens`, `exploration_scale` and `temperature` of this update's samples."""


class RunRecord(TypedDict):
    """`run` in raft_statistics.json: what the run is, and how far it has come."""

    # what it is
    name: str
    """The name of its folder."""
    identity: dict[str, Any]
    """The settings and digests that a resumed run must share. Empty until the run has begun."""
    set_keys: list[str]
    """The settings that the user has set."""
    kept_despite: NotRequired[dict[str, list[str]]]
    """By the name of a shipped config, the keys that it has changed since the run began. The run keeps its values."""
    base: str
    """The base model's folder."""
    start: NotRequired[str]
    """The starting model, if an earlier run has trained it."""
    schedule: NotRequired[dict[str, Any]]
    """The fields of its `Schedule`: learning rates and temperature."""
    num_cycles: NotRequired[int | None]
    """What the latest command trained up to. None: its deadline."""

    # its tasks
    split: Split
    left_out: dict[str, str]
    """The tasks that cannot be verified: the reason by id."""
    unjudged: dict[str, str]
    """The tasks that the run began with, and that a stricter judge refuses: the reason by id."""
    dropped: list[str]
    """The ids of the other tasks that it does not use, such as near-duplicates of held-out ones."""
    hidden_fields: list[str]
    """The fields of a row that its prompts do not show, although a new run's do."""
    has_wide_leak_rule: NotRequired[bool]
    """It has also left out the tasks that share only boilerplate, or their last message, with a held-out one."""
    bare_references: NotRequired[bool]
    """Whether references are trained on without a fence. Decided before the first SFT epoch."""

    # how it measures
    evaluated: dict[str, int]
    """By set, the number of its tasks that are evaluated, where a time limit has cut it."""
    general: NotRequired[GeneralPlan]
    baselines: NotRequired[BaselineRecord]
    interval: NotRequired[int]
    """The number of samples between two validations."""
    sweep_size: NotRequired[int]
    """The number of candidates, if it is one of a sweep's."""
    criterion: NotRequired[str]
    """REWARD, if a reward function scores the samples."""
    trainers_form: bool
    """Whether reward functions get an answer as TRL decodes it, or else haloforge's own text."""
    provenance: dict[str, Any]
    """What the held-out figures depend on (haloforge.judge.provenance). A part that it lacks is unknown."""
    reward_changes: list[RewardChange]
    to_score_again: NotRequired[list[Checkpoint]]
    """Present until the held-out answers are scored again after a change: the models that were tested."""
    noise: float | None
    """The difference between engine and trainer, in nats per token. None until it is measured."""
    noise_context: NotRequired[int | None]
    """The tokens of each prompt that `noise` was measured with. None: whole samples."""

    # how far it has come
    best_update: int | None
    """The update of `final_model`, if that is from within its cycle."""
    best_percent: NotRequired[int]
    """The strength of its adapter, if that is scaled down."""
    is_open: bool
    """Whether it has trained since it last tested its selected model."""
    broken_by: NotRequired[str]
    """Why its next update stopped it, if the same update would do so again."""
    is_caught_up: NotRequired[bool]
    """A control has stopped within a cycle, where its real run did."""
    seconds: dict[str, float]
    """See haloforge.progress.time_sheet."""


class Statistics(TypedDict):
    """raft_statistics.json."""

    schema: int
    """The number of the folder's format (haloforge.migrations)."""
    run: RunRecord
    best_cycle: int | None
    """0: the starting model. None: nothing was trained."""
    cycles: list[CycleEntry]
    checkpoints: list[CheckpointEntry]
    rollbacks: list[Rollback]


class Checkpoint(NamedTuple):
    cycle: int
    update: int | None = None
    """The update after which the model was saved within its cycle. None: the cycle's end."""
    percent: int = 100
    """The strength of its adapter."""

    @property
    def unscaled(self) -> Checkpoint:
        return Checkpoint(self.cycle, self.update)

    @property
    def moment(self) -> str:
        """When the model was saved, in words."""
        if self.percent < 100:
            return f"{self.unscaled.moment} at {self.percent}% strength"
        if self.update:
            return f"after update {self.update} of cycle {self.cycle}"
        return f"after cycle {self.cycle}" if self.cycle else "before training"


def make_statistics() -> Statistics:
    """Return the statistics of a run that has not begun."""
    run: RunRecord = {
        "name": "",
        "identity": {},
        "set_keys": [],
        "base": "",
        "split": make_split(),
        "left_out": {},
        "unjudged": {},
        "dropped": [],
        "hidden_fields": [],
        "evaluated": {},
        "trainers_form": True,
        "provenance": {},
        "reward_changes": [],
        "noise": None,
        "best_update": None,
        "is_open": False,
        "seconds": {},
    }
    schema = migrations.RUN.number
    return {"schema": schema, "run": run, "best_cycle": None, "cycles": [], "checkpoints": [], "rollbacks": []}


def get_checkpoint(entry: CheckpointEntry) -> Checkpoint:
    return Checkpoint(entry["cycle"], entry["update"], entry.get("percent", 100))


def is_selectable(entry: CheckpointEntry) -> bool:
    return entry.get("is_delivered", False) or not entry.get("is_removed")


def get_best(statistics: Statistics) -> Checkpoint:
    """Return the selected checkpoint, which `final_model` links to."""
    run = statistics["run"]
    return Checkpoint(statistics["best_cycle"] or 0, run["best_update"], run.get("best_percent", 100))


def find_checkpoint_entry(statistics: Statistics, checkpoint: Checkpoint) -> CheckpointEntry | None:
    for entry in statistics["checkpoints"]:
        for version in (entry, *entry.get("scaled", ())):
            if get_checkpoint(version) == checkpoint:
                return version
    return None


def find_test_figures(statistics: Statistics, checkpoint: Checkpoint) -> HeldOutFigures:
    """Return the entry that has or will have a checkpoint's test figures. At a cycle's end, that is the cycle's."""
    if checkpoint.update or checkpoint.percent < 100:
        return find_checkpoint_entry(statistics, checkpoint) or {}
    for entry in statistics["cycles"]:
        if entry["cycle"] == checkpoint.cycle:
            return entry
    return {}


def get_whole_figures(entry: HeldOutFigures) -> dict[str, Evaluation]:
    """Return the held-out metrics, or {} if they cover only some prompts and so cannot be compared."""
    return {} if "eval_unfinished" in entry else entry.get("eval", {})


def list_selecting_tasks(statistics: Statistics) -> set[str]:
    """Return the ids of a named validation set. It is evaluated with the test sets, but its scores are optimistic."""
    split = statistics["run"]["split"]
    return set(split["groups"].get(split["validation_set"] or "", ()))


def find_complete_cycles(statistics: Statistics) -> set[int]:
    """Return the numbers of the cycles that are evaluated. Cycle 0 is the measurement of the starting model."""
    return {entry["cycle"] for entry in statistics["cycles"] if entry.get("complete")}


def has_reward_function(statistics: Statistics) -> bool:
    return statistics["run"].get("criterion") == REWARD


def get_provenance(statistics: Statistics) -> Provenance:
    return Provenance.from_json(statistics["run"]["provenance"])


def is_scoring_again(statistics: Statistics) -> bool:
    """Whether the reward has changed, and some held-out answers still lack its scores."""
    return "to_score_again" in statistics["run"]


def make_split() -> Split:
    """Return the split that holds nothing out."""
    return {"test": [], "validation": [], "unused": [], "validation_set": None, "groups": {}}


def is_dropped(entry: CycleEntry) -> bool:
    return entry.get("references") == "dropped"


def count_rollbacks(updates: Iterable[UpdateEntry]) -> int:
    return sum("undone" in update for update in updates)


def count_samples(statistics: Statistics, cycle: int, updates: Iterable[UpdateEntry] | None = None) -> int:
    """Count the run's samples up to the end of a cycle, or with `updates` up to the last of those in that cycle."""
    counts = {entry["cycle"]: entry.get("samples", 0) for entry in statistics["cycles"] if entry["cycle"] <= cycle}
    if updates is not None:
        counts[cycle] = sum(sum(update["prompts"].values()) for update in updates)
    sft_cycles = {entry["cycle"] for entry in statistics["cycles"] if "references" in entry}
    for number in sft_cycles & counts.keys():
        counts[number] *= SAMPLES_PER_REFERENCE
    return sum(counts.values())
