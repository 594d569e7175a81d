"""A model that sees: what engine and trainer say to the same pictures, and a whole cycle of the loop."""

from __future__ import annotations

import asyncio
import json
from functools import partial

import pytest
from transformers import AutoProcessor

from haloforge.core.errors import BadInput
from haloforge.core.records import SampleRequest, Seen, Task, TrainingExample
from haloforge.engine.engine import VllmEngine
from haloforge.engine.settings import EngineSettings
from haloforge.engine.sync_check import rms_difference
from haloforge.judge.images import open_image
from haloforge.model.rendering import load_tokenizer, render_prompt, render_text
from haloforge.model.vision import ImageTokenCounter, require_vision_model
from haloforge.trainer.model_trainer import ModelTrainer
from haloforge.trainer.plan import UpdatePlan
from haloforge.trainer.settings import TrainerSettings
from tests.support.tiny_eyes import build_llava, build_qwen, build_seeing_model, draw
from tests.support.tiny_models import ALL_PROJECTIONS, build_model
from tests.support.whole_runs import command, finish, lines, statistics, wait_until

pytestmark = pytest.mark.xdist_group("engine")

COLOURS = ("red", "green", "blue", "white", "yellow", "orange")


@pytest.fixture(scope="module")
def model(tmp_path_factory):
    return build_seeing_model(tmp_path_factory.mktemp("seeing"))


@pytest.fixture(scope="module")
def pictures(tmp_path_factory):
    return draw(tmp_path_factory.mktemp("pictures"), "red", "green", "white")


def example(sample):
    return TrainingExample(sample.id, sample.prompt_token_ids, sample.token_ids, sample.seen)


def request(number, images, temperature=1.0):
    prompt = Task(f"p{number}", "write main", images=images)
    return SampleRequest(f"s{number}", prompt, 1, 0, seed=number, temperature=temperature, max_new_tokens=12)


@pytest.mark.long
def test_engine_and_trainer_see_the_same_before_and_after_an_update(model, pictures, tmp_path):
    compare(model, pictures, tmp_path)


def test_a_frozen_part_that_sees_looks_at_each_picture_once(model, pictures, tmp_path, monkeypatch):
    settings = TrainerSettings(
        str(model), dtype="float32", lora_target_modules=ALL_PROJECTIONS, images=True, max_pixels=900
    )
    trainer, looked = ModelTrainer(settings), []
    trainer._base.model.vision_model.register_forward_hook(lambda *_: looked.append(1))
    tokenizer = trainer.tokenizer
    ids = tuple(tokenizer.encode("<|user|><image>main<end_of_utterance><|assistant|>"))
    seen = [Seen((picture,), ids) for picture in pictures]
    marks = tokenizer.encode("<fake_token_around_image><global-img>") + 4 * tokenizer.encode("<image>")
    place = ids.index(*tokenizer.encode("<image>"))
    whole = (*ids[:place], *marks, marks[0], *ids[place + 1 :])
    lessons = [TrainingExample(str(i), whole, (20 + i, 30), seen[i % 3]) for i in range(6)]
    scores = trainer.score(lessons)
    trainer.update(lessons, UpdatePlan(learning_rate=1e-3, epochs=2, batch_size=2, min_steps=1), tmp_path / "adapter")
    assert len(looked) == len(pictures)
    monkeypatch.setattr("haloforge.model.vision.FEATURE_CACHE_BYTES", 0)  # nothing is kept
    trainer.start_adapter(None)
    assert trainer.score(lessons).logprobs == trainer.score(lessons).logprobs == scores.logprobs
    assert len(looked) == 2 * len(pictures)
    trainer._image_encoder._caches_features = False  # and pixels go through the whole model
    assert rms_difference(trainer.score(lessons).logprobs, scores.logprobs) < 1e-5
    assert len(looked) > 2 * len(pictures)


@pytest.mark.long
@pytest.mark.parametrize("kind", ["qwen2_vl", "qwen2_5_vl", "llava"])
def test_other_families_see_the_same_too(kind, pictures, tmp_path):
    pytest.importorskip("torchvision", reason="vLLM serves these models only with torchvision")
    (tmp_path / "model").mkdir()
    build = build_llava if kind == "llava" else partial(build_qwen, kind=kind)
    compare(build(tmp_path / "model"), pictures, tmp_path)


