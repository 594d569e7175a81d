"""Records, for format 2, how a run of format 1 read its tasks. It stored no rows, so it imports them once more."""

from __future__ import annotations

from collections.abc import Iterator

from haloforge.migrations.format import Files, Record

EXCERPTS_FILE = "task_excerpts.jsonl"
ALL_SETS = "all sets"
"""The set of a rebuilt excerpt in a run with several sets, whose answers do not say which they are from."""


def record_task_rules(run: Record, is_before_0_5: bool) -> None:
    identity = run["identity"]
    # `values` are those of an SQL task's database. A reference episode without an answer was passed over.
    hidden = ["system", "context", "choices", "values", "unfinished_episodes"]
    if not identity.get("generation", {}).get("tell_language"):
        hidden.append("language")
    if "tools_digest" not in identity:  # releases up to 0.5 ignored the column
        hidden.append("tools")
    run.setdefault("hidden_fields", hidden)

    if is_before_0_5:
        run["has_wide_leak_rule"] = True


def rebuild_excerpts(statistics: Record, config: Record, files: Files) -> None:
    """Make excerpts from the samples, beside which the first releases stored the prompts and nothing else."""
    if files.exists(EXCERPTS_FILE):
        return

    set_names = list_set_names(statistics, config)
    set_name = set_names[0] if len(set_names) == 1 else ALL_SETS
    has_checks = set(_list_criteria(statistics)) == {"passed"}

    # The cycle after the last recorded one may have begun.
    last_cycle = max((cycle["cycle"] for cycle in statistics["cycles"]), default=0) + 1
    sources: list[tuple[str | None, str]] = [(set_name, "cycle_0_eval_samples.jsonl")]
    sources += [(None, f"cycle_{number}_samples.jsonl") for number in range(1, last_cycle + 1)]

    excerpts = {}
    for held_out, name in sources:
        for sample in files.read_rows(name):
            excerpts[held_out, sample["prompt_id"]] = {
                "id": sample["prompt_id"],
                "held_out": held_out,
                "kind": "",
                "language": "",
                "has_checks": has_checks,
                "prompt": sample["prompt"],
                "cases": [],
                "case_count": 0,
                "parts": [],
            }
    if excerpts:
        files.write_rows(EXCERPTS_FILE, list(excerpts.values()))


def list_set_names(statistics: Record, config: Record) -> list[str]:
    """List the held-out sets. Until they are measured, only the config names them."""
    for cycle in statistics["cycles"]:
        if cycle.get("eval"):
            return list(cycle["eval"])
    named = config.get("evaluation.prompts")
    return list(named) if isinstance(named, dict) else ["heldout"]


def _list_criteria(statistics: Record) -> Iterator[str]:
    for cycle in statistics["cycles"]:
        for figures in (cycle, *cycle.get("eval", {}).values()):
            if "criterion" in figures:
                yield figures["criterion"]
