"""Estimates a model's memory in the engine and in the trainer, from its config and the headers of its weight files.

The estimates are made before anything loads. budgets.py uses them to divide the GPUs.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from haloforge.config.blocks import ADAPTER_METHODS, Method
from haloforge.hardware.devices import GIB
from haloforge.model.metadata import count_parameters
from haloforge.model.quantisation import measure_quantised_layers
from haloforge.model.shape import StepKind, read_model_shape

ENGINE_RUNTIME_BYTES = int(1.5 * GIB)
"""An engine's runtime context and captured graphs, which stay on the GPU while it sleeps."""
TRAINER_RUNTIME_BYTES = 1 * GIB
"""The trainer's runtime context. It lies outside torch's allocator, and stays on the GPU while the trainer sleeps."""
MIN_ALLOCATOR_CACHE_BYTES = GIB // 2
"""What torch's allocator holds on a GPU beside any model's tensors: workspaces, and partly used blocks."""
STEP_TOKENS = 8192
"""The default number of tokens in one step of an engine on a GPU."""
ENGINE_LOGIT_ROWS = 1024
"""The rows of logits that the engine computes at once when it scores (vllm/v1/worker/gpu/sample/prompt_logprob.py)."""
TRAINER_LOGIT_ROWS = 256
"""The rows of logits that the trainer computes at once when it scores."""
MAX_DENSE_LOGITS = 2**28
"""The most logits (labels × vocabulary) that a training pass computes at once: 1 GiB in float32."""
MAX_DENSE_LOGITS_ON_GPU = MAX_DENSE_LOGITS // 4
LOGIT_BYTES = 12
"""Bytes per logit, including its softmax and its gradient."""
MAX_PASS_TOKENS = 4096
"""The most tokens in a training pass on a GPU. Attention over a packed row grows with the square of its length."""
CPU_PASS_BYTES = 3 * GIB
"""The activations of a training pass on a CPU stay below this, unless one sample needs more. It does not depend on the
free memory, so that a resumed run adds its gradients in the same order."""

TRAINED_WEIGHT_BYTES = {"full": 20, "sparse": 25}
"""The bytes per trained weight: float32 values for the weight, its gradient, AdamW's two moments and a rollback copy.

Method sparse adds the initial value and one byte of mask.
"""
QUANTISED_WEIGHT_BYTES = {4: 0.53, 8: 1.0}
"""Bytes per quantised weight, including its scales, by bit width."""


@dataclass(frozen=True, slots=True)
class PromptSizes:
    """Describes a run's prompts for planning. A number is 0 where it is not known."""

    count: int = 0
    mean_tokens: int = 0
    has_images: bool = False


UNKNOWN_PROMPTS = PromptSizes()


@dataclass(frozen=True, slots=True)
class MemoryNeeds:
    """Bytes that a model needs, in the engine and in the trainer."""

    weights: int
    """Weights in the engine, with room for two adapters."""
    kv_per_token: int
    """Keys and values of one token, all layers."""
    longest_tokens: int
    requests: int = 1
    """The number of requests that the engine works on at once."""
    step_bytes: int = 0
    """The temporary memory of an engine step: activations and logits."""
    base: int = 0
    """Weights in the trainer."""
    adapter: int = 0
    """The adapter, its gradient, the two moments of AdamW, and the copies from before and after an update."""
    activations: int = 0
    """The activations of one training step."""
    logits: int = 0
    """The logits of one training step, with their gradient."""
    allocator_cache: int = 0
    """What torch's allocator holds on a GPU beyond the trainer's live tensors."""
    trainer_headroom: int = 0
    """Extra memory that the trainer can use for whole passes without gradient checkpointing."""
    sample_bytes: int = 0
    """The KV cache of a prompt of mean length with a full-length answer. 0 means the same as `cache`."""
    longest_sample_bytes: int = 0
    """The KV cache of the longest prompt with a full-length answer."""
    request_bytes: int = 0
    """The KV cache of a running request, planned with half an answer: the most that it holds on average as it grows.
    If the cache still fills up, vLLM makes the newest requests wait."""
    state_block_bytes: int = 0
    """The size of a cache block in a model with state layers, else 0. vLLM needs one block per request."""
    parameters: int = 0
    """The whole model's parameter count."""

    @property
    def engine_bytes_without_cache(self) -> int:
        return self.weights + self.step_bytes + ENGINE_RUNTIME_BYTES

    @property
    def cache(self) -> int:
        """The smallest KV cache with which vLLM starts: enough to prefill one sequence of maximum length."""
        return max(self.kv_per_token * self.longest_tokens, self.longest_sample_bytes)

    def count_samples(self, cache_bytes: int) -> int:
        """Return how many full-length samples a KV cache holds. Short answers and shared prompts make room for more."""
        return cache_bytes // (self.sample_bytes or self.cache)

    @property
    def engine(self) -> int:
        """The least memory with which the engine can sample."""
        return self.engine_bytes_without_cache + self.cache

    @property
    def max_engine_bytes(self) -> int:
        """The most memory that the engine can use: enough for every request to have its whole cache."""
        return self.engine_bytes_without_cache + max(self.cache, self.requests * (self.sample_bytes or self.cache))

    @property
    def trainer(self) -> int:
        tensors = self.base + self.adapter + self.activations + self.logits
        return tensors + self.allocator_cache + TRAINER_RUNTIME_BYTES


def classify_gpu_step(method: Method, bytes_per_weight: int, has_dropout: bool) -> StepKind:
    if method != "lora" or bytes_per_weight != 2:
        return "any"
    return "LoRA with dropout" if has_dropout else "LoRA"


