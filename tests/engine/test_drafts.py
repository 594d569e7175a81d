"""What is drafted, and when."""

import random

from haloforge.engine import drafts
from haloforge.engine.drafts import MAX_DRAFT_TOKENS, MAX_THIN_BATCH, Drafter


def write(drafter, answers, prompt=(1, 2, 3)):
    """Play equally long answers token by token, and return the first one's draft after each token."""
    ids = [object() for _ in answers]
    for id_ in ids:
        drafter.begin(id_, prompt)

    drafted = []
    for tokens in zip(*answers, strict=True):
        drafter.observe({id_: [token] for id_, token in zip(ids, tokens, strict=True)})
        drafted.append(drafter.draft(ids[0]))
    return drafted


def make_text(length, seed=0):
    return random.Random(seed).sample(range(10, 100_000), length)


def test_an_earlier_answer_and_the_prompt_are_drafted_from():
    text = make_text(200)
    drafter = Drafter()
    assert not any(write(drafter, [text]))
    assert write(drafter, [text])[150] == text[151:][:MAX_DRAFT_TOKENS]
    assert write(Drafter(), [text], prompt=text)[150] == text[151:][:MAX_DRAFT_TOKENS]


def test_guesses_that_are_seldom_right_are_given_up():
    noise = random.Random(0).choices(range(50), k=3000)
    assert sum(map(len, write(Drafter(), [noise])[-1000:])) < 20


def test_a_full_batch_gets_no_drafts():
    text = make_text(100)
    assert any(write(Drafter(), [text] * MAX_THIN_BATCH, prompt=text))
    assert not any(write(Drafter(), [text] * (MAX_THIN_BATCH + 1), prompt=text))


def test_memory_is_bounded(monkeypatch):
    monkeypatch.setattr(drafts, "MAX_CONTEXTS", 1000)
    drafter = Drafter()
    for seed in range(20):
        write(drafter, [make_text(100, seed)])
    assert len(drafter._earlier.followers) < 1100
    assert len(drafter._answers) == 1
