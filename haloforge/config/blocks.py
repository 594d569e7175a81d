"""What the schemas of RAFT and SFT share: number types that read YAML as people write it, and common blocks."""

from __future__ import annotations

import datetime
import time
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal, Self

from pydantic import BaseModel, ConfigDict, Field, field_validator, model_validator

from haloforge.config.languages import locate_languages


class Block(BaseModel):
    """Keys that belong together; a key that no block knows is refused. Docstrings of fields are their documentation."""

    model_config = ConfigDict(extra="forbid", protected_namespaces=(), use_attribute_docstrings=True)

    def with_values(self, values: Mapping[str, Any]) -> Self:
        """Return a copy that has these values, by dotted key. They are not validated."""
        updated = self
        for dotted, value in values.items():
            key, _, inner = dotted.partition(".")
            new_value = getattr(updated, key).with_values({inner: value}) if inner else value
            updated = updated.model_copy(update={key: new_value})
        return updated


# PyYAML follows YAML 1.1 and reads `2e-5` as text; pydantic makes a number of it where a field is a float.
NotNegative = Annotated[float, Field(ge=0)]
AboveZero = Annotated[float, Field(gt=0)]
Share = Annotated[float, Field(ge=0, le=1)]
ShareAboveZero = Annotated[float, Field(gt=0, le=1)]
ShareBelowOne = Annotated[float, Field(ge=0, lt=1)]
LearningRate = Annotated[float, Field(gt=0, lt=1)]
Temperature = Annotated[float, Field(gt=0, le=5)]
Positive = Annotated[int, Field(ge=1)]
Count = Annotated[int, Field(ge=0)]
Seed = Annotated[int, Field(ge=0, lt=2**31)]
Sources = str | Annotated[list[str], Field(min_length=1)]
"""One file, folder, pattern or hub id, or several."""


def list_sources(sources: Sources | None) -> list[str]:
    return [sources] if isinstance(sources, str) else sources or []


def format_sources(sources: Sources | None) -> str:
    """Return the names for a message."""
    return " and ".join(list_sources(sources))


TODAY = datetime.date.fromtimestamp(time.time())
"""The day on which this process began: it does not change at midnight."""
TEMPLATE_TEXT_KEY = "template text"
"""No variable of a template can have this name."""


class ModelBlock(Block):
    name: str | None = None
    """A Hugging Face causal LM as a folder or hub id, or `builtin:practice/base`, the demo's own base.
    `haloforge sft train` takes Qwen/Qwen2.5-Coder-7B if none is named."""
    base: str | None = None
    """The base model of an adapter, in place of the one that the adapter records: the unquantised model, for an adapter
    of QLoRA that records a 4-bit copy. It is accepted if the shapes fit."""
    trust_remote_code: bool = False
    """Runs Python code that comes with the model, in the generator and in the trainer."""
    attn_implementation: str | None = None
    """Attention of the trainer: sdpa, eager, flash_attention_2, …; unset: sdpa, or eager with a notice if the model
    lacks sdpa."""
    chat_template: str | None = None
    """The text of a Jinja chat template to use instead of the base model's; unset: that of the adapter, if it has its
    own."""
    chat_template_kwargs: dict[str, Any] = Field(default_factory=dict)
    """Variables for the model's chat template, in prompts and in fine-tuning: {enable_thinking: false} turns off the
    reasoning of many models. A variable that the template does not use is ignored, with a warning."""
    chat_template_date: datetime.date = TODAY
    """The date for chat templates that put today's date into prompts (Llama 3.2, GPT-OSS). It is stored in the output
    folder, so that a resumed run has the same prompts."""

    @property
    def template_variables(self) -> dict[str, Any]:
        """The variables that the chat template gets besides the conversation."""
        return {"strftime_now": self.chat_template_date.strftime, **self.chat_template_kwargs}

    @property
    def template(self) -> dict[str, Any]:
        """What `load_tokenizer` takes: the template's variables, and its text if that replaces the base model's."""
        text = {TEMPLATE_TEXT_KEY: self.chat_template} if self.chat_template else {}
        return self.template_variables | text


Method = Literal["lora", "qlora", "dora", "sparse", "full"]
ADAPTER_METHODS: tuple[Method, ...] = ("lora", "qlora", "dora")
"""Methods that train an adapter and leave the base as it is."""


