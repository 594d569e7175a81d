"""What the sampler is asked. A request names a task file, so every model gets each task in the same form."""

from __future__ import annotations

from dataclasses import asdict, dataclass
from pathlib import Path

from benchmarks.learning.forgetting.arms import ARMS, Arm
from benchmarks.learning.forgetting.folder import Folder, read_json, write_json
from benchmarks.learning.forgetting.tasks import CHOOSING_SETS, FINAL_SETS, GENERAL_SETS, LIBRARY_SETS
from haloforge.config import recipe
from haloforge.run.loop.replay import MAX_ANSWER_TOKENS

MEASURED_TOKENS = 512
DRAWS = 3
"""The samples for each task in a sampled pass rate."""
DELAY_PLACES = 10
"""An arm's final sets, and each further draw, wait behind the choosing sets of this many later arms."""


@dataclass(frozen=True)
class Request:
    name: str
    tasks: str
    """The name of the task file."""
    priority: int
    """The lowest is answered first."""
    adapter: str | None = None
    temperature: float = 0.0
    max_tokens: int = MAX_ANSWER_TOKENS
    start: int = 0
    count: int | None = None
    """How many tasks are answered from `start` on, going round the file. None: each once."""
    is_judged: bool = False

    def locate_answers(self, folder: Folder) -> Path:
        parent = folder.answers if self.is_judged else folder.tokens
        return parent / f"{self.name}.json"

    def is_answered(self, folder: Folder) -> bool:
        return self.locate_answers(folder).exists()

    def submit(self, folder: Folder) -> None:
        if not self.is_answered(folder):
            write_json(folder.requests / f"{self.name}.json", asdict(self))


DRIFT_REQUEST = Request("drift", "drift", priority=-2, temperature=1.0)
"""The base's samples on which the KL drift is measured. Nothing is trained on them."""


def read_requests(folder: Folder) -> list[Request]:
    return [Request(**read_json(file)) for file in folder.requests.glob("*.json")]


def make_pool_requests(folder: Folder) -> dict[str, Request]:
    """Return the request for each pool of the base's answers. Trainers wait for these, so they come first."""
    wide_prompts = len(folder.read_tasks("wide"))
    return {
        "greedy": Request("greedy", "builtin", priority=-4),
        "wide": Request("wide", "wide", priority=-3, temperature=1.0),
        # As many samples as the wide pool has, so that the two differ only in their prompts.
        "builtin": Request("builtin", "builtin", priority=-1, temperature=1.0, count=wide_prompts),
    }


def make_probe(arm: Arm) -> Request:
    """Return the request for a few greedy answers, by which a trainer sees that the engine applies its adapter."""
    return Request(f"{arm.name}.probe", "probe", ARMS.index(arm), adapter=arm.name, max_tokens=64)


def list_measurements(arm: Arm) -> list[tuple[str, Request]]:
    """Return the requests whose answers are judged, each with the name of its set."""

    def measure(set_name: str, draw: int, delays: int) -> tuple[str, Request]:
        request = Request(
            name=f"{arm.name}.{set_name}.{draw}",
            tasks=f"{set_name}_examples" if arm.shows_examples else set_name,
            priority=ARMS.index(arm) + delays * DELAY_PLACES,
            adapter=arm.name if arm.epochs else None,
            temperature=recipe.TEMPERATURE if draw else 0.0,
            max_tokens=MEASURED_TOKENS,
            is_judged=True,
        )
        return set_name, request

    measurements = [measure(name, draw=0, delays=0) for name in CHOOSING_SETS]
    measurements += [measure(name, draw=0, delays=1) for name in FINAL_SETS]
    if arm.shows_examples:
        return [(name, request) for name, request in measurements if name in LIBRARY_SETS]

    if arm.is_sampled:
        for draw in range(1, DRAWS + 1):
            measurements += [measure(name, draw, delays=draw) for name in GENERAL_SETS]
    return measurements


def submit_measurements(folder: Folder, arm: Arm) -> None:
    for _, request in list_measurements(arm):
        request.submit(folder)
