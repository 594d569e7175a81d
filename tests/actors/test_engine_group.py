"""Several engines: where they go, which generates what, and their sync checks. The chaos tests have real ones."""

from __future__ import annotations

import asyncio
import json

import pytest

from haloforge.actors.engine_group import EngineGroup
from haloforge.commands.plan import describe_plan, format_plan, parse_gpu
from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput, WeightSyncFailed
from haloforge.engine.sync_check import ExactReport
from haloforge.run.reports.report import estimate_next_machine
from tests.support.fake_runs import make_run, play, results
from tests.support.fakes import FakeGenerator


class Engine(FakeGenerator):
    name = "generator-1"

    async def sample(self, request):
        await asyncio.sleep(0)
        return await super().sample(request)


class OtherTensors(Engine):
    async def inspect_adapter(self):
        return ExactReport("new", 27, differing=("q",)) if self.served else await super().inspect_adapter()


class OldScores(Engine):
    async def score(self, sequences, adapter="current"):
        return await (FakeGenerator() if self.served else super()).score(sequences, adapter)


def make_run_on(path, *engines):
    run = make_run(path, EngineGroup(engines))
    run.engines = engines
    return run


def test_prompts_are_shared_out_whole_and_only_the_first_engine_is_measured(tmp_path):
    first, second = Engine(), Engine()
    play(make_run_on(tmp_path / "two", first, second))
    play(make_run(tmp_path / "one"))
    assert results(tmp_path / "two") == results(tmp_path / "one")
    ours, theirs = ({request.id.rpartition("/")[0] for request in engine.requests} for engine in (first, second))
    assert theirs
    assert not ours & theirs
    assert not any("/eval/" in name for name in theirs)


def test_if_one_engine_has_other_tensors_none_generates(tmp_path):
    run = make_run_on(tmp_path, Engine(), OtherTensors())
    with pytest.raises(WeightSyncFailed, match="new in generator-1"):
        play(run)
    with pytest.raises(WeightSyncFailed, match="none of them may generate"):
        asyncio.run(run.generator.sample(run.engines[0].requests[0]))


def test_the_sync_check_compares_the_scores_of_each_engine(tmp_path):
    with pytest.raises(WeightSyncFailed, match="closer to the previous"):
        play(make_run_on(tmp_path, Engine(), OldScores()))


@pytest.fixture
def plan(tmp_path):
    """For a model of 1.5 billion weights."""
    shape = {"hidden_size": 1536, "intermediate_size": 8960, "num_hidden_layers": 28, "num_attention_heads": 12}
    shape |= {"num_key_value_heads": 2, "vocab_size": 151936, "tie_word_embeddings": True}
    (tmp_path / "config.json").write_text(json.dumps(shape))

    def describe(gpus, machines=1, ranks=1, **generation):
        settings = {"model": str(tmp_path), "generation": generation, "training": {"ranks": ranks}}
        return describe_plan(
            RaftConfig.model_validate(settings), [parse_gpu(f"card,{gib}") for gib in gpus], machines, 16
        )

    return describe


@pytest.mark.parametrize(
    ("gpus", "options", "engines", "verifiers"),
    [
        ([24], {}, [1], [13]),
        ([24] * 2, {}, [1], [13]),
        ([24] * 4, {}, [3], [7]),
        ([24] * 4, {"ranks": 2}, [2], [10]),
        ([24] * 4, {"engines": 2}, [2], [10]),
        ([24] * 4, {"tensor_parallel": 2, "machines": 2}, [1, 2], [13, 10]),
        ([24, 24, 2], {}, [1], [13]),
        (["128,unified"], {"machines": 2}, [1, 1], [13, 13]),
    ],
)
def test_each_free_gpu_gets_an_engine(plan, gpus, options, engines, verifiers):
    machines = plan(gpus, **options)["machines"]
    assert [(one["engines"], one["verifiers"]) for one in machines] == list(zip(engines, verifiers, strict=True))


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"engines": 2}, "engines is 2, but there is room for 1"),
        ({"ranks": 2}, r"need 1 \+ 2 GPUs"),
        ({"tensor_parallel": 5}, "12 attention heads"),
    ],
)
def test_more_than_there_is_is_refused(plan, options, words):
    with pytest.raises(BadInput, match=words):
        plan([24, 24], **options)


def test_tensor_parallelism_makes_room_and_ranks_do_not(plan):
    assert not plan([6, 24])["fits"]
    assert plan([6, 6, 24], tensor_parallel=2)["fits"]
    assert "the trainer, in each rank, needs about" in plan([24, 4, 4], ranks=2)["problem"]


def test_what_one_more_machine_brings_is_said_before_and_after(plan):
    assert "one more such machine: engines 2, verifiers 10" in format_plan(plan([24, 24]))
    cycle = {"seconds": {"generate_and_verify": 600, "train": 300, "evaluate": 100}, "verified_by": {"a": 1, "b": 1}}
    (line,) = estimate_next_machine([cycle])
    assert "took 60% of the cycles, training 30%" in line
    assert "at most 20%" in line
