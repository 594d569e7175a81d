"""Makes a trained model a standard Hugging Face model: its card and task history, an adapter's base and tokenizer."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

from haloforge.core.files import write_text
from haloforge.core.launch import format_command
from haloforge.data.history import copy_history
from haloforge.engine.settings import VLLM_RANKS
from haloforge.model import hub
from haloforge.model.metadata import read_adapter_config
from haloforge.run.folders.statistics import Checkpoint, Statistics, get_best, has_reward_function
from haloforge.run.reports.general_skill import describe_kept_skill, describe_loss
from haloforge.run.reports.report import describe_references, format_test_rates, name_best
from haloforge.run.reports.tables import markdown
from haloforge.run.reports.wording import word_tests
from haloforge.trainer.merging import list_tokenizer_files


def make_portable(model: Path, base: Path, name: str, statistics: Statistics | None = None) -> None:
    """Make a model's folder loadable on another machine. `statistics` are those of its RAFT run; None for SFT."""
    if config := read_adapter_config(model):
        for file in list_tokenizer_files(base):
            if not (model / file.name).exists():  # the adapter may have a chat template of its own
                shutil.copyfile(file, model / file.name)
        if hub_id := hub.find_hub_id(base):
            config |= {"base_model_name_or_path": hub_id, "revision": base.name}
            write_text(model / "adapter_config.json", json.dumps(config, indent=2) + "\n")
    copy_history(model.parent, model)
    write_card(model, base, name, statistics)


def write_card(model: Path, base: Path, name: str, statistics: Statistics | None) -> None:
    """Write the model's README.md. `base` is the folder of the model that it was trained from."""
    hub_id = hub.find_hub_id(base)
    revision = f" (revision {base.name})" if hub_id else ""
    lines = [
        "---",
        f"library_name: {'peft' if (model / 'adapter_config.json').exists() else 'transformers'}",
        "pipeline_tag: text-generation",
        "tags: [code, haloforge]",
    ]
    if hub_id:
        lines.append(f"base_model: {hub_id}")

    lines += [
        f"---\n\n# {name}\n",
        f"{hub_id or base.name}{revision}, trained with [haloforge](https://github.com/haloforge/haloforge).",
    ]

    if statistics:
        origin = f"This is cycle {name_best(statistics)} of a RAFT run; {describe_references(statistics)}."
        lines += [origin, ""]
        if rates := format_test_rates(statistics, get_best(statistics)):
            start_rates = format_test_rates(statistics, Checkpoint(0))
            if has_reward_function(statistics):
                lines += [
                    f"The mean reward of its greedy answers is {rates}. Before training, it was {start_rates}.",
                    "",
                ]
            else:
                verb = word_tests(statistics).verb
                lines += [f"Its greedy answers {verb} {rates}. Before training, it was {start_rates}.", ""]
        if skill := describe_loss(statistics) or describe_kept_skill(statistics):
            lines += [skill, ""]
        lines.append(markdown(statistics, only_held_out=True))
    write_text(model / "README.md", "\n".join(lines) + "\n")


def mark_as_cut_short(model: Path, steps: int) -> None:
    """Say in the card of a fine-tuned model that its training has steps left."""
    card = model / "README.md"
    notice = f"\n**Cut short:** a deadline ended the training after optimizer step {steps}.\n"
    write_text(card, card.read_text(encoding="utf-8") + notice)


def name_model(folder: Path) -> str:
    return hub.find_hub_id(folder) or str(folder)


def format_serve_command(model: Path) -> str:
    """Format the command with which vLLM serves a full model, or an adapter under the name `trained`."""
    config = read_adapter_config(model)
    if not config:
        return format_command("vllm", "serve", model)

    arguments = ["vllm", "serve", str(config.get("base_model_name_or_path"))]
    if config.get("revision"):
        arguments += ["--revision", config["revision"]]
    rank = next((allowed for allowed in VLLM_RANKS if allowed >= config.get("r", 0)), VLLM_RANKS[-1])
    # On a CPU, vLLM gives a request without an adapter the weights of its last slot, if the batch has one with an
    # adapter (engine/vllm_internals/cpu_lora.py). A second slot stays empty, so the base model answers as itself.
    arguments += ["--enable-lora", "--max-loras", "2", "--max-lora-rank", str(rank)]
    return format_command(*arguments, "--lora-modules", f"trained={model}")
