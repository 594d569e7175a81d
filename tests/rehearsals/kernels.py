"""Compiles the Triton kernels of Qwen2.5-Coder-7B to a GPU's machine code, and launches none.

Takes `rocm`, or on the stand-in card `cuda`. The libraries' own launch code is called, so that it chooses the
block sizes.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path
from types import SimpleNamespace

import torch

from haloforge.model.known import find_known_model
from tests.rehearsals.rocm_platform import pose_as_strix_halo

SHAPE = find_known_model("qwen2.5-coder", "7b").shape
RANK, ADAPTERS = 16, 2


def make(*sizes: int, dtype: torch.dtype = torch.bfloat16) -> torch.Tensor:
    return torch.empty(sizes, dtype=dtype)


def call_lora() -> None:
    from vllm.lora.ops.triton_ops import LoRAKernelMeta, lora_expand_op, lora_shrink_op

    hidden, inner, keys = SHAPE.hidden, SHAPE.mlp_width, SHAPE.kv_heads * SHAPE.head_dim
    fused_layers = [(hidden, [hidden, keys, keys]), (hidden, [hidden]), (hidden, [inner, inner]), (inner, [hidden])]
    weights = [  # vLLM remembers them by their address, so all stay alive
        ([make(ADAPTERS, 1, RANK, inputs) for _ in outputs], [make(ADAPTERS, 1, width, RANK) for width in outputs])
        for inputs, outputs in fused_layers
    ]
    batch = LoRAKernelMeta.make(ADAPTERS, 8192, device="cpu")
    for tokens in (64, 256):
        batch.prepare_tensors(torch.arange(tokens, dtype=torch.int32) % ADAPTERS)
        routing = batch.meta_args(tokens, False)
        for (inputs, outputs), (lora_a, lora_b) in zip(fused_layers, weights, strict=True):
            shrunk = make(len(outputs), tokens, RANK, dtype=torch.float32)
            lora_shrink_op._lora_shrink(make(tokens, inputs), lora_a, shrunk, *routing, 1.0)
            lora_expand_op._lora_expand(shrunk, lora_b, make(tokens, sum(outputs)), *routing, 0, True)


def call_attention() -> None:
    from vllm.v1.attention.ops.triton_unified_attention import unified_attention

    heads, size, context, segments = SHAPE.heads, SHAPE.head_dim, 900, 16
    cache = make(1024, 16, SHAPE.kv_heads, size)
    for requests, new_tokens in ((256, 1), (16, 1), (16, 256)):  # decoding in a large and a small batch, and prefill
        queries = make(requests * new_tokens, heads, size)
        unified_attention(
            *(queries, cache, cache, torch.empty_like(queries)),
            cu_seqlens_q=torch.arange(requests + 1, dtype=torch.int32) * new_tokens,
            max_seqlen_q=new_tokens,
            seqused_k=torch.full((requests,), context, dtype=torch.int32),
            max_seqlen_k=context,
            softmax_scale=size**-0.5,
            causal=True,
            window_size=(-1, -1),
            block_table=make(requests, 104, dtype=torch.int32),
            softcap=0,
            **dict.fromkeys(("q_descale", "k_descale", "v_descale")),
            seq_threshold_3D=32,
            num_par_softmax_segments=segments,
            softmax_segm_output=make(32, heads, segments, size, dtype=torch.float32),
            softmax_segm_max=make(32, heads, segments, dtype=torch.float32),
            softmax_segm_expsum=make(32, heads, segments, dtype=torch.float32),
        )


def call_sampler() -> None:
    from vllm.v1.worker.gpu.sample import gumbel, logprob

    zeros = torch.zeros(4, dtype=torch.int64)
    logprob.compute_token_logprobs(make(4, SHAPE.vocabulary), zeros[:, None])
    logits = make(4, SHAPE.vocabulary, dtype=torch.float32)
    gumbel.gumbel_sample(logits, zeros.int(), torch.ones(4), zeros, zeros, False, False)


def call_loss() -> None:
    from trl.kernels import chunked_logprob

    chunked_logprob._use_triton = lambda _: True
    hidden, head = make(8, 16).zero_().requires_grad_(), make(SHAPE.vocabulary, 16).zero_()
    labels, outputs = torch.zeros(8, dtype=torch.int64), ("log_probs", "entropy", "is_top1")
    found = chunked_logprob.ChunkedLogProbFunction.apply(hidden, head, None, labels, 1.0, 8192, None, 1.0, outputs)
    found[0].sum().backward()


def target_strix_halo() -> None:
    import triton
    from triton.backends.compiler import GPUTarget

    fake_driver = SimpleNamespace(
        get_current_device=lambda: 0,
        get_current_stream=lambda _: 0,
        get_current_target=lambda: GPUTarget("hip", "gfx1151", 32),
    )
    triton.runtime.driver.set_active(fake_driver)
    pose_as_strix_halo()


def target_real_card() -> None:
    """Take back the stand-in's compiler for the host."""
    from triton.backends.nvidia.compiler import CUDABackend

    CUDABackend.add_stages = CUDABackend.add_stages.__wrapped__


def main(platform: str) -> None:
    import triton

    run, compiled = triton.JITFunction.run, {}

    def compile_only(function, *args, **kwargs):
        kernel = run(function, *args, **kwargs | {"warmup": True})
        code = kernel.asm["hsaco" if platform == "rocm" else "cubin"]
        compiled[kernel.hash] = {"name": kernel.name, "shared bytes": kernel.metadata.shared, "begins": code[:4].hex()}

    triton.JITFunction.run = compile_only
    if platform == "rocm":
        target_strix_halo()
    else:
        target_real_card()
    for call in (call_lora, call_attention, call_sampler, call_loss):
        call()
    Path("found.json").write_text(json.dumps(list(compiled.values())))


if __name__ == "__main__":
    main(sys.argv[1])
