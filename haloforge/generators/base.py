"""What every generator does: it takes a request, and returns a sample.

| generator | its samples have token ids | with tools |
|---|---|---|
| `VllmEngine`, and the actors around it | yes | `EpisodeGenerator` wraps it |
| `LlamaCppGenerator` | except for a plain chat | `EpisodeGenerator` wraps it |
| `OnnxGenerator` | yes | `EpisodeGenerator` wraps it |
| `ServedGenerator` | no | it takes the tools itself, because a server renders and parses the calls |
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from haloforge.core.records import Sample, SampleRequest


class Generator(Protocol):
    """Generates samples from a model, several at once."""

    async def sample(self, request: SampleRequest) -> Sample:
        """Raises NoAnswer if only this request has failed, and a HaloforgeError if all would."""


class NoAnswer(Exception):
    """A request got no answer, through no fault of the model. It counts in no figure, and may be made again."""


def make_sample(
    request: SampleRequest, text: str, finish_reason: str, prompt_ids: Sequence[int] = (), ids: Sequence[int] = ()
) -> Sample:
    """Return the sample that answers a request. A generator that does not know the tokens leaves them out."""
    return Sample(
        id=request.id,
        prompt_id=request.task.id,
        cycle=request.cycle,
        index=request.index,
        text=text,
        prompt_token_ids=tuple(prompt_ids),
        token_ids=tuple(ids),
        finish_reason=finish_reason,
        seed=request.seed,
        temperature=request.temperature,
    )
