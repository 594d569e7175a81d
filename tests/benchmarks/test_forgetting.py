"""The parts of the experiment on forgetting that need no engine and no sandbox."""

from __future__ import annotations

import copy

import pytest
import torch
from transformers import GraniteConfig, GraniteForCausalLM

from benchmarks.learning.forgetting import losses
from benchmarks.learning.forgetting.arms import ARMS, BASE, KL, REPLAY, reseed
from benchmarks.learning.forgetting.folder import Folder, write_json
from benchmarks.learning.forgetting.losses import Row
from benchmarks.learning.forgetting.report import Results, print_lost
from benchmarks.learning.forgetting.requests import list_measurements
from benchmarks.learning.forgetting.tasks import remove_library_name
from benchmarks.learning.forgetting.verdicts import digest_answer
from haloforge.config import RaftConfig
from haloforge.core.files import format_json_line
from haloforge.judge.api.importers import parse_prompt
from haloforge.judge.api.tasks import write_row


def test_no_two_requests_share_a_file():
    names = [request.name for arm in ARMS for _, request in list_measurements(arm)]
    assert len(set(names)) == len(names)


def test_the_replay_arm_has_the_products_defaults():
    config = RaftConfig()
    assert REPLAY.general_rows / REPLAY.batch == pytest.approx(config.replay.share)
    assert REPLAY.batch == config.training.batch_size
    assert REPLAY.rate == config.training.learning_rate
    assert REPLAY.rank == config.lora.r


def test_a_prompt_loses_the_librarys_name():
    assert remove_library_name("Using portion, split a portion interval.") == "split a interval."
    assert remove_library_name("Return the proportion.") == "Return the proportion."


def predict_alone(model, rows):
    """Return the log-probabilities at the answers' tokens, with a pass of its own for each row."""
    logits = [model(torch.tensor([row.prompt + row.answer])).logits[0, len(row.prompt) - 1 : -1] for row in rows]
    return torch.cat(logits).log_softmax(-1)


@pytest.mark.parametrize("loss", ["forward KL", "reverse KL"])
def test_packed_passes_give_the_gradient_of_single_rows(monkeypatch, loss):
    monkeypatch.setattr(losses, "PASS_TOKENS", 30)
    monkeypatch.setattr(losses, "LINE_TOKENS", 12)
    monkeypatch.setattr(losses, "CHUNK_TOKENS", 4)
    torch.manual_seed(0)
    sizes = {"vocab_size": 20, "hidden_size": 16, "intermediate_size": 16, "num_attention_heads": 2}
    config = GraniteConfig(num_hidden_layers=1, logits_scaling=4, initializer_range=0.5, **sizes)
    base = GraniteForCausalLM(config).requires_grad_(False)
    model = copy.deepcopy(base)
    trained = model.model.layers[0].self_attn.q_proj.weight
    trained.normal_().requires_grad_()
    rows = [Row(torch.randint(20, (n,)).tolist(), torch.randint(20, (8 - n // 2,)).tolist()) for n in range(1, 8)]
    taught = rows[:4]
    held = rows[4:]

    targets = torch.tensor([token for row in taught for token in row.answer])
    entropy = torch.nn.functional.nll_loss(predict_alone(model, taught), targets)
    own = torch.distributions.Categorical(logits=predict_alone(model, held))
    original = torch.distributions.Categorical(logits=predict_alone(base, held))
    pair = (original, own) if loss == "forward KL" else (own, original)
    (expected,) = torch.autograd.grad(entropy + 3 * torch.distributions.kl_divergence(*pair).mean(), trained)

    losses.add_gradients(model, base, taught, held, loss, weight=3)
    torch.testing.assert_close(trained.grad, expected)


def test_seeds_are_pooled_and_a_seed_without_all_verdicts_is_left_out(tmp_path, capsys):
    folder = Folder(tmp_path)
    tasks = [parse_prompt({"id": id_, "prompt": f"Write {id_}.", "tests": "assert f()"}) for id_ in "ab"]
    folder.locate_tasks("check").parent.mkdir()
    folder.locate_tasks("check").write_text("".join(format_json_line(write_row(task)) for task in tasks))

    answers = {
        BASE: {"a": "right", "b": "right"},
        KL: {"a": "right", "b": "wrong"},
        reseed(KL, 2): {"a": "right", "b": "right"},
        reseed(KL, 3): {"a": "wrong", "b": "not judged"},
    }
    for arm, texts in answers.items():
        write_json(folder.answers / f"{arm.name}.check.0.json", texts)
    with folder.verdicts.open("w") as file:
        for task in tasks:
            file.write(format_json_line({"answer": digest_answer(task, "right"), "status": "passed"}))
            file.write(format_json_line({"answer": digest_answer(task, "wrong"), "status": "failed"}))

    results = Results(folder)
    assert results.pool_sets(KL.recipe, ["check"]) == {"a": 1.0, "b": 0.5}
    assert results.unjudged == [f"{KL.recipe}-seed3.check.0"]

    print_lost(folder, KL, ["check"])
    printed = capsys.readouterr().out
    assert "Write b." in printed
    assert "Write a." not in printed
