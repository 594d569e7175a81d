"""The packages of haloforge in the order of their imports, and the syntax tree of each module."""

from __future__ import annotations

import ast

from tests.support.paths import ROOT

GROUPS = {
    "base": ("core", "migrations", "config", "processes", "progress", "stats"),
    "judge": ("judge", "rewards"),
    "models": ("model", "hardware", "engine", "trainer", "generators", "evaluation"),
    "data": ("data", "demo"),
    "training": ("run", "page", "actors", "jobs"),
    "tools": ("benchmark", "export", "readiness", "registry", "assistant", "sweep", "improve", "api"),
    "commands": ("commands",),
}
"""From the ground up: docs/ARCHITECTURE.md says what is in each package."""
ROOMS = (*(name for group in GROUPS.values() for name in group), "raft", "sft", "__main__")
HEAVY = {"torch", "vllm", "ray", "transformers", "peft", "trl", "datasets", "tokenizers", "safetensors", "numpy"}


def read_modules():
    for package, folder in (("haloforge", ROOT / "haloforge"), ("haloforge.actors", ROOT / "actors")):
        for file in sorted(folder.rglob("*.py")):
            name = ".".join((package, *file.relative_to(folder).with_suffix("").parts)).removesuffix(".__init__")
            yield name, ast.parse(file.read_text())


MODULES = dict(read_modules())
