"""Keeps the old import paths of moved modules working, because released docs and users' code rely on them."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Sequence
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from types import ModuleType

MOVED = {
    "checks": "readiness",
    "data.practice": "demo",
    "engine.proof": "engine.sync_check",
    "errors": "core.errors",
    "folders": "run.folders",
    "folders.files": "core.files",
    "generation": "engine",
    "improve.questions": "improve.tasks",
    "judge.differences": "core.differences",
    "judge.errors": "core.errors",
    "judge.files": "core.files",
    "judge.paths": "core.paths",
    "judge.records": "core.records",
    "judge.tasks.sft_rows": "trainer.sft_rows",
    "judge.texts": "core.texts",
    "judge.verifiers.languages": "judge.verifiers.builds",
    "judge.verifiers.languages.csharp": "judge.languages.csharp.build",
    "ledger": "run.folders.run",
    "loop": "run.loop",
    "loop.asked": "jobs.preparation.prompt_language",
    "loop.proof": "engine.sync_check",
    "machine": "hardware",
    "machine.budgets": "hardware.budgets",
    "machine.builds": "hardware.builds",
    "machine.code_digest": "judge.code_digest",
    "machine.formats": "hardware.formats",
    "machine.hardware": "hardware.devices",
    "machine.hub": "model.hub",
    "machine.installing": "readiness.installing",
    "machine.interrupts": "processes.interrupts",
    "machine.leash": "core.leash",
    "machine.needs": "hardware.needs",
    "machine.paths": "core.paths",
    "machine.sizing": "hardware.sizing",
    "machine.sockets": "processes.sockets",
    "machine.texts": "core.texts",
    "machine.uv": "readiness.uv",
    "machine.versions": "run.versions",
    "models": "model.checkpoint",
    "practice": "demo",
    "records": "core.records",
    "rendering": "model.rendering",
    "rollout": "run.rollout",
    "rollout.judging": "judge.judging",
    "run.rollout.paired_gain": "stats.paired_gain",
    "sandbox": "judge.sandbox",
    "seeds": "engine.seeds",
    "source": "judge.answers",
    "tasks": "judge.tasks",
    "tasks.sft_rows": "trainer.sft_rows",
    "training": "trainer",
    "verdicts": "judge.verdicts",
    "verifiers": "judge.verifiers",
    "vision": "model.vision",
    "watching": "run.reports",
    "watching.left_out": "run.reports.skip_reasons",
    "watching.progress": "progress.listeners",
    "watching.stages": "progress.stages",
    "watching.tensorboard_log": "run.folders.tensorboard_log",
    "watching.terminal": "progress.terminal",
}
"""Old module name → new name, both relative to `haloforge`. Submodules follow their package unless they are listed."""


PREDECESSOR = {
    "data.llm_generate": "data.generating",
    "rlvr": "api.predecessor",
    "rlvr.verifiers": "judge.verifiers",
    "sft": "api.predecessor",
    "sft.trainer": "api.predecessor.sft_trainer",
}
"""The same for modules of the predecessor package `halo_forge` that have a different name in haloforge."""


class MovedModules(MetaPathFinder, Loader):
    """An import hook that makes an old module name an alias of the new module.

    It must be first in `sys.meta_path`. Otherwise Python would load a moved package's submodules a second time, under
    their old names.
    """

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        return ModuleSpec(name, self) if new_name(name) else None

    def exec_module(self, module: ModuleType) -> None:
        current_name = new_name(module.__name__)
        assert current_name is not None
        sys.modules[module.__name__] = importlib.import_module(current_name)


def new_name(name: str) -> str | None:
    """Return the current name of a moved module, or None if it has not moved."""
    top, *parts = name.split(".")
    if top not in ("haloforge", "halo_forge"):
        return None
    table = MOVED if top == "haloforge" else {**MOVED, **PREDECESSOR}

    # The longest matching prefix wins.
    for length in range(len(parts), 0, -1):
        if new_prefix := table.get(".".join(parts[:length])):
            return ".".join(("haloforge", new_prefix, *parts[length:]))
    return None if top == "haloforge" else ".".join(("haloforge", *parts))
