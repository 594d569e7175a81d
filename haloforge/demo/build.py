"""Builds the demo's data and base model from a recipe, in a folder named after the recipe's digest.

`LanguageDemo.write_data` writes what a run's preflight checks need: tasks, corpus, tokenizer and model config.
`write_weights` adds random weights, and `sft_job` describes the SFT job that trains them into the base model. The
training itself runs elsewhere, on Ray.
"""

from __future__ import annotations

import hashlib
import json
import random
from dataclasses import asdict, dataclass, replace
from functools import cached_property
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING

from haloforge.core.files import format_json_line
from haloforge.core.records import Task
from haloforge.demo import checkpoint
from haloforge.demo.corpus import build_corpus
from haloforge.demo.folder import DemoFolder
from haloforge.demo.functions import format_tasks
from haloforge.demo.kinds import TASK_KINDS
from haloforge.demo.languages import C, Language
from haloforge.engine.seeds import derive_seed
from haloforge.judge.api.importers import read_sft_rows
from haloforge.migrations.demo import EARLIER_RECIPES
from haloforge.model.checkpoint import is_model

if TYPE_CHECKING:
    from haloforge.trainer.sft import SftJob

TOKENIZER_ROWS = 4000
"""The number of corpus rows that the tokenizer is trained on: enough to cover every word of every task kind."""


@dataclass(frozen=True)
class Recipe:
    """The parameters of the demo's data and base model. Any change gives a new folder."""

    seed: int = 0
    prompts_per_kind: int = 20
    """The number of RAFT training prompts for each seen kind (a kind that RAFT trains on)."""
    seen_per_kind: int = 10
    """Held-out tasks of each seen kind."""
    unseen_per_kind: int = 15
    """Held-out tasks of each unseen kind."""
    steps: int = 1600
    """Optimizer steps of the base; the corpus has steps × batch_size rows, each seen once."""
    batch_size: int = 8
    learning_rate: float = 1.5e-3
    warmup_ratio: float = 0.05

    @property
    def rows(self) -> int:
        return self.steps * self.batch_size


RECIPES = {C.name: Recipe(steps=800, prompts_per_kind=16)}
"""The languages that do not use Recipe()."""


def task_sets(recipe: Recipe, language: Language = C) -> dict[str, list[Task]]:
    """Return RAFT's `prompts`, and the held-out `seen` and `unseen`; no task is in two of them."""
    sets: dict[str, list[Task]] = {"prompts": [], "seen": [], "unseen": []}
    seen_counts = {"prompts": recipe.prompts_per_kind, "seen": recipe.seen_per_kind}
    for kind in TASK_KINDS:
        rng = random.Random(derive_seed(recipe.seed, "tasks", kind.name))
        counts = seen_counts if kind.seen else {"unseen": recipe.unseen_per_kind}
        pairs = iter(rng.sample(kind.pairs(), sum(counts.values())))
        for name, count in counts.items():
            sets[name] += [language.task(kind, rng, *next(pairs)) for _ in range(count)]
    return sets


def build_data_files(recipe: Recipe, language: Language = C) -> dict[str, str]:
    """Return the texts of the JSONL files by name; no prompt of a task set occurs in the corpus."""
    sets = task_sets(recipe, language)
    task_prompts = {task.text for tasks in sets.values() for task in tasks}
    rows = build_corpus(language, derive_seed(recipe.seed, "corpus"), recipe.rows, without=task_prompts)

    # A row's profile is recognised when it is read. Naming it would change the digest by which runs find their base.
    texts = {}
    for name, tasks in sets.items():
        texts[f"{name}.jsonl"] = format_tasks([replace(task, graded_as="") for task in tasks])
    return {**texts, "corpus.jsonl": "".join(map(format_json_line, rows))}


def choose_demo(home: Path, language: Language, begun_with: str | None = None) -> LanguageDemo:
    """Return a language's demo. `begun_with`, the base model digest of a resumed run, may select its recipe."""
    current = LanguageDemo(home, RECIPES.get(language.name), language)
    if begun_with in (None, current.digest):
        return current

    recipes = (replace(current.recipe, **values) for values in EARLIER_RECIPES.get(language.name, ()))
    demos = (LanguageDemo(home, recipe, language) for recipe in recipes)
    return next((demo for demo in demos if demo.digest == begun_with), current)


class LanguageDemo(DemoFolder):
    """The demo data and base of a language under `home`/practice, made once per recipe."""

    def __init__(self, home: Path, recipe: Recipe | None = None, language: Language = C) -> None:
        self.recipe = recipe or Recipe()
        self.language = language
        self.files = build_data_files(self.recipe, language)
        super().__init__(home, self.recipe.steps)

    @cached_property
    def record(self) -> dict[str, object]:
        """Everything that the base model depends on, as stored in recipe.json."""
        return {
            **asdict(self.recipe),
            "files": {name: hashlib.sha256(text.encode()).hexdigest() for name, text in self.files.items()},
            "shape": checkpoint.MODEL_SHAPE,
            "chat_template": checkpoint.CHAT_TEMPLATE,
            "vocabulary": checkpoint.VOCABULARY_SIZE,
            "tokenizer_rows": TOKENIZER_ROWS,
        }

    def fill(self, folder: Path) -> None:
        """Write task sets, corpus, tokenizer and the model's config, in a second or two and without torch."""
        for name, text in self.files.items():
            (folder / name).write_text(text, encoding="utf-8")
        rows = [json.loads(line) for line in self.files["corpus.jsonl"].splitlines()[:TOKENIZER_ROWS]]
        checkpoint.write_tokenizer(rows, folder / "random")
        checkpoint.write_config(folder / "random")

    def write_weights(self) -> None:
        """Add random weights to the untrained model, if it has none. Imports torch. Call `write_data` first."""
        if is_model(self.untrained):
            return
        with TemporaryDirectory(dir=self.folder) as temp_folder:
            checkpoint.write_random_model(self.untrained, Path(temp_folder), derive_seed(self.recipe.seed, "weights"))
            # Sorted order moves the weights last, so their presence means a complete model. Concurrent processes write
            # identical files.
            for file in sorted(Path(temp_folder).iterdir()):
                file.replace(self.untrained / file.name)

    def sft_job(self, threads: int | None = None) -> SftJob:
        """Return the job that trains the base: all weights, float32, one epoch. Call `write_weights` first."""
        from haloforge.trainer.plan import UpdatePlan
        from haloforge.trainer.settings import TrainerSettings
        from haloforge.trainer.sft import SftJob

        recipe = self.recipe
        return SftJob(
            settings=TrainerSettings(
                model_dir=str(self.untrained),
                method="full",
                dtype="float32",
                gradient_checkpointing=False,
                threads=threads,
                seed=recipe.seed,
            ),
            rows=read_sft_rows(self.folder / "corpus.jsonl"),
            plan=UpdatePlan(
                learning_rate=recipe.learning_rate,
                batch_size=recipe.batch_size,
                warmup_ratio=recipe.warmup_ratio,
                scheduler="cosine",
                measured_tokens=1000,
                seed=recipe.seed,
            ),
        )
