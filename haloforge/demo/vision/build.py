"""The vision demo's recipe and files: the tasks, their images, and the untrained model."""

from __future__ import annotations

import random
from collections.abc import Iterator
from dataclasses import asdict, dataclass
from functools import cached_property, partial
from itertools import cycle, islice
from pathlib import Path

from haloforge.core.files import format_json_line
from haloforge.demo.folder import DemoFolder
from haloforge.demo.vision import base
from haloforge.demo.vision.questions import NUMBERS, READ, SUM, draw_number, has_carry, make_task_row
from haloforge.engine.seeds import derive_seed


@dataclass(frozen=True)
class VisionRecipe:
    """The parameters of the demo's data and base model. Any change gives a new folder."""

    seed: int = 0
    one_held_out_of: int = 3
    """One number in this many is held out, and no training task shows it."""
    prompts: int = 600
    sums: int = 200
    """Held-out questions for the sum of the digits."""
    numbers: int = 100
    """Held-out questions for the number itself."""
    steps: int = 1000
    """The number of optimizer steps for the base model. Each step uses newly generated images."""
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
        # Sorting by carry stratifies the split: half of the numbers on each side have a carry.
        by_carry = sorted(rng.sample(NUMBERS, len(NUMBERS)), key=has_carry)
        held_out = by_carry[:: self.recipe.one_held_out_of]
        train_numbers = [number for number in by_carry if number not in held_out]

        train_questions = islice(cycle((SUM, SUM, READ)), self.recipe.prompts)
        return {
            "prompts": [(question, rng.choice(train_numbers)) for question in train_questions],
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
        """Return a picklable function that trains the base model, yields its log, and saves the model to `out`."""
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