class LoraBlock(Block):
    """For the methods lora, qlora and dora. Applies to a new adapter; an initial adapter keeps its own shape."""

    r: Positive = 16
    """Rank of the adapter."""
    alpha: Positive = 32
    """The adapter is scaled by alpha ÷ r."""
    dropout: Share = 0.05
    """Dropout probability on the adapter's inputs."""
    use_rslora: bool = False
    """Scales the adapter by alpha ÷ √r instead (rsLoRA), which suits high ranks."""
    target_modules: Literal["auto"] | tuple[str, ...] = "auto"
    """Modules that get an adapter, such as [q_proj, v_proj]. auto: every linear layer of the language model, except the
    output head and layers that the engine cannot serve; in a mixture of experts only the attention. The choice is
    recorded in the run folder. PEFT's all-linear means auto."""

    @field_validator("target_modules", mode="before")
    @classmethod
    def _read_all_linear(cls, modules: Any) -> Any:
        return "auto" if modules in ("all-linear", ["all-linear"]) else modules


class QloraBlock(Block):
    """For method qlora: how the base is quantised while an adapter is trained on it."""

    bits: Literal[4, 8] = 4
    """Bits per weight in the base's linear layers. 8 is LLM.int8(): nearer to the engine's weights, and slower."""
    quant_type: Literal["nf4", "fp4"] = "nf4"
    """The 4-bit data type."""
    double_quant: bool = True
    """With 4 bits: quantises the scales too, which saves 0.4 bits a weight."""


class SparseBlock(Block):
    """For method sparse: only a masked subset of the linear layers' weights is trained."""

    sparsity_ratio: ShareBelowOne = 0.5
    """Fraction of these weights that is frozen."""
    mask_update_interval: Positive = 100
    """Optimizer steps between mask updates."""
    mask_update_fraction: ShareAboveZero = 0.3
    """Fraction of the trainable weights that a mask update replaces."""
    use_rigl: bool = True
    """Updates the mask as RigL does: the weights that changed least are reset and frozen, and those with the largest
    gradients become trainable. false: the first step's mask is kept."""


class OptimizerBlock(Block):
    """Optimizer settings that RAFT and SFT share."""

    ranks: Positive = 1
    """Data-parallel processes on the trainer's node, with one GPU each. The effective batch size stays the same. Only
    for adapters."""
    shard: bool = False
    """Shards the frozen base model across the ranks (PyTorch's FSDP2), for a model that does not fit one GPU. Only for
    method lora."""
    warmup_ratio: Share = 0.03
    """Share of the steps in which the learning rate warms up; at most a tenth of them. In RAFT only with one update a
    cycle: on-policy updates (`raft.prompts_per_update`) have `warmup_steps` instead."""
    weight_decay: NotNegative = 0.0
    """Weight decay of AdamW."""
    max_grad_norm: AboveZero = 1.0
    """Gradients are clipped to this norm."""
    dataloader_num_workers: Count = 0
    """Processes that prepare batches; 0: the trainer itself."""
    dataloader_pin_memory: bool = False
    """Has an effect with a GPU only."""


class HardwareBlock(Block):
    bf16: bool | Literal["auto"] = "auto"
    """BF16 base and compute in the trainer; false: float32. auto: by the device (docs/reference/models.md#dtypes)."""
    gradient_checkpointing: bool | Literal["auto"] = "auto"
    """Recomputes activations to save memory; auto: on a GPU whose memory is too small without."""
    env: dict[str, str] = Field(default_factory=dict)
    """Environment variables of the generator and the trainer, set before torch is loaded."""


class PlacementBlock(Block):
    """Which devices and nodes the generator and the trainer use; checked against the cluster before anything loads."""

    mode: Literal["auto", "cpu", "shared", "split", "restart", "sleep"] = "auto"
    """cpu: no GPU. shared: engine and trainer on one GPU, each with a memory budget. split: a GPU each.
    restart: the engine is ended while the trainer works, which then has nearly all of the memory; also without a GPU.
    sleep: the engine keeps its weights in RAM meanwhile (vLLM's sleep level 1), which is quicker, but frees only the KV
    cache where GPU and CPU share RAM. auto: cpu without a GPU, split with two or more, shared where the KV cache then
    holds 64 samples, else sleep, or restart where that does not fit. `haloforge plan` shows the memory."""
    engine_memory_gib: AboveZero | None = None
    """GPU memory of the engine (weights, KV cache, activations) in GiB; unset: what the trainer's share leaves."""
    trainer_memory_gib: AboveZero | None = None
    """Limit of the trainer's GPU memory in GiB; unset: estimated from model, LoRA and batch."""
    generator_node: str | None = None
    """Address or host name of the node of all engines; unset: the first is on the driver's, or on one with a GPU."""
    trainer_node: str | None = None
    """The node of the trainer; unset: the generator's node."""