def estimate_memory_needs(
    model_dir: str | Path,
    *,
    engine_bytes_per_weight: int,
    trainer_bytes_per_weight: int,
    max_model_len: int,
    batch_size: int,
    lora_r: int,
    checkpointing: bool,
    requests: int = 1,
    step_tokens: int = STEP_TOKENS,
    method: Method = "lora",
    bits: int = 4,
    prompt_tokens: int = 0,
    answer_tokens: int | None = None,
    prompts: PromptSizes = UNKNOWN_PROMPTS,
    trains_on_gpu: bool = False,
    dropout: float = 0.0,
    workers: int = 1,
    shards: int = 1,
) -> MemoryNeeds:
    """Estimate the memory that the engine and the trainer need on each GPU.

    Args:
        requests: how many requests the engine runs at once.
        step_tokens: the most tokens in one step of the engine.
        bits: the width of a quantised weight, with method qlora.
        prompt_tokens: the length of the longest prompt.
        answer_tokens: the length of a full answer. None means `max_model_len`.
        workers: the number of GPUs over which the engine spreads the model.
        shards: the number of GPUs over which the trainer spreads the base.
    """
    shape = read_model_shape(model_dir)
    quantised = measure_quantised_layers(model_dir, shape)
    # An element of a quantised tensor may hold several weights, so there the files' shapes do not count them.
    parameters = shape.weights if quantised else count_parameters(model_dir) or shape.weights
    adapter_parameters = shape.count_lora_parameters(lora_r) if method in ADAPTER_METHODS else 0

    # A pass of the trainer.
    tokens = batch_size * max_model_len
    if not prompts.has_images:
        fitting_tokens = CPU_PASS_BYTES // shape.activations(1, checkpointing)
        tokens = max(max_model_len, min(tokens, fitting_tokens))
    is_traced = trains_on_gpu and not prompts.has_images
    step = classify_gpu_step(method, trainer_bytes_per_weight, dropout > 0) if is_traced else "any"
    activations = shape.activations(tokens, checkpointing, step)
    full_pass_activations = shape.activations(max(tokens, MAX_PASS_TOKENS), checkpointing=False, step=step)

    # Scoring runs after the step has freed its activations, so only its excess over them counts.
    scoring_bytes = 24 * TRAINER_LOGIT_ROWS * shape.vocabulary - activations
    # Samples with images never get the tiled loss.
    dense_logits = MAX_DENSE_LOGITS_ON_GPU if trains_on_gpu and not prompts.has_images else MAX_DENSE_LOGITS
    loss_bytes = LOGIT_BYTES * min(tokens * shape.vocabulary, dense_logits)
    logits = max(loss_bytes, scoring_bytes)
    # The allocator keeps freed blocks, and cannot use them for larger tensors. Those of the logits are the largest.
    allocator_cache = MIN_ALLOCATOR_CACHE_BYTES + logits if trains_on_gpu else 0

    # The KV cache of a usual sample, of the longest, and of a running request, which has half of its answer.
    def lay_out_cache(length: int) -> tuple[int, int]:
        return shape.lay_out_cache(min(length, max_model_len), engine_bytes_per_weight)

    mean_prompt = prompts.mean_tokens or prompt_tokens
    answer = answer_tokens or max_model_len
    block_bytes, blocks = lay_out_cache(mean_prompt + answer)
    _, longest_blocks = lay_out_cache(prompt_tokens + answer)
    _, request_blocks = lay_out_cache(mean_prompt + answer // 2)
    cache_shards = min(workers, shape.kv_heads)

    # The engine's weights. vLLM keeps a quantised checkpoint as it is stored.
    embedding_parameters = min(parameters, shape.embeddings)
    layer_parameters = parameters - embedding_parameters
    engine_layer_bytes = quantised.stored_bytes if quantised else layer_parameters * engine_bytes_per_weight
    engine_bytes = engine_layer_bytes + (embedding_parameters + 2 * adapter_parameters) * engine_bytes_per_weight

    # The trainer's frozen base.
    bytes_per_layer_weight = QUANTISED_WEIGHT_BYTES[bits] if method == "qlora" else trainer_bytes_per_weight
    if quantised and quantised.stay_packed_in_training:
        bytes_per_layer_weight = quantised.stored_bytes / layer_parameters
    if shards > 1:  # two layers are gathered at a time: the running one and the next
        layer_parameters = layer_parameters // shards + 2 * layer_parameters // shape.layers
    frozen_bytes = int(bytes_per_layer_weight * layer_parameters) + trainer_bytes_per_weight * embedding_parameters

    # A step of the engine.
    token_width = 2 * shape.hidden + 3 * shape.mlp_width * shape.active_experts
    engine_logits = (engine_bytes_per_weight + 4) * ENGINE_LOGIT_ROWS * shape.vocabulary

    return MemoryNeeds(
        weights=engine_bytes // workers,
        kv_per_token=shape.count_kv_bytes(engine_bytes_per_weight) // cache_shards,
        longest_tokens=max_model_len,
        requests=requests,
        step_bytes=engine_bytes_per_weight * step_tokens * token_width + engine_logits,
        base=TRAINED_WEIGHT_BYTES[method] * parameters if method in TRAINED_WEIGHT_BYTES else frozen_bytes,
        adapter=24 * adapter_parameters,
        activations=activations,
        logits=logits,
        allocator_cache=allocator_cache,
        trainer_headroom=max(0, full_pass_activations - activations),
        sample_bytes=block_bytes * blocks // cache_shards,
        longest_sample_bytes=block_bytes * longest_blocks // cache_shards,
        request_bytes=block_bytes * request_blocks // cache_shards,
        state_block_bytes=block_bytes // cache_shards if shape.state_layers else 0,
        parameters=parameters,
    )