def compare(model, pictures, tmp_path):
    """Engine and trainer give the same scores, before and after an update; with another picture they are others."""
    engine = VllmEngine(
        EngineSettings(
            str(model), dtype="float32", max_model_len=128, max_num_seqs=8, images=2, max_pixels=900, max_lora_rank=8
        )
    )
    trainer = ModelTrainer(
        TrainerSettings(
            str(model),
            dtype="float32",
            served_dtype="float32",
            lora_r=8,
            lora_target_modules=ALL_PROJECTIONS,
            images=True,
            max_pixels=900,
        )
    )
    shown = [(pictures[0],), (pictures[1],), pictures[:2], ()]

    async def talk():
        await engine.start()
        try:
            samples = await asyncio.gather(*(engine.sample(request(n, images)) for n, images in enumerate(shown)))
            examples = [example(sample) for sample in samples]
            assert [bool(e.seen) for e in examples] == [True, True, True, False]
            before, ours = await engine.score(examples), trainer.score(examples)
            assert rms_difference(before, ours.logprobs) < 1e-4

            seen = examples[0].seen
            other = TrainingExample(
                "other", *examples[0].__getstate__()[1:3], type(seen)((pictures[2],), seen.token_ids)
            )
            assert rms_difference(await engine.score([other]), trainer.score([other]).logprobs) < 1e-4
            assert rms_difference(await engine.score([other]), before[:1]) > 1e-3  # the picture counts

            trainer.update(examples, UpdatePlan(learning_rate=1e-2, batch_size=4, min_steps=4), tmp_path / "one")
            await engine.load_adapter(tmp_path / "one", 1)
            report = await engine.inspect_adapter()
            assert report.matched
            assert (report.missing, report.differing, report.extra) == ((), (), ())
            after = await engine.score(examples)
            assert rms_difference(after, trainer.score(examples).logprobs) < 1e-4
            assert rms_difference(after, before) > 1e-2
        finally:
            await engine.close()

    asyncio.run(talk())


def test_tokens_of_pictures_are_counted_from_their_sizes(model, pictures):
    tokenizer = load_tokenizer(model)
    ids = render_prompt(tokenizer, "write main", images=2)
    text = tokenizer.decode(ids)
    processed = AutoProcessor.from_pretrained(model)(text=[text], images=[[open_image(p) for p in pictures[:2]]])
    assert len(ids) + ImageTokenCounter(str(model), 10**6).count_extra_tokens(pictures[:2]) == len(
        processed["input_ids"][0]
    )


def test_a_model_that_sees_nothing_is_refused(tmp_path):
    with pytest.raises(BadInput, match="takes none"):
        require_vision_model(build_model(tmp_path))


@pytest.fixture(scope="module")
def half_right(model, tmp_path_factory):
    """A model that answers 7 as often as 8, whatever it sees, with tasks for which 7 is right."""
    place = tmp_path_factory.mktemp("half-right")
    shown = draw(place / "pictures", *COLOURS)
    tokenizer, processor = load_tokenizer(model), AutoProcessor.from_pretrained(model)
    asked = tuple(render_prompt(tokenizer, "write main", images=1))
    seven, eight = (render_text(tokenizer, digit) for digit in "78")
    whole = processor(text=[tokenizer.decode(asked)], images=[[open_image(shown[0])]])["input_ids"][0]
    lessons = [
        TrainingExample(f"{n}/{digit[0]}", tuple(whole), tuple(digit), Seen((picture,), asked))
        for n, picture in enumerate(shown)
        for digit in (seven, eight)
    ]
    trainer = ModelTrainer(TrainerSettings(str(model), method="full", dtype="float32", images=True, max_pixels=10**6))
    trainer.update(lessons, UpdatePlan(learning_rate=3e-3, epochs=20, batch_size=12, min_steps=1), place / "model")
    rows = [
        {"id": colour, "prompt": "write main", "image": f"pictures/{colour}.png", "answer": 7} for colour in COLOURS
    ]
    (place / "prompts.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows[2:]))
    (place / "heldout.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows[:2]))
    return place


@pytest.mark.long
def test_a_model_learns_from_its_right_answers_about_pictures_also_after_a_kill(half_right):
    settings = (
        "raft.samples_per_prompt=8", "raft.max_kept_per_prompt=8", "generation.max_new_tokens=4",
        "generation.temperature=1.0", "training.batch_size=2", "training.gradient_accumulation_steps=1",
        "training.learning_rate=1e-2", "evaluation.prompts=heldout.jsonl", "evaluation.samples=16",
    )  # fmt: skip
    arguments = ("--model", "model", "--prompts", "prompts.jsonl", "--verifier", "vision", "--output", "run")
    killed = command(half_right, *arguments, "--cycles", "1", *(f"--set={text}" for text in settings))
    wait_until(lambda: lines(half_right / "run/cycle_1_samples.jsonl") >= 4, killed)
    killed.kill()
    killed.communicate()
    assert "continue: " in finish(command(half_right, "status", "run", module="haloforge.commands.cli"))
    finish(command(half_right, "--output", "run"))
    before, after = statistics(half_right / "run")["cycles"]
    assert after["eval"]["heldout"]["pass_at_1"] - before["eval"]["heldout"]["pass_at_1"] > 0.15
    assert after["swap"]["proof"]["exact"]
    assert after["compile_rate"] is None
    rows = [json.loads(line) for line in (half_right / "run/cycle_1_samples.jsonl").read_text().splitlines()]
    assert len({row["id"] for row in rows}) == len(rows) == 4 * 8
    assert set(rows[0]["seen"]["images"][0]) == {"path", "digest"}