class ClusterBlock(Block):
    address: str | None = None
    """Ray cluster to join, as host:port; unset: RAY_ADDRESS, the job's own cluster, else a Ray is started here."""
    dashboard_port: Annotated[int, Field(ge=1, le=65535)] | None = None
    """Port of the dashboard of a Ray that is started here; unset: 8266, or the next one that is free."""
    gpus: Count = 0
    """The job needs this many free GPUs. On a cluster it waits up to 30 minutes for them; it fails without them."""


class WatchingBlock(Block):
    trackers: list[Literal["wandb", "mlflow"]] = Field(default_factory=list)
    """Experiment trackers that receive settings and metrics; each needs the pip extra of its name
    (docs/guides/monitoring.md#trackers)."""


class ReplayBlock(Block):
    """General-purpose examples that are mixed into training against forgetting (docs/guides/training.md#replay)."""

    file: str | None = None
    """Rows as for SFT, ideally the model's own verified answers. They take the place of `own_answers`."""
    own_answers: bool | Literal["auto"] = "auto"
    """The starting model answers up to 320 built-in general tasks, and its answers are replayed. auto: on when
    training on given solutions of code tasks: references, a teacher's answers, or SFT rows."""
    share: ShareBelowOne = 0.2
    """Fraction of the training rows that are replayed."""

    @property
    def ratio(self) -> float:
        """Replayed rows for each other row."""
        return self.share / (1 - self.share)


class LanguageBlock(Block):
    """A language of your own. Commands are split into words as a shell does, but no shell runs them."""

    file: str
    """The name under which an answer is saved, such as main.jq."""
    run: str
    """The command that runs the program, with a case's input on standard input. {file} is the answer's file."""
    build: str | None = None
    """A command that runs once before. If it fails, the answer does not compile."""
    mounts: list[str] = Field(default_factory=list)
    """Folders or files outside /usr that the tools need. The sandbox sees them read-only."""


class RootBlock(Block):
    """What every schema has at its top."""

    model: ModelBlock = ModelBlock()
    """The base model; a plain string means `model.name`."""
    method: Method = "lora"
    """lora: an adapter on the frozen base model. qlora: the same on a 4-bit base model, for less memory. dora: an
    adapter that also learns each weight vector's magnitude. sparse: a masked subset of the weights. full: all
    weights."""
    lora: LoraBlock = LoraBlock()
    qlora: QloraBlock = QloraBlock()
    sparse: SparseBlock = SparseBlock()
    replay: ReplayBlock = ReplayBlock()
    placement: PlacementBlock = PlacementBlock()
    cluster: ClusterBlock = ClusterBlock()
    watching: WatchingBlock = WatchingBlock()
    languages: dict[str, LanguageBlock] = Field(default_factory=dict)
    """Languages of your own: {jq: {file: main.jq, run: "jq -c -f {file}"}}, each optionally with `build` and `mounts`
    (docs/reference/languages.md#your-own-language). Relative paths begin at the config file."""
    if TYPE_CHECKING:  # each schema has its own, further down among its keys
        training: OptimizerBlock

    @field_validator("languages", mode="before")
    @classmethod
    def _locate_typed_languages(cls, languages: Any) -> Any:
        return {} if languages is None else locate_languages(Path.cwd(), languages)

    @model_validator(mode="after")
    def _ranks_train_adapters(self) -> Self:
        training = self.training
        method = self.method
        if training.ranks > 1 and method not in ADAPTER_METHODS:
            raise ValueError(f"training.ranks above 1 needs an adapter, and method {method} has none")
        if training.shard and training.ranks == 1:
            raise ValueError("training.shard spreads the base over the ranks: set training.ranks to 2 or more")
        if training.shard and method != "lora":
            raise ValueError(f"training.shard works with method lora, not with {method}: leave one of them out")
        return self

    @model_validator(mode="before")
    @classmethod
    def _read_short_forms(cls, data: Any) -> Any:
        if not isinstance(data, dict):
            return data
        return {key: expand_short_form(key, value) for key, value in data.items()}


SHORT_FORM_KEYS = {"model": "name", "placement": "mode", "verifier": "type"}
"""Blocks that may be written as a plain text, and the key that is then meant."""


def expand_short_form(block: str, value: Any) -> Any:
    """Expand a short form such as `model: some/folder` to its block. Any other value is returned unchanged."""
    return {SHORT_FORM_KEYS[block]: value} if block in SHORT_FORM_KEYS and isinstance(value, str) else value
