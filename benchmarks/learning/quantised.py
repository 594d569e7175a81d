"""What training.quantize: q4_0 wins back of what Q4_0 costs: `python -m benchmarks.learning.quantised FOLDER`.

Both models are fine-tuned on MBPP's solutions. The loss is that of the validation split's solutions, with the weights
rounded as in the file; the tasks are of the test split, and llama.cpp answers them.
"""

from __future__ import annotations

import sys
from pathlib import Path

import numpy as np
import yaml

from benchmarks.learning import mbpp
from benchmarks.learning.studies import STUDENT, Study, format_rate, print_table
from haloforge.export.job import RESULT_FILE
from haloforge.judge.importers.conversations.rows import parse_sft_row
from haloforge.model.metadata import read_json_object

TASKS = 250
BOOTSTRAP_DRAWS = 10_000


def measure_losses(adapter: Path, is_rounded: bool) -> list[float]:
    """Of each held-out solution, in nats per token."""
    import torch
    from peft import PeftModel
    from transformers import AutoModelForCausalLM, AutoTokenizer

    from haloforge.trainer.rounding import compute_in_q4_0
    from haloforge.trainer.scoring import score_sequences
    from haloforge.trainer.sft import make_examples

    model = PeftModel.from_pretrained(AutoModelForCausalLM.from_pretrained(STUDENT, dtype="float32"), adapter)
    if is_rounded:
        model = model.merge_and_unload()
        compute_in_q4_0(model)
    rows = [example for row in mbpp.list_solutions("validation") for example in parse_sft_row(row)]
    tokenizer = AutoTokenizer.from_pretrained(STUDENT)
    examples = make_examples(
        tokenizer, rows, yaml.safe_load(mbpp.SFT_CONFIG.read_text())["generation"]["system_prompt"], None
    )
    with torch.no_grad():
        scores = score_sequences(model, list(examples), tokenizer.pad_token_id)
    return [-float(np.mean(logprobs)) for logprobs in scores.logprobs]


def format_share_won_back(exact: list[float], rounded: list[float], aware: list[float]) -> str:
    """With the 95% interval of a paired bootstrap."""
    won, cost = np.subtract(rounded, aware), np.subtract(rounded, exact)
    drawn = np.random.default_rng(0).integers(0, len(won), (BOOTSTRAP_DRAWS, len(won)))
    low, high = np.percentile(won[drawn].sum(axis=1) / cost[drawn].sum(axis=1), [2.5, 97.5])
    return f"{won.sum() / cost.sum():.0%} ({low:.0%} to {high:.0%})"


def main(folder: Path) -> None:
    study, rows = Study(folder), mbpp.list_solutions("train")
    plain = mbpp.fine_tune(study, "solutions", rows)
    aware = mbpp.fine_tune(study, "solutions-q4_0", rows, "--set", "training.quantize=q4_0")
    tasks = ("--prompts", mbpp.write_tasks(folder, "test"), "--tasks", str(TASKS), "--config", mbpp.CONFIG)
    losses, table = [], []
    for model, kind in ((plain, "f16"), (plain, "q4_0"), (aware, "q4_0")):
        export, quantize = folder / f"{model.name}-as-{kind}", ("--quantize", kind) if kind != "f16" else ()
        study.run(f"export {export.name}", "export", model, "--format", "gguf", *quantize, *tasks, "--output", export)
        losses.append(measure_losses(model / "final_model", kind != "f16"))
        solved = round(TASKS * read_json_object(export / RESULT_FILE)["greedy"])
        rate = format_rate({str(number): float(number < solved) for number in range(TASKS)})
        table.append([model.name, kind, f"{np.mean(losses[-1]):.3f}", f"{solved}: {rate}"])
    print_table(["fine-tuning", "file", "held-out loss", f"solved of {TASKS} in llama.cpp"], table)
    print(f"\nwon back of the loss that Q4_0 costs: {format_share_won_back(*losses)}")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
