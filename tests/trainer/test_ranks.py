"""Two trainer ranks, as actors that talk through gloo, learn what one learns."""

from __future__ import annotations

import asyncio
import random
from dataclasses import replace

import pytest

from haloforge.actors.cluster import connect, pin_to_node
from haloforge.actors.trainer import RayTrainer
from haloforge.core.records import TrainingExample
from haloforge.trainer.batches import collate
from haloforge.trainer.plan import CyclePart, UpdatePlan
from haloforge.trainer.settings import TrainerSettings
from tests.support.tiny_models import build_model

chance = random.Random(0)
EXAMPLES = [
    TrainingExample(str(n), (n + 1, 5), tuple(chance.choices(range(300), k=chance.randint(2, 40)))) for n in range(13)
]
"""Of unequal lengths, and so many that a last batch has nothing for the second rank."""
SHARING = [replace(example, prompt_token_ids=(*range(40), *example.prompt_token_ids)) for example in EXAMPLES[:7]]
"""These begin alike, so they train on prefix trees."""


@pytest.mark.parametrize(("ranks", "accumulation", "size"), [(2, 1, 4), (2, 2, 3), (3, 2, 2), (4, 16, 1)])
def test_each_sample_goes_to_one_rank_and_every_rank_has_work(ranks, accumulation, size):
    from haloforge.trainer.ranks import BatchDealer

    batches = [collate(EXAMPLES[start : start + size], 0, packed=False) for start in range(0, 13, size)]
    dealers = [BatchDealer(rank, ranks, accumulation) for rank in range(ranks)]
    shares = [[int(row[0]) for b in batches for part in d.take_share(b) for row in part["input_ids"]] for d in dealers]
    assert sorted(first for share in shares for first in share) == list(range(1, 14))
    assert min(map(len, shares)) >= 13 // ranks - 1


@pytest.mark.parametrize(("ranks", "tokens"), [(2, None), (3, 60), (4, 1)])
def test_ranks_with_shards_make_equally_many_passes_and_only_real_samples_count(ranks, tokens):
    from haloforge.trainer.ranks import BatchDealer

    batch = collate(EXAMPLES, 0, packed=True)
    shares = [BatchDealer(rank, ranks, 1).take_equal_share(batch, tokens) for rank in range(ranks)]
    assert len(set(map(len, shares))) == 1
    real = [piece for share in shares for piece in share if "weights" not in piece or piece["weights"].any()]
    assert sorted(int(id_) for piece in real for id_ in piece["input_ids"][piece["position_ids"] == 0]) == [
        *range(1, 14)
    ]


@pytest.mark.long
@pytest.mark.xdist_group("ranks")
def test_two_ranks_equal_one_also_with_half_of_the_base_each(tmp_path, monkeypatch):
    from safetensors.torch import load_file

    monkeypatch.delenv("RAY_ADDRESS", raising=False)
    model = str(build_model(tmp_path / "model", layers=4, intermediate=512))
    settings = TrainerSettings(model, dtype="float32", threads=1, gradient_checkpointing=True)

    def tile_the_loss(_):
        from haloforge.trainer import trl_internals

        trl_internals.DENSE_LOGITS_LIMIT = 0

    async def train(cluster, ranks, shard):
        plan = UpdatePlan(1e-3, batch_size=4, min_steps=0, logging_steps=1)
        trainer, rows, folder = (
            RayTrainer(replace(settings, shard=shard), plan, pin_to_node(cluster.here), {}, ranks=ranks),
            [],
            tmp_path / "a",
        )
        await trainer.start()
        await trainer.update(EXAMPLES, 1e-3, 0, 1, folder, rows.append)
        await trainer.update(EXAMPLES, 1e-3, 1, 2, folder, rows.append, CyclePart(1, 2))
        await trainer.restore(folder, None)
        await trainer._ranks.call_all("__ray_call__", "tile", tile_the_loss)
        await trainer.update(EXAMPLES, 1e-3, 2, 2, folder, rows.append, CyclePart(2, 2))
        await trainer.update(SHARING, 1e-3, 3, 3, folder, rows.append)
        held = [await rank.count_base_bytes.remote() for rank in trainer._ranks.actors]
        assert [part / whole for part, whole in held] == pytest.approx([0.5 if shard else 1] * ranks, abs=0.04)
        losses = [*(row["train_loss"] for row in rows), (await trainer.score(SHARING, "served")).mean_loss]
        return losses, load_file(folder / "adapter_model.safetensors")

    found = []
    for ranks, shard in ((1, False), (2, False), (2, True)):
        with connect(f"ranks-{ranks}-{shard}") as cluster:
            found.append(asyncio.run(train(cluster, ranks, shard)))
    (losses, one), *others = found
    assert len(losses) == 15
    for losses_of_two, two in others:
        assert losses_of_two == pytest.approx(losses, rel=1e-5)
        apart = max(float((one[name] - two[name]).norm() / one[name].norm()) for name in one if "lora_B" in name)
        print(f"the adapters differ by {apart:.1e} of what was learned")
        assert 0 < apart < 1e-3, "only the order of the sums differs"
