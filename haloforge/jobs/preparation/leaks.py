"""Keeps what a model is measured with out of what it is trained on."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping

from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.data.likeness import normalise_text
from haloforge.data.overlap import find_leaks

log = logging.getLogger("haloforge")

MIN_LEAK_CHARACTERS = 40
"""A shorter text may be in the few-shot context by chance, and does not count as a leak."""


def drop_benchmark_tasks(prompts: Mapping[str, Task], file: str) -> dict[str, Task]:
    """The prompts without those that a public benchmark measures with. Raises BadInput if nothing is left."""
    if measured := [prompt for prompt in prompts.values() if prompt.origin.is_measured]:
        words = f"prompts of {file} are tasks that {measured[0].origin.set_name} measures with"
        if len(measured) == len(prompts):
            raise BadInput(f"all {words}, for evaluation only. Take other rows, or set train_on_evaluation_data: true")
        log.warning(
            "%d of %d %s, and are not trained on; train_on_evaluation_data: true trains on them",
            *(len(measured), len(prompts), words),
        )
    return {id_: prompt for id_, prompt in prompts.items() if not prompt.origin.is_measured}


def drop_leaks(
    prompts: Mapping[str, Task], held_out: Mapping[str, Mapping[str, Task]], skips_boilerplate: bool = True
) -> dict[str, Task]:
    """The prompts without those that say nearly the same as held-out ones, or show the same images.

    Raises BadInput if none are left.
    """
    measured = [(id_, prompt.subject) for group in held_out.values() for id_, prompt in group.items()]
    ids = list(prompts)
    texts = [prompts[id_].subject for id_ in ids]
    if found := find_leaks(texts, measured, one_author=True, skips_boilerplate=skips_boilerplate):
        first = f"{ids[found[0].text_index]!r} is like {found[0].measured_name!r} ({found[0].reason})"
        if len(found) == len(ids):
            raise BadInput(
                f"every prompt is like a held-out one; {first}. Hold out other tasks (haloforge data split), or set "
                "train_on_evaluation_data"
            )
        log.warning(
            "%d of %d prompts are not trained on, because they are like held-out ones: %s; train_on_evaluation_data: "
            "true trains on them",
            *(len(found), len(ids), first),
        )
    gone = {leak.text_index for leak in found}
    return {id_: prompts[id_] for at, id_ in enumerate(ids) if at not in gone}


def refuse_leaked_answers(prompts: Iterable[Task], held_out: Iterable[Task]) -> None:
    """Raise BadInput if a prompt's few-shot context contains the text or the solution of a held-out task."""
    contexts = {normalise_text("\n".join(turn.text for turn in turns)) for turns in {one.few_shot for one in prompts}}
    for prompt in held_out:
        for what, text in (("text", prompt.text), ("solution", prompt.reference or "")):
            text = normalise_text(text)
            if len(text) >= MIN_LEAK_CHARACTERS and any(text in context for context in contexts):
                raise BadInput(f"the few-shot context contains the {what} of the held-out task {prompt.id}: remove it")
