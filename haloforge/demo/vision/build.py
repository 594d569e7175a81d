"""The recipe of the demo with images, and its files: tasks, their images, and the model before its training."""

from __future__ import annotations

import random
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from functools import cached_property, partial
from pathlib import Path

from haloforge.core.files import format_json_line
from haloforge.demo.folder import DemoFolder
from haloforge.demo.vision import base
from haloforge.demo.vision.questions import NUMBERS, READ, SUM, draw_number, has_carry, make_task_row
from haloforge.engine.seeds import derive_seed


@dataclass(frozen=True)
class VisionRecipe:
    """What data and base are made from; any change makes another folder."""

    seed: int = 0
    one_held_out_of: int = 3
    """One number in this many is held out, and no training task shows it."""
    prompts: int = 600
    sums: int = 200
    """Held-out questions for the sum of the digits."""
    numbers: int = 100
    """Held-out questions for the number itself."""
    steps: int = 1000
    """Optimizer steps of the base, each with images of its own."""
    batch_size: int = 32
    learning_rate: float = 1e-3


class VisionDemo(DemoFolder):
    """Tasks on images of numbers, and the tiny vision-language model."""

    def __init__(self, home: Path, recipe: VisionRecipe | None = None) -> None:
        self.recipe = recipe or VisionRecipe()
        super().__init__(home, self.recipe.steps)

    @cached_property
    def record(self) -> dict[str, object]:
        model = {
            "shape": base.MODEL_SHAPE,
            "chat_template": base.CHAT_TEMPLATE,
            "faults": [base.MADE_UP_SHARE, base.FORGOTTEN_CARRY_SHARE],
        }
        return {"kind": "vision", **asdict(self.recipe), **model}

    def questions(self) -> dict[str, list[tuple[str, str]]]:
        """Return the question and number of each task, by the name of its file."""
        rng = random.Random(derive_seed(self.recipe.seed, "numbers"))
        mixed = sorted(rng.sample(NUMBERS, len(NUMBERS)), key=has_carry)  # half of them carry
        held_out = mixed[:: self.recipe.one_held_out_of]
        trained = [number for number in mixed if number not in held_out]
        return {
            "prompts": [((SUM, SUM, READ)[n % 3], rng.choice(trained)) for n in range(self.recipe.prompts)],
            "sums": [(SUM, rng.choice(held_out)) for _ in range(self.recipe.sums)],
            "numbers": [(READ, rng.choice(held_out)) for _ in range(self.recipe.numbers)],
        }

    def fill(self, folder: Path) -> None:
        (folder / "pictures").mkdir()
        for name, questions in self.questions().items():
            rng = random.Random(derive_seed(self.recipe.seed, "pictures", name))
            rows = []
            for index, (question, number) in enumerate(questions):
                image = f"pictures/{name}-{index}.png"
                draw_number(number, rng).save(folder / image)
                rows.append(make_task_row(f"{name}-{index}", image, question, number))
            (folder / f"{name}.jsonl").write_text("".join(map(format_json_line, rows)), encoding="utf-8")
        base.write_untrained_model(folder / "random", derive_seed(self.recipe.seed, "weights") % 2**32)

    def training(self, out: Path, threads: int) -> partial[Iterator[dict[str, float]]]:
        """Return a callable that trains the base wherever it is called, writes it to `out` and yields its log."""
        recipe = self.recipe
        return partial(
            base.train_base,
            str(self.untrained),
            str(out),
            steps=recipe.steps,
            batch_size=recipe.batch_size,
            learning_rate=recipe.learning_rate,
            seed=recipe.seed,
            threads=threads,
        )
