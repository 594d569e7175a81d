"""The schema of `python -m haloforge.raft`, and the part of it that a resumed run must not change (its identity)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any, Literal

from pydantic import Field, field_validator, model_validator

from haloforge.config import recipe
from haloforge.config.blocks import (
    AboveZero,
    Block,
    Count,
    HardwareBlock,
    LearningRate,
    LoraBlock,
    ModelBlock,
    NotNegative,
    OptimizerBlock,
    Positive,
    RootBlock,
    Seed,
    Share,
    ShareAboveZero,
    ShareBelowOne,
    Sources,
    Temperature,
)
from haloforge.core import paths
from haloforge.core.records import (
    COMPILE_CPU_S,
    CPU_S,
    MEMORY_MB,
    REFERENCE_FLOOR_S,
    REFERENCE_MULTIPLE,
    TOOL_PROCESSES,
    TOOL_RESULT_CHARACTERS,
    TOOL_TIMEOUT_S,
    ProjectForm,
)
from haloforge.core.sealing import seal_secrets

MIN_REQUESTS = 64
"""With fewer requests in flight, a CPU spends much of each decoding step on reading the weights."""


class RaftBlock(Block):
    num_cycles: Positive | None = None
    """Passes over the tasks, including SFT epochs; may be raised when a run is resumed. Unset: until the deadline, or
    five without a deadline or with a temperature schedule."""
    references: Literal["auto"] | bool = "auto"
    """Starts with up to three SFT epochs on the tasks' reference solutions, which are kept if they help on the
    validation set (docs/concepts/raft.md#references-first). auto: on, except with an initial adapter, in a demo, or if
    the model writes reasoning traces and the solutions do not."""
    min_references: Positive = 32
    """With fewer references there are no SFT epochs, unless a validation set is named: they could hardly show a gain on
    validation tasks that were drawn from the whole file."""
    teacher_answers: str | None = None
    """A file that `haloforge data answer` wrote. Its answers are used as reference solutions, also with an initial
    adapter."""
    samples_per_prompt: Positive = recipe.SAMPLES_PER_PROMPT
    """Completions sampled for each prompt in each cycle."""
    prompts_per_update: Positive | Literal["auto", "all"] = "auto"
    """Prompts in a rollout batch; training and a weight sync follow each batch. all: one update per cycle. auto: enough
    prompts for 128 samples, but at most a tenth of a cycle's and at least 16; on GPUs, enough to keep the engines busy.
    In some runs auto means all (docs/concepts/raft.md#on-policy-updates)."""
    prompts_per_cycle: Positive | None = None
    """Spreads a large set of prompts over several cycles, in a random order; unset: each cycle has all of them."""
    min_prompts: Positive = recipe.MIN_PROMPTS
    """Kept samples accumulate across updates, and are trained on once they cover this many prompts or the cycle
    ends."""
    max_undos: Count = recipe.MAX_ROLLBACKS
    """Maximum number of rollbacks. After a significant regression on the validation set or a reward collapse, the run
    rolls back to its best checkpoint and halves the learning rate. With none left, a collapse stops the run."""
    adaptive: bool = True
    """Lets the run adapt its sampling, such as by partial rollouts and by stopping after the first code block
    (docs/concepts/raft.md#what-a-run-decides-by-itself)."""
    refine: bool = True
    """After its first 640 samples, RAFT samples at temperature 1 and trains at `training.refining_rate`. A run with an
    initial adapter uses that rate from its first step. A temperature or learning rate that you set is kept,
    also if it equals the default."""
    dynamic_sampling: bool = False
    """Samples prompts that were always or never solved less often, and gives their samples to prompts with mixed
    results. Off because it was no better at an equal number of samples."""
    exploration_scale: ShareAboveZero | None = None
    """Exploration, from RAFT's second cycle on: training samples come from the adapter scaled by this factor, such as
    0.4 (docs/guides/training.md#exploration)."""
    prefill_from_reference: bool = False
    """Prefills answers to unsolved prompts with the first lines of the reference solution
    (docs/guides/training.md#few-shot-context-and-prefill)."""
    objective: str = "raft"
    """raft: cross-entropy on the best samples. rloo, grpo: a policy gradient on all samples of the prompts whose
    rewards differ. A step then has the samples of `training.batch_size` prompts
    (docs/concepts/raft.md#objectives)."""
    clip_low: Share = 0.2
    """With rloo and grpo: the importance ratio is clipped below at 1 − clip_low, as in PPO."""
    clip_high: NotNegative = 0.28
    """With rloo and grpo: the importance ratio is clipped above at 1 + clip_high, as in DAPO."""
    clip_cap: Annotated[float, Field(gt=1, allow_inf_nan=False)] = 3.0
    """With rloo and grpo: the dual-clip bound. A token with a negative advantage gets no gradient above this importance
    ratio."""
    reward_threshold: Annotated[float, Field(allow_inf_nan=False)] | None = None
    """A kept sample has at least this reward. Unset: 0.5 for built-in verifiers and partial credit, and no limit for
    your own class or function."""
    keep_top_percent: ShareAboveZero = recipe.KEPT_SHARE
    """Top fraction (0…1) of the eligible samples to train on. It applies per prompt and keeps at least one; with
    `selection: global` it applies to all samples together."""
    max_kept_per_prompt: Positive = 4
    """Maximum number of distinct samples kept per prompt; no limit with `selection: global`."""
    selection: Literal["per_prompt", "global", "uniform"] = "per_prompt"
    """per_prompt: the best of each prompt. global: the best of all prompts together, halo-forge's rule.
    uniform: the control, which ignores the verdicts and keeps as many samples at random."""
    control_of: str | None = None
    """With `selection: uniform`: the run folder whose count of kept samples each cycle copies."""
    partial_credit: bool = False
    """Also trains on samples that pass only some tests, ranked by the fraction passed, which must reach
    reward_threshold. No effect if the verifier only reports pass or fail."""
    min_samples: Count = 0
    """If a cycle keeps fewer samples, other eligible ones are added up to this number. Samples that are not eligible
    are never trained on: with fewer eligible samples than this, all of them are kept, with a warning."""
    restart_each_cycle: bool = False
    """Trains each cycle from the weights that RAFT started with (ReST-EM), instead of from the previous cycle's."""
    lr_decay: ShareAboveZero = 1.0
    """Learning rate of cycle N = learning_rate × lr_decay^(N−1), down to 1e-6. N restarts at 1 after the SFT epochs."""

    @model_validator(mode="after")
    def _control_needs_uniform(self) -> RaftBlock:
        if self.control_of is not None and self.selection != "uniform":
            raise ValueError("control_of works only with selection: uniform")
        return self

    @model_validator(mode="after")
    def _check_update_size(self) -> RaftBlock:
        whole = self.whole_cycle_setting
        if whole and isinstance(self.prompts_per_update, int):
            raise ValueError(
                f"prompts_per_update {self.prompts_per_update} does not go with {whole}, which needs the samples of a "
                "whole cycle: leave one of them out"
            )
        return self

    @model_validator(mode="after")
    def _objective_selects_per_prompt(self) -> RaftBlock:
        if self.objective != "raft" and self.selection != "per_prompt":
            raise ValueError(f"objective: {self.objective} does not go with selection: {self.selection}")
        return self

    def count_cycle_prompts(self, prompts: int) -> int:
        """Return the maximum number of prompts in a cycle, given `prompts` in total."""
        return min(prompts, self.prompts_per_cycle or prompts)

    @property
    def update_size(self) -> int | None:
        """The number of prompts in an update, once `auto` is decided. None: a whole cycle is one update."""
        return self.prompts_per_update if isinstance(self.prompts_per_update, int) else None

    @property
    def refines(self) -> bool:
        """Whether `refine` takes effect. It applies only to the recipe's small updates."""
        return self.refine and self.adaptive and self.prompts_per_update != "all" and not self.exploration_scale

    @property
    def whole_cycle_setting(self) -> str | None:
        """The setting that forces a whole cycle to be one update, if there is one."""
        settings = {
            "selection: global": self.selection == "global",
            f"min_samples: {self.min_samples}": self.min_samples > 0,
            "restart_each_cycle: true": self.restart_each_cycle,
        }
        return next((name for name, is_set in settings.items() if is_set), None)


class GenerationBlock(Block):
    max_new_tokens: Positive = 1024
    """Maximum completion length in tokens; a truncated completion is not kept. If unset and the model's context is
    under 1280 tokens, it is half of the context."""
    temperature: Temperature = recipe.TEMPERATURE
    """Sampling temperature of the training samples."""
    temperature_start: Temperature | None = None
    """With temperature_end: a linear schedule from the first cycle to the last, in place of `temperature`."""
    temperature_end: Temperature | None = None
    """Temperature of the last cycle."""
    stop: list[Annotated[str, Field(min_length=1)]] = Field(default_factory=list)
    """Stop strings, which stay in the answer: ["\\n```\\n"] stops after the first code block, but also at an opening
    fence without a language. Training appends the end-of-sequence token, so that the model learns to stop there."""
    stop_repetition: bool = True
    """Stops a non-terminating completion once its last 96 to 384 tokens are one sequence repeated four times. It is not
    trained on."""
    top_p: ShareAboveZero = 1.0
    """Nucleus sampling threshold; 1 turns it off."""
    batch_size: Positive | None = None
    """Prompts in flight; the engine works on this × samples_per_prompt requests at once. Unset: enough for 64
    requests and at least 8; on a GPU as many as its KV cache holds, up to 256 requests."""
    few_shot: str | None = None
    """A file of few-shot context that precedes each prompt while training samples are generated, but not in training or
    evaluation. Questions with answers (JSONL, as for SFT), or any text. A row's own `few_shot` overrides it."""
    few_shot_cycles: Positive | None = None
    """Uses the few-shot context only in the first N cycles; unset: in all."""
    system_prompt: str | None = None
    """System prompt in front of every prompt; unset: only what the chat template has of its own."""
    project_form: ProjectForm = "auto"
    """Prompt format for a project's fill-in-the-middle spans and function bodies
    (docs/guides/your-project.md#how-a-model-is-asked)."""
    tell_language: Literal["auto"] | bool = "auto"
    """Adds "Write the answer in C." to a run's prompts that do not name the language in which they must be answered.
    auto: unless the starting model was trained on prompts without it."""
    max_model_len: Positive | None = None
    """Longest prompt plus completion in tokens. Unset: as much as the longest prompt needs with max_new_tokens, at most
    the model's context length."""
    dtype: Literal["auto", "bfloat16", "float16", "float32"] = "auto"
    """Weights of the engine. auto: by the device (docs/reference/models.md#dtypes). A GPU takes no float32, and
    bfloat16 only from Ampere on."""
    engines: Positive | None = None
    """Data-parallel engine replicas. Unset: one on each free GPU, or without GPUs one on each node that can run it
    (docs/guides/cluster.md#several-engines)."""
    tensor_parallel: Positive = 1
    """Tensor-parallel size of each engine, within one node."""
    threads: Positive | None = None
    """Threads of the engine on a CPU; unset: all CPUs of its node, at most 8, and one for a tiny model.
    On a GPU: CPUs that are kept free for its processes; unset: 3."""
    kv_cache_gib: AboveZero | None = None
    """GiB for the engine's KV cache. Unset: on a CPU enough for all requests in flight, at most a
    quarter of the free memory; on a GPU what the engine's budget leaves."""
    max_num_batched_tokens: Positive | None = None
    """Tokens in one step of the engine; unset: 8192 on a GPU, on a CPU max_model_len, at least 4096."""
    attention_backend: str | None = None
    """vLLM's attention backend; unset: TRITON_ATTN on Strix Halo, else vLLM's choice."""
    enforce_eager: bool | None = None
    """Disables graph capture and compilation; unset: true on a CPU, false on a GPU."""
    safetensors_load_strategy: Literal["lazy", "eager", "prefetch"] | None = None
    """How the engine reads weight files; eager avoids memory-mapped files. Unset: vLLM's choice."""

    @model_validator(mode="after")
    def _schedule_has_two_ends(self) -> GenerationBlock:
        if (self.temperature_start is None) != (self.temperature_end is None):
            raise ValueError("temperature_start and temperature_end need each other: set both or neither")
        return self

    def temperature_at(self, cycle: int, cycles: int) -> float:
        """The temperature of cycle `cycle` (from 1) of `cycles`."""
        if self.temperature_start is None or self.temperature_end is None:
            return self.temperature
        progress = (cycle - 1) / (cycles - 1) if cycles > 1 else 0.0
        return self.temperature_start + progress * (self.temperature_end - self.temperature_start)


class TrainingBlock(OptimizerBlock):
    epochs: Positive = 1
    """Passes over the kept samples in each cycle."""
    batch_size: Positive = recipe.SAMPLES_PER_STEP
    """Samples in a micro-batch, packed or not. On a GPU a pass takes as many of a step's samples as fit its memory."""
    gradient_accumulation_steps: Positive = 1
    """Batches per optimizer step."""
    learning_rate: LearningRate = recipe.LEARNING_RATES["lora"]
    """Learning rate; see also refining_rate and raft.lr_decay. A rate that you set is used by every objective, in SFT
    and after it. The methods sparse and full get a tenth of this default. Lower it if kinds of tasks that you do not
    train on get worse."""
    refining_rate: LearningRate | None = None
    """The learning rate that replaces learning_rate after SFT epochs, with rloo and grpo, and once `raft.refine` takes
    effect; unset: the learning_rate that you set, or else a quarter of its default."""
    warmup_steps: Count = recipe.WARMUP_STEPS
    """With on-policy updates: learning-rate warm-up steps of a new optimizer."""
    keep_optimizer: bool = True
    """With on-policy updates: keeps the optimizer state from one cycle to the next."""
    average_steps: Count = recipe.AVERAGE_STEPS
    """Weight averaging, with on-policy updates: a checkpoint is an exponential moving average of the weights over
    about this many steps, or fewer in a short run. 0: the last step's weights."""
    min_steps: Positive = 8
    """Minimum optimizer steps per cycle, divided among its updates. It is reached by less gradient accumulation, then
    smaller batches, then more epochs."""
    packing: Literal["auto"] | bool = "auto"
    """Sequence packing, without attention across samples; auto: off on a CPU, where it is slower."""


class RaftLoraBlock(LoraBlock):
    __doc__ = LoraBlock.__doc__

    dropout: Share = recipe.DROPOUT
    """Dropout probability on the adapter's inputs."""


class VerifierBlock(Block):
    type: str = "auto"
    """A name of `haloforge verifiers list`, or a reward function or class of yours as file.py:name or
    package.module:name, also under the key `class`. auto: each prompt is verified in its language."""
    args: dict[str, Any] = Field(default_factory=dict)
    """Arguments of the verifier's constructor, or keywords of a reward function."""
    stages: list[dict[str, Any]] = Field(default_factory=list)
    """For `type: chain`: {type, args} of each verifier, in their order."""
    weights: list[float] | None = None
    """For `type: chain`: one number per stage, 1.0 together; unset: equal."""
    mounts: list[str] = Field(default_factory=list)
    """Folders or files that the sandbox also sees, read-only, by absolute path; every verifier's node needs them."""
    check_only: bool = False
    """Only checks types: quick, but nothing that was verified in this way is trained on."""
    run_after_compile: bool = False
    """If a prompt has no tests, programs are also run once."""
    warnings: Literal["ignore", "penalise"] = "ignore"
    """penalise: a program that builds with warnings, and has no tests, earns 0.3 instead of 0.5."""
    trust: Literal["auto", "split"] = "auto"
    """auto: Python tests share the answer's process if they need more of it than plain data; tests in other languages
    always do. split: the run is refused, with a list of such prompts (docs/reference/languages.md#python)."""
    drop_untrusted: bool = False
    """With `trust: split`: such prompts are left out of training and evaluation instead."""
    skip_bad: bool = False
    """Leaves out rows that cannot be read or verified, and names them in the results, instead of refusing the file."""
    untested: bool = False
    """Accepts prompts without tests among others that have some, and empty lists of tests; answers to them are only
    compiled."""
    python_packages: list[str] = Field(default_factory=list)
    """What Python answers and tests may import besides the standard library, as pip names it: [numpy]. Every verifier's
    node needs them."""
    python: str | None = None
    """A virtual or conda environment, or a project with one, in which Python answers and tests run, with all of its
    packages. Every verifier's node needs it at the same path."""

    @field_validator("python")
    @classmethod
    def _locate_environment(cls, name: str | None) -> str | None:
        return paths.locate_python(name) if name else None

    @field_validator("stages", mode="before")
    @classmethod
    def _drop_redundant_custom_type(cls, stages: Any) -> Any:
        if not isinstance(stages, list):
            return stages

        cleaned = []
        for stage in stages:
            names_class = isinstance(stage, dict) and "class" in stage
            if names_class and stage.get("type") == "custom":
                stage = {key: value for key, value in stage.items() if key != "type"}
            cleaned.append(stage)
        return cleaned


class EpisodesBlock(Block):
    """Tools that the model may call before it answers (docs/guides/tools.md)."""

    tools: list[str] = Field(default_factory=list)
    """Built-in tools (python, sql, run), and functions of yours as TRL's `tools` takes them: file.py, file.py:name or
    package.module:name. Yours are not sandboxed. A JSON file has function schemas, or the servers of an mcp.json."""
    allowed_tools: list[str] = Field(default_factory=list)
    """The tools of MCP servers that may run although they are not marked as read-only."""
    environment: str | None = None
    """A class of yours as TRL's `environment_factory` takes it: file.py:Name. Its public methods are tools."""
    max_calls: Positive = 8
    """Tool calls in an episode. A turn that would exceed this ends the episode, which is then not imitated."""
    max_result_characters: Positive = TOOL_RESULT_CHARACTERS
    """A longer result is truncated. All turns and results together must fit into `generation.max_new_tokens`."""
    timeout_s: Annotated[float, Field(gt=0, le=3600)] = TOOL_TIMEOUT_S
    """Seconds for one call of a tool of yours, after which its process is killed. Built-in tools have `limits`."""
    processes: Positive = TOOL_PROCESSES
    """The most processes for your tools on each node. Each runs one call, or holds one episode's environment."""

    @field_validator("tools", "allowed_tools", mode="before")
    @classmethod
    def _take_one_name(cls, tools: Any) -> Any:
        return [tools] if isinstance(tools, str) else tools

    @property
    def has_tools(self) -> bool:
        return bool(self.tools or self.environment)


class EvaluationBlock(Block):
    prompts: str | dict[str, str] | None = None
    """Held-out tasks: a file, or a mapping of set names to files. A set named `validation` selects the checkpoint; all
    others are test sets, which are only reported. Unset: both are split off the run's tasks
    (docs/concepts/checkpoints.md#one-split)."""
    holdout: ShareBelowOne | None = None
    """Share of the run's tasks that becomes the test set, if none is named; unset: a tenth, at most 400, of
    which a time limit may leave fewer to evaluate (docs/concepts/checkpoints.md#within-a-time-limit)."""
    validation_share: ShareBelowOne | None = None
    """Share of the run's tasks that becomes the validation set, if none is named; unset: a fifth, or down to a tenth
    of tasks with references (docs/concepts/checkpoints.md#one-split). 0: the last checkpoint is selected, and there
    are no SFT epochs."""
    samples: Count | None = None
    """Samples per held-out prompt at T = 1.0, for pass@1; 0: only the greedy answer, which takes the least time.
    Unset: 4 if the run has no deadline, and the answers are at most 256 and 5% of a cycle's samples; else 0."""
    every: Positive | None = None
    """Evaluates on the test sets after every N-th cycle and after the last. Unset: after each cycle, if their number is
    fixed and time allows. The starting model and the selected checkpoint are always evaluated."""
    base_temperatures: tuple[NotNegative, ...] = ()
    """Additional temperatures at which the starting model is evaluated."""
    functions: Positive | None = None
    """Splits mined tasks as `data split --functions` does: the test set is spread over up to this many functions, and
    no task is held out whose answer a training prompt shows."""
    forgetting: bool | Literal["auto"] = "auto"
    """Measures general skill before and after training, on up to 80 built-in tasks. If the selected checkpoint has
    clearly lost it, a healthier one that is as good in validation is delivered (docs/guides/training.md#replay).
    auto: on if the run trains on references of code tasks."""
    docs: str | tuple[str, ...] | None = None
    """Files or folders with the docs of the library or language. The starting model is also tested with their nearest
    sections in its prompt (docs/guides/evaluation.md#a-run-on-a-library-measures-both). Unset: those that the rows
    name."""


class RaftEarlyStoppingBlock(Block):
    enabled: bool = False
    """Ends the run when the greedy score on the validation set reaches a plateau. Validation then also runs after each
    cycle, or as `evaluation.every` says."""
    patience: Positive = 3
    """Validated cycles without a new best before the run ends."""
    min_delta: Share = 0.01
    """A new best must be better than the last one by at least this much."""


class VerifiersBlock(Block):
    """The pool of verifier actors."""

    count: Positive | None = None
    """Verifier actors; unset: one per CPU of every node with the tools, less those kept free for an engine on a GPU."""
    max_infra_errors: Share = 0.1
    """Share of a cycle's verdicts that may be lost to infrastructure errors before the run stops."""
    cache: bool = True
    """Uses the verdict cache that all commands of this machine share (docs/reference/verifiers.md#the-cache)."""


class LimitsBlock(Block):
    """Resource limits for the programs that are verified."""

    cpu_s: AboveZero = CPU_S
    """CPU seconds per case, or for all tests in code together, if the prompt sets no limit."""
    compile_cpu_s: AboveZero = COMPILE_CPU_S
    """CPU seconds of the compiler."""
    memory_mb: Positive = MEMORY_MB
    """MB of memory per program, if the prompt sets no limit."""
    reference_multiple: AboveZero = REFERENCE_MULTIPLE
    """A reference solution sets a prompt's limit, if it has none: this many times the CPU time of its longest case."""
    reference_floor_s: AboveZero = REFERENCE_FLOOR_S
    """Lowest limit in CPU seconds that a reference solution sets."""


class RaftModelBlock(ModelBlock):
    max_pixels: Positive = 1_003_520
    """Images with more pixels than this are scaled down, for engine and trainer alike."""


class RaftConfig(RootBlock):
    """Settings of `haloforge raft train`, the same program as `python -m haloforge.raft`."""

    model: RaftModelBlock = RaftModelBlock()
    """The base model; a plain string means `model.name`."""
    sft_checkpoint: str | None = None
    """The starting model, or an initial adapter whose config names its base model; a folder or a hub id."""
    prompts: Sources | None = None
    """The tasks: a file, folder, pattern or hub id, or a list of them; or `builtin:practice/prompts.jsonl`."""
    columns: dict[str, str] = Field(default_factory=dict)
    """Says in which column of the tasks a field is: {prompt: input, answer: target}. A field that is mapped to "" is
    not read."""
    output_dir: str = "models/raft"
    """The run folder: relative to the working directory, in a submitted job to HALOFORGE_HOME."""
    seed: Seed = 0
    """Random seed for sampling, selection and the order of training."""
    lora: RaftLoraBlock = RaftLoraBlock()
    raft: RaftBlock = RaftBlock()
    generation: GenerationBlock = GenerationBlock()
    training: TrainingBlock = TrainingBlock()
    hardware: HardwareBlock = HardwareBlock()
    verifier: VerifierBlock = VerifierBlock()
    episodes: EpisodesBlock = EpisodesBlock()
    evaluation: EvaluationBlock = EvaluationBlock()
    early_stopping: RaftEarlyStoppingBlock = RaftEarlyStoppingBlock()
    verifiers: VerifiersBlock = VerifiersBlock()
    limits: LimitsBlock = LimitsBlock()
    train_on_evaluation_data: bool = False
    """Accepts prompts that `haloforge data prepare` has marked as being for evaluation only, and trains
    also on near-duplicates of held-out prompts."""
    allow_weak: bool = False
    """Runs also without the full sandbox; every verdict then names the weaker level."""

    @model_validator(mode="after")
    def _learning_rate_follows_method(self) -> RaftConfig:
        rate = recipe.LEARNING_RATES[self.method]
        if "learning_rate" not in self.training.model_fields_set and rate != self.training.learning_rate:
            self.training = self.training.model_copy(update={"learning_rate": rate})
            self.training.model_fields_set.remove("learning_rate")  # it is a default, not the user's choice
        return self

    @model_validator(mode="after")
    def _episodes_have_no_prefill(self) -> RaftConfig:
        if self.episodes.has_tools and self.raft.prefill_from_reference:
            raise ValueError("raft.prefill_from_reference would keep the model from calling tools: leave it out")
        return self

    @property
    def start_point(self) -> str | None:
        return self.sft_checkpoint or self.model.name

    @property
    def in_flight(self) -> int:
        """Requests that one engine works on at once."""
        samples = self.raft.samples_per_prompt
        return (self.generation.batch_size or max(8, MIN_REQUESTS // samples)) * samples

    @property
    def cycles_sample_alike(self) -> bool:
        """Whether an unchanged model has the same expected rewards in every cycle."""
        raft = self.raft
        changes_prompts = raft.dynamic_sampling or raft.prefill_from_reference or self.generation.few_shot_cycles
        return not (changes_prompts or raft.exploration_scale or self.generation.temperature_start)

    @property
    def cycles_without_deadline(self) -> int:
        return self.raft.num_cycles or recipe.CYCLES


IDENTITY_KEYS = (
    "model",
    "sft_checkpoint",
    "seed",
    "generation",
    "verifier",
    "limits",
    "raft",
    "method",
    "lora",
    "qlora",
    "sparse",
    "replay",
    "training",
    "hardware",
)
"""The blocks that form a run's identity. Resuming is refused if one differs from the run folder's."""
ENGINE_ONLY_KEYS = (
    "batch_size",
    "engines",
    "tensor_parallel",
    "threads",
    "kv_cache_gib",
    "max_num_batched_tokens",
    "attention_backend",
    "enforce_eager",
    "safetensors_load_strategy",
)
CHANGEABLE_KEYS = (
    ("model", "base"),  # the model is compared by its files
    ("raft", "num_cycles"),
    ("hardware", "env"),
    ("training", "ranks"),
    ("training", "shard"),
    *(("generation", key) for key in ENGINE_ONLY_KEYS),
)
"""Keys inside those blocks that may change on a resume."""


def select_identity(config: RaftConfig) -> dict[str, Any]:
    """The part of a config that a resumed run must share with its run folder."""
    settings = config.model_dump(mode="json")
    identity = {name: settings[name] for name in IDENTITY_KEYS}
    for block, key in CHANGEABLE_KEYS:
        identity[block].pop(key)
    return seal_secrets(identity | select_episode_identity(config))


def select_episode_identity(config: RaftConfig) -> dict[str, Any]:
    """The limits that shape an episode. The tools count by their schemas, so that their code may be repaired."""
    limits = config.episodes.model_dump(include={"max_calls", "max_result_characters"})
    return {"episodes": limits} if config.episodes.has_tools else {}


def fill_defaults(stored: Mapping[str, Any], defaults: Mapping[str, Any] | None = None) -> dict[str, Any]:
    """Return a stored identity with the default of each setting that has been added since.

    A new setting whose default would change how stored runs behave needs a step in haloforge.migrations instead.

    Args:
        defaults: the identity of a default config. None: RAFT's.
    """
    filled = dict(select_identity(RaftConfig()) if defaults is None else defaults)
    for block, values in stored.items():
        has_defaults = block in filled and isinstance(values, Mapping)
        filled[block] = {**filled[block], **values} if has_defaults else values
    return filled
