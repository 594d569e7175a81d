"""Our linear layers and sampler for CPUs, against plain torch."""

from __future__ import annotations

from collections import Counter

import pytest

pytestmark = pytest.mark.xdist_group("engine")


@pytest.mark.parametrize("dtype", ["float32", "bfloat16"])
@pytest.mark.parametrize(("rows", "computed"), [([0, 1, 0, 0, 2, 1], 3), ([0, 1, 2], 3), ([1], 1), ([0, 3, 0, 3], 4)])
def test_equal_rows_are_multiplied_once_and_an_equal_checksum_is_not_enough(dtype, rows, computed):
    import torch

    from haloforge.engine.vllm_internals.cpu_linear import RowSharing

    values = torch.arange(32).view(4, 8).to(getattr(torch, dtype))
    values[3] = values[0].roll(4)
    x, sizes = values[rows], []

    def kernel(some, weight):
        sizes.append(len(some))
        return some @ weight

    assert torch.equal(RowSharing().multiply(kernel, x, values.t()), x @ values.t())
    assert sizes == [computed]


def test_once_a_steps_rows_differ_they_are_not_compared_until_the_next_step():
    import torch

    from haloforge.engine.vllm_internals.cpu_linear import RowSharing

    sharing = RowSharing()
    sizes = []

    def kernel(rows):
        sizes.append(len(rows))
        return rows

    sharing.multiply(kernel, torch.arange(16.0).view(4, 4))
    sharing.multiply(kernel, torch.ones(4, 4))
    sharing.begin_step()
    sharing.multiply(kernel, torch.ones(4, 4))
    assert sizes == [4, 4, 1]


@pytest.mark.parametrize(
    ("saved_in", "scale", "is_packed"),
    [
        ("bfloat16", 0.02, True),
        ("float16", 1, True),
        ("float32", 0.02, False),
        ("bfloat16", 1e5, False),
        ("bfloat16", 1e-6, False),
    ],
)
def test_weights_are_packed_into_float16_only_if_that_changes_no_product(saved_in, scale, is_packed):
    import torch

    from haloforge.engine.vllm_internals.cpu_linear import RowSharing, choose_kernel

    torch.manual_seed(0)
    layer, x = torch.nn.Linear(500, 1100).requires_grad_(False), torch.randn(37, 500)
    layer.weight.copy_((scale * torch.randn(1100, 500)).to(getattr(torch, saved_in)))
    expected = layer(x)
    choose_kernel(
        lambda one, _: setattr(one, "cpu_linear", torch.nn.functional.linear), RowSharing(), layer, remove_weight=True
    )
    assert (layer.weight.numel() == 0) == is_packed
    assert torch.dist(layer.cpu_linear(x, layer.weight, layer.bias), expected) < 2e-6 * expected.norm()


@pytest.mark.parametrize(("top_p", "expected"), [(None, {1: 0.6, 2: 0.1, 4: 0.3}), (0.8, {1: 2 / 3, 4: 1 / 3})])
def test_tokens_come_with_their_probabilities_and_depend_only_on_their_own_seed(top_p, expected):
    import torch

    from haloforge.engine.vllm_internals.cpu_worker import sample_tokens

    def sample(seeds):
        logits = torch.tensor([0, 0.6, 0.1, 0, 0.3, 0]).log().repeat(len(seeds), 1)
        generators = {row: torch.Generator().manual_seed(seed) for row, seed in enumerate(seeds)}
        return sample_tokens(logits, generators, None, top_p and torch.full((len(seeds),), top_p))[0].tolist()

    tokens = sample(range(4000))
    assert {token: count / 4000 for token, count in Counter(tokens).items()} == pytest.approx(expected, abs=0.03)
    assert sample(range(100, 140)) == tokens[100:140]


@pytest.mark.parametrize("mode", ["raw_logprobs", "processed_logprobs"])
def test_our_sampler_returns_the_logprobs_that_vllms_would(monkeypatch, mode):
    """GRPO and RLOO ask for the processed ones, and no tiny model's vocabulary is large enough for our sampler."""
    from types import SimpleNamespace

    import torch
    from vllm.model_executor.layers import utils
    from vllm.v1.sample.sampler import Sampler

    from haloforge.engine.vllm_internals import cpu_worker

    monkeypatch.setattr(cpu_worker.CPUWorker, "load_model", lambda _: None)
    monkeypatch.setattr(utils, "dispatch_cpu_unquantized_gemm", utils.dispatch_cpu_unquantized_gemm)
    worker = object.__new__(cpu_worker.Worker)
    worker.model_runner = SimpleNamespace(sampler=Sampler(mode))
    worker.speculative_config = None
    worker.model_config = SimpleNamespace(logprobs_mode=mode, get_vocab_size=lambda: cpu_worker.MIN_VOCABULARY)
    worker.load_model()

    sampler = worker.model_runner.sampler.topk_topp_sampler
    logits = torch.tensor([[0.6, 0.1, 0.3], [0.2, 0.3, 0.5]]).log()
    top_p = torch.full((2,), 0.75)
    _, ours = sampler.forward(logits.clone(), {}, None, top_p)
    _, theirs = sampler.forward_native(logits.clone(), {}, None, top_p)
    assert sampler.forward.func is cpu_worker.sample_tokens
    torch.testing.assert_close(ours, theirs)


@pytest.mark.parametrize(("wants_logprobs", "expected"), [(None, [[1, 2, 3], [4], [1, 2]]), (0, [[1], [4], [1]])])
def test_a_draft_stands_as_far_as_it_equals_what_is_drawn(wants_logprobs, expected):
    from dataclasses import make_dataclass
    from types import SimpleNamespace

    import torch
    from vllm.v1.outputs import SamplerOutput

    from haloforge.engine.vllm_internals.cpu_drafts import check_drafts

    def draw(logits, _metadata):
        return SamplerOutput(logits.argmax(dim=1, keepdim=True).int(), None)

    # The first draft is right, the second request has none, and the third draft is wrong in its second token.
    drafts = SimpleNamespace(num_draft_tokens=[2, 0, 3], draft_token_ids=torch.tensor([1, 2, 1, 0, 3]))
    logits = torch.eye(5)[[1, 2, 3, 4, 1, 2, 3, 4]]
    fields = {"temperature": None, "top_p": None, "generators": {}, "max_num_logprobs": wants_logprobs}
    metadata = make_dataclass("Metadata", list(fields))(**fields)

    tokens = check_drafts(draw, drafts, None, logits, metadata).sampled_token_ids.tolist()
    assert [[token for token in row if token >= 0] for row in tokens] == expected
