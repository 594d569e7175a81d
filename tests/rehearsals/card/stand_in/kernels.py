"""CPU kernels for the operators that have none, or whose own lacks a case that CUDA's takes."""

import torch

KERNELS = {}
WIDENING_PRODUCTS = {
    "mm.dtype": lambda a, b, _dtype: a @ b,
    "mm.dtype_out": lambda a, b, _dtype, out: torch.mm(a, b, out=out),
    "addmm.dtype": lambda c, a, b, _dtype, **factors: torch.addmm(c, a, b, **factors),
    "addmm.dtype_out": lambda c, a, b, _dtype, **options: torch.addmm(c, a, b, **options),
}
"""Products whose result is wider than their factors. They are given float32 already."""


def kernel(function):
    """Compute the operator of this name with `function`. If it has several results, return a list of the first ones."""
    KERNELS[function.__name__] = function
    return function


# ── torch's softmax, whose result may be wider than its input ───────────────────────────────────────────────────


@kernel
def _softmax(x, dim, half_to_float):
    return x.float().softmax(dim)


@kernel
def _log_softmax(x, dim, half_to_float):
    return x.float().log_softmax(dim)


@kernel
def _softmax_backward_data(grad, output, dim, dtype):
    return torch._softmax_backward_data(grad.float(), output.float(), dim, torch.float32)


@kernel
def _log_softmax_backward_data(grad, output, dim, dtype):
    return torch._log_softmax_backward_data(grad.float(), output.float(), dim, torch.float32)


# ── torch's attention. Tensors are (batch, heads, tokens, width). ───────────────────────────────────────────────


def repeat_heads(shared, query):
    """Give keys or values as many heads as the query has."""
    return shared.float().repeat_interleave(query.shape[1] // shared.shape[1], 1)


def sum_heads(grad, shared):
    """Add up the gradients of the heads that `repeat_heads` made."""
    return grad.unflatten(1, (shared.shape[1], -1)).sum(2)


def weigh(query, key, bias, is_causal, scale):
    scores = query.float() @ repeat_heads(key, query).mT * scale
    if bias is not None:
        scores += bias
    if is_causal:
        is_future = torch.ones(scores.shape[-2:], dtype=torch.bool).triu(1)
        scores.masked_fill_(is_future, -torch.inf)
    return scores.softmax(-1).nan_to_num_()  # a row of padding attends to nothing


def attend(query, key, value, bias, is_causal, scale, dropout=0.0):
    assert not dropout, "the stand-in has no dropout in attention"
    scale = scale or query.shape[-1] ** -0.5
    return weigh(query, key, bias, is_causal, scale) @ repeat_heads(value, query)


def attend_backward(grad, query, key, value, bias, is_causal, scale):
    grad = grad.float()
    scale = scale or query.shape[-1] ** -0.5
    weights = weigh(query, key, bias, is_causal, scale)

    weights_grad = grad @ repeat_heads(value, query).mT
    scores_grad = weights * (weights_grad - (weights_grad * weights).sum(-1, keepdim=True)) * scale

    query_grad = scores_grad @ repeat_heads(key, query)
    key_grad = sum_heads(scores_grad.mT @ query.float(), key)
    value_grad = sum_heads(weights.mT @ grad, value)
    return [query_grad, key_grad, value_grad]


@kernel
def _scaled_dot_product_flash_attention(query, key, value, dropout=0.0, is_causal=False, debug=False, scale=None):
    return [attend(query, key, value, None, is_causal, scale, dropout)]


@kernel
def _scaled_dot_product_efficient_attention(query, key, value, bias, log_sum, dropout=0.0, is_causal=False, scale=None):
    return [attend(query, key, value, bias, is_causal, scale, dropout)]


@kernel
def _scaled_dot_product_flash_attention_backward(
    grad, query, key, value, out, log_sum, starts_q, starts_k, max_q, max_k, dropout, is_causal, *random, scale=None
):
    return attend_backward(grad, query, key, value, None, is_causal, scale)


@kernel
def _scaled_dot_product_efficient_attention_backward(
    grad, query, key, value, bias, out, log_sum, seed, offset, dropout, wanted, is_causal=False, scale=None
):
    return attend_backward(grad, query, key, value, bias, is_causal, scale)


# ── vLLM's layers ───────────────────────────────────────────────────────────────────────────────────────────────


@kernel
def rms_norm(out, x, weight, epsilon):
    wide_weight = None if weight is None else weight.float()
    out.copy_(torch.rms_norm(x.float(), x.shape[-1:], wide_weight, epsilon))


@kernel
def fused_add_rms_norm(x, residual, weight, epsilon):
    residual.add_(x)
    rms_norm(x, residual, weight, epsilon)


@kernel
def silu_and_mul(out, x):
    gate, up = x.chunk(2, -1)
    out.copy_(torch.nn.functional.silu(gate) * up)


@kernel
def rotary_embedding(positions, query, key, head_size, cache, is_neox, *_):
    cos, sin = cache[positions.flatten()].float()[:, None].chunk(2, -1)
    for heads in (query, key):
        if heads is None:
            continue
        rotated = heads.view(len(cos), -1, head_size)[..., : cache.shape[1]]
        x, y = rotated.chunk(2, -1) if is_neox else (rotated[..., ::2], rotated[..., 1::2])
        new_x = x * cos - y * sin
        new_y = y * cos + x * sin
        x.copy_(new_x)
        y.copy_(new_y)


# ── vLLM's attention. A cache is (blocks, tokens in a block, heads, width). ─────────────────────────────────────


@kernel
def reshape_and_cache_flash(key, value, key_cache, value_cache, slots, *_):
    rows = (slots >= 0).nonzero()[:, 0]  # padding has the slot -1
    block_size = key_cache.shape[1]
    places = (slots[rows] // block_size, slots[rows] % block_size)
    key_cache[places] = key[rows]
    value_cache[places] = value[rows]


def read_cache(cache, blocks):
    """Return the requests' keys or values as torch's attention takes them. Unwritten places may hold anything."""
    return cache[blocks].flatten(1, 2).transpose(1, 2).nan_to_num()


@kernel
def varlen_fwd(
    query, key_cache, value_cache, out, starts, _key_starts, lengths, _pad, block_table, _alibi, _max_q, _max_k,
    dropout, scale, _zero, is_causal, window, _right_window, soft_cap, *_,
):  # fmt: skip
    """FlashAttention 2 over a paged cache. Requests with equally many new tokens are computed together."""
    assert is_causal
    assert not soft_cap
    block_size = key_cache.shape[1]
    new_counts = starts.diff()
    is_running = (new_counts > 0) & (lengths > 0)

    for new_count in new_counts[is_running].unique().tolist():
        requests = (is_running & (new_counts == new_count)).nonzero()[:, 0]
        ends = lengths[requests, None, None, None]
        blocks = block_table[requests, : (int(ends.max()) + block_size - 1) // block_size]
        keys = read_cache(key_cache, blocks)
        values = read_cache(value_cache, blocks)

        # How many tokens each key lies before each query.
        age = ends - new_count + torch.arange(new_count)[:, None] - torch.arange(keys.shape[2])
        is_hidden = age < 0
        if window >= 0:
            is_hidden |= age > window
        bias = torch.where(is_hidden, -torch.inf, 0.0)

        rows = starts[requests, None] + torch.arange(new_count)
        attended = attend(query[rows].transpose(1, 2), keys, values, bias, False, scale, dropout)
        out[rows] = attended.transpose(1, 2).to(out.dtype)
    return []
