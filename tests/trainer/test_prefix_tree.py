"""A prefix tree trains and scores like separate samples, on fewer tokens, and only in models that pass the probe."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest
import torch

from haloforge.core.records import TrainingExample
from haloforge.judge.tasks.sft_rows import SftRow
from haloforge.trainer import prefix_tree
from haloforge.trainer.batches import Collator, join_tokens, split_batch
from haloforge.trainer.memory import TREE_MEMORY_FACTOR
from haloforge.trainer.model_trainer import ModelTrainer
from haloforge.trainer.plan import UpdatePlan
from haloforge.trainer.predictions import compute_logits, plan_predictions
from haloforge.trainer.probes import RowProbes
from haloforge.trainer.schedule import CheckpointSchedule
from haloforge.trainer.sft import SftJob, run_sft
from haloforge.trainer.targets import find_linear_layers
from tests.support.architectures import GPT_OSS, GRANITE, MODELS
from tests.support.live_tensors import Live
from tests.support.tiny_models import build_model
from tests.support.training import PLAN, examples, flat, settings

pytestmark = pytest.mark.xdist_group("training")

ONE_STEP = UpdatePlan(learning_rate=1e-3, batch_size=4, gradient_accumulation_steps=3, min_steps=0, number=1)


def answers(system=40, questions=(9, 2, 5, 7), each=3, longest=6):
    """Build samples of several prompts that begin alike, whose answers begin alike too."""
    chance = random.Random(0)

    def tokens(count):
        return tuple(chance.randrange(5, 200) for _ in range(count))

    common, start = tokens(system), tokens(2)
    prompts = [common + tokens(length) for length in questions]
    return [
        TrainingExample("", prompt, start + tokens(chance.randint(0, longest)))
        for prompt in prompts
        for _ in range(each)
    ]


def as_tree(rows):
    return Collator(sorted(rows, key=join_tokens), 0, packed=False, tree=True)([{"batch": range(len(rows))}])


def count_prefixes(rows):
    """Count the distinct prefixes from which a token is predicted."""
    return len({tokens[:end] for tokens in map(join_tokens, rows) for end in range(1, len(tokens))})


@pytest.fixture(scope="module")
def base(tmp_path_factory):
    return build_model(tmp_path_factory.mktemp("qwen2"))


def count_tokens(trainer, training):
    """Return a list to which the number of tokens of each later training pass, or scoring pass, is appended."""
    counts = []
    trainer._base.get_input_embeddings().register_forward_hook(
        lambda module, ids, _: counts.extend([ids[0].numel()] * (module.training == training))
    )
    return counts


def step(base, rows, out, **more):
    """Return the gradients of one step over all rows, and the tokens that the model computed for them."""
    trainer = ModelTrainer(settings(base, **more))
    trainer.write_random_adapter(out)
    counts = count_tokens(trainer, training=True)
    trainer.update(rows, ONE_STEP, out)
    return torch.cat([state["exp_avg"].flatten() for state in trainer.optimizer_state.values()]), sum(counts)


@pytest.mark.parametrize("way", ["plain", "weighted", "tiled"])
def test_the_gradients_are_the_same_and_no_token_is_computed_twice(base, tmp_path, monkeypatch, way):
    rows = [row if way == "plain" else replace(row, weight=1 - n / 5) for n, row in enumerate(answers())]
    with monkeypatch.context() as patch:
        patch.setattr(prefix_tree, "MIN_SAVED_SHARE", 1.0)
        separate, many = step(base, rows, tmp_path / "separate")
    if way == "tiled":
        monkeypatch.setattr("haloforge.trainer.trl_internals.DENSE_LOGITS_LIMIT", 0)
    tree, few = step(base, rows, tmp_path / "tree")
    assert (tree - separate).norm() < 1e-4 * separate.norm()
    assert few == count_prefixes(rows) < many / 4


@pytest.mark.parametrize("block", [1, 6, 128])
def test_any_tree_gives_the_logits_of_separate_samples(base, monkeypatch, block):
    """With two token ids, samples branch anywhere, repeat, and are prefixes of each other."""
    monkeypatch.setattr(prefix_tree, "MIN_BLOCK_TOKENS", block)
    model, chance = ModelTrainer(settings(base))._model, random.Random(block)

    def tokens():
        return tuple(chance.choices((0, 7), (1, 4), k=chance.randint(1, 7)))

    for _ in range(15):
        rows = [TrainingExample("", tokens(), tokens()) for _ in range(chance.randint(2, 9))]
        batch = as_tree(rows)
        tree = plan_predictions(model, batch)
        padded = plan_predictions(model, {name: batch[name] for name in ("input_ids", "labels")})
        assert tree.inputs["input_ids"].numel() == count_prefixes(rows)
        assert tree.targets[tree.by_label].tolist() == padded.targets.tolist()
        with torch.no_grad():
            assert torch.allclose(compute_logits(model, tree)[tree.by_label], compute_logits(model, padded), atol=1e-4)


def test_scores_are_the_same_from_fewer_tokens_also_in_several_trees(base, monkeypatch):
    trainer, rows = ModelTrainer(settings(base)), answers()
    trainer.score(rows)  # runs the probe
    counts = count_tokens(trainer, training=False)
    whole = trainer.score(rows, "served")
    assert counts == [count_prefixes(rows)]
    monkeypatch.setattr("haloforge.trainer.scoring.BATCH_TOKENS", 70)
    monkeypatch.setattr("haloforge.trainer.scoring.BLOCK_LOGITS", 5 * 384)
    counts.clear()
    several = trainer.score(rows, "served")
    assert 50 < max(counts) <= 70
    monkeypatch.setattr(prefix_tree, "MIN_SAVED_SHARE", 1.0)
    separate = trainer.score(rows, "served")
    for scores in (whole, several):
        assert flat(scores) == pytest.approx(flat(separate), abs=1e-4)
        assert (scores.entropy, scores.rounding) == pytest.approx((separate.entropy, separate.rounding), rel=1e-3)


def test_samples_that_share_nothing_get_neither_a_tree_nor_a_probe(base, tmp_path, monkeypatch):
    monkeypatch.delattr(RowProbes, "_run")
    monkeypatch.delattr(prefix_tree.PrefixTree, "build_inputs")
    assert ModelTrainer(settings(base)).update(examples(12), ONE_STEP, tmp_path).optimizer_steps == 1


def test_a_batch_is_split_by_the_nodes_of_its_trees(base):
    pieces = list(split_batch(as_tree(answers()), None, tokens=75))
    assert 1 < len(pieces) < 5
    assert all(plan_predictions(None, piece).inputs["input_ids"].numel() <= 75 for piece in pieces)


@pytest.mark.long
@pytest.mark.parametrize("checkpointing", [False, True])
@pytest.mark.parametrize(
    "rows",
    [answers(300, (20,) * 12, 3, 20), answers(20, (300,) * 3, 2, 20), answers(200, (210,) * 3, 2, 200)],
    ids=["long system prompt", "long prompts", "long branches"],
)
def test_a_tree_needs_no_more_memory_than_is_planned_for_its_nodes(tmp_path, rows, checkpointing):
    base = build_model(tmp_path, hidden=256, intermediate=768, heads=4, layers=3)
    model = ModelTrainer(settings(base, gradient_checkpointing=checkpointing))._model.train()

    def measure_peak(batch):
        model.zero_grad()
        with Live() as live:
            compute_logits(model, plan_predictions(model, batch), slice(1)).sum().backward()
        return live.peak

    planned = TrainingExample("", (5,) * int(TREE_MEMORY_FACTOR * count_prefixes(rows)), (6,))
    assert measure_peak(as_tree(rows)) <= measure_peak(as_tree([planned]))


def test_an_sft_on_trees_resumes_to_the_same_bytes(base, tmp_path, monkeypatch):
    trees, build = [], prefix_tree.PrefixTree.build_inputs
    monkeypatch.setattr(
        prefix_tree.PrefixTree, "build_inputs", lambda tree: trees.append(torch.is_grad_enabled()) or build(tree)
    )
    rows = [SftRow(f"write {n}", f"int main return {n}") for n in range(16)]
    job = SftJob(settings(base, lora_dropout=0.1), rows, replace(PLAN, min_steps=0), system_prompt="sum max " * 20)
    job = replace(job, schedule=CheckpointSchedule(save_steps=2))
    run_sft(job, tmp_path / "a")
    assert sum(trees) == 1 + 4, "the probe, and each step"
    run_sft(job, tmp_path / "b", resume=tmp_path / "a/checkpoint-2")
    whole, resumed = ((tmp_path / name / "final_model/adapter_model.safetensors").read_bytes() for name in "ab")
    assert resumed == whole


@pytest.mark.parametrize("dtype", ["float32", "bfloat16"])
def test_the_probe_refuses_a_model_that_ignores_positions_or_leaks_along_the_row(base, dtype):
    def probe(change=None, **more):
        trainer = ModelTrainer(settings(base, dtype=dtype, **more))
        if change:
            change(trainer._base.model)
        return trainer._probes.can_use_tree(100), trainer._probes.can_pack

    def ignore_positions(decoder):
        decoder.register_forward_pre_hook(
            lambda _, args, named: (args, named | {"position_ids": None}), with_kwargs=True
        )

    def leak(decoder):
        decoder.layers[0].mlp.register_forward_hook(lambda _, __, output: output + 1e-4 * output.cumsum(dim=1))

    assert probe() == (True, True)
    assert probe(ignore_positions) == probe(leak) == (False, False)
    assert probe(attn_implementation="eager") == (False, True)
    assert probe(lambda decoder: setattr(decoder.config, "sliding_window", 99)) == (False, True)


FAMILIES = {
    "granitemoehybrid": GRANITE,
    "falcon": {},
    **{family: config for family, (config, _) in MODELS.items()},
    "gpt2": dict.fromkeys(("attn_pdrop", "embd_pdrop", "resid_pdrop"), 0.0),
    "gpt_oss": GPT_OSS,
}


@pytest.mark.few(1)
@pytest.mark.parametrize("family", FAMILIES)
def test_each_family_trains_on_a_tree_with_the_same_gradients_or_on_padded_rows(tmp_path, monkeypatch, family):
    base = build_model(tmp_path / "base", family, **FAMILIES[family])
    more = {"gradient_checkpointing": True, "lora_target_modules": find_linear_layers(str(base), False).names}
    monkeypatch.setattr("haloforge.trainer.trl_internals.DENSE_LOGITS_LIMIT", 0)
    tree, few = step(base, answers(), tmp_path / "tree", **more)
    monkeypatch.undo()
    monkeypatch.setattr(prefix_tree, "MIN_SAVED_SHARE", 1.0)
    separate, many = step(base, answers(), tmp_path / "separate", **more)
    assert (tree - separate).norm() < 1e-3 * separate.norm()
    assert (few == many) == (family in ("lfm2", "qwen3_5_text", "falcon", "gpt_oss"))
