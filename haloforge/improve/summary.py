"""The summary that ends `haloforge improve`: a verdict, a table of the stages, notes, and the next command."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path

from haloforge import migrations
from haloforge.benchmark.comparing import compare_greedy
from haloforge.benchmark.results import Result, count_solved, list_kinds
from haloforge.core.paths import format_path
from haloforge.export.gguf import SMALLEST
from haloforge.export.job import RESULT_FILE
from haloforge.improve.folder import Choice, ImproveFolder, Measurement
from haloforge.improve.measuring import choose_reported, read_stored
from haloforge.improve.request import TABLES_KEY, VALUES_KEY
from haloforge.improve.steps import EXPORT_STEP
from haloforge.judge.api.importers import read_prompts
from haloforge.model.metadata import read_json_object
from haloforge.page.baselines import describe_baselines, judge_against_prompt
from haloforge.page.samples import read_samples
from haloforge.progress.columns import format_columns
from haloforge.run.folders.run import RunFolder
from haloforge.run.reports.general_skill import describe_kept_skill, describe_loss, is_check_pending
from haloforge.run.reports.report import describe_references

STAGE_TITLES = {
    Measurement.START: "before",
    Measurement.FEW_SHOT: "few-shot",
    Measurement.TRAINED: "trained",
    Measurement.SCALED: "scaled",
}
EDITOR_PORT = 8012
"""llama.vim and llama.vscode look for llama.cpp's server on this port."""


def summarise(folder: ImproveFolder, choice: Choice, failures: Mapping[str, str]) -> str:
    """Return the summary of the folder's results. `failures` has the reason of each failed step, by name."""
    results = {name: result for name in Measurement if (result := read_stored(folder, name))}
    reported = choose_reported(choice)
    best_model = choice.model and folder.path / choice.model
    before = results[Measurement.START]
    after = results.get(reported)
    verdict = describe_gain(before, after) if after else "No trained model was measured."
    general = describe_general_skill(folder, choice)
    if choice.regression and not choice.model:  # a gain is not reported without this loss beside it
        verdict += f" {general}"
        general = ""

    sentences = [*describe_prompts(folder, results.get(Measurement.FEW_SHOT), after)]
    sentences += [describe_training(folder), general]
    if folder.report.exists() and after:
        sentences.append(f"The answers that were won and lost are in {format_path(folder.report)}.")
    sentences += [f"The step {name!r} failed: {reason.rstrip('.')}." for name, reason in failures.items()]

    if best_model and EXPORT_STEP in failures:
        sentences.append(f"The best model is in {format_path(best_model)}; the same command tries the export again.")
    elif best_model:
        sentences += [describe_doubt(before, after), describe_file(folder.export)]
        sentences.append(describe_use(folder.export, before) + describe_prompt(folder))
    elif choice.regression:
        sentences.append("No model gained without a regression, so keep using the starting model; nothing is exported.")
    else:
        measured = "That is the last cycle. " if after else ""
        advice = f"so keep using that; nothing is exported: haloforge ui {shlex.quote(str(folder.run))}"
        sentences.append(f"{measured}In validation no cycle was better than the starting model, {advice}")

    trained_kinds = {
        str(task.metadata.get("category")) for task in read_prompts(folder.train, "allow", keep_unread=True)
    }
    return "\n".join([verdict, "", *format_table(results, trained_kinds), "", *filter(None, sentences)])


def format_table(results: Mapping[Measurement, Result], trained: Collection[str]) -> list[str]:
    """Tabulate how many held-out tasks each stage solves: overall, with lenient SQL matching, and per mined kind."""
    stages = {title: results[name] for name, title in STAGE_TITLES.items() if name in results}
    before = results[Measurement.START]

    rows = {f"all {len(before['problems'])}": [count_solved(stage) for stage in stages.values()]}
    if all(stage.get("lenient") is not None for stage in stages.values()):
        rows["lenient"] = [count_solved(stage, "greedy_lenient") for stage in stages.values()]
    for kind in list_kinds(before):
        ids = {id_ for id_, problem in before["problems"].items() if problem["category"] == kind}
        label = f"{kind} {len(ids)}" if kind in trained else f"{kind} {len(ids)} (not trained on)"
        rows[label] = [_count_solved_among(stage, ids) for stage in stages.values()]

    table: dict[str, Iterable[object]] = {"solved of": stages, **rows}
    return format_columns([(name, *cells) for name, cells in table.items()], "right")


def _count_solved_among(result: Result, ids: Collection[str]) -> int:
    return sum(bool(problem["greedy"]) for id_, problem in result["problems"].items() if id_ in ids)


def describe_prompts(folder: ImproveFolder, few_shot: Result | None, after: Result | None) -> list[str]:
    """Set the trained model beside the starting model with the best prompt, and advise that if it is as good."""
    comparison = compare_greedy(few_shot, after) if few_shot and after else None
    if comparison:
        return [judge_against_prompt("examples", comparison)]

    run = RunFolder.read(folder.run)
    return describe_baselines(run.statistics, read_samples(run)) if "baselines" in run.statistics["run"] else []


def describe_general_skill(folder: ImproveFolder, choice: Choice) -> str:
    if choice.regression:
        scaled = f", so the adapter is scaled to {choice.percent}%" if choice.percent < 100 else ""
        return f"Training caused a regression on general coding tasks ({choice.regression}){scaled}."

    statistics = RunFolder.read(folder.run).statistics
    if choice.model and is_check_pending(statistics):
        return "The model's general skill is not measured yet."
    kept = describe_kept_skill(statistics)
    return f"{kept}." if kept else describe_loss(statistics)


def describe_training(folder: ImproveFolder) -> str:
    """Say whether the model has learned from references."""
    run = RunFolder.read(folder.run)
    if "base" in folder.read_request():
        ending = " before RAFT" if run.best.cycle else ", and RAFT added nothing"
        return f"The model was fine-tuned on reference solutions{ending}."
    return f"{describe_references(run.statistics).capitalize()}." if run.list_models() else ""


def describe_file(export: Path) -> str:
    export_result = migrations.EXPORT.upgrade(read_json_object(export / RESULT_FILE), export / RESULT_FILE)
    if export_result.get("greedy") is None:
        return "The exported model was not measured."
    name = export_result["format"]
    f16_rate = export_result["tried"].get("F16")
    sentence = f"In llama.cpp the {name} file solves {export_result['greedy']:.0%} of the validation tasks"

    if name != "F16" and export_result["quantize"] == SMALLEST:
        f16_note = "" if f16_rate is None else f" (F16: {f16_rate:.0%})"
        return f"{sentence}{f16_note}, and is the smallest that keeps the gain."
    rejected_types = [kind for kind in export_result["tried"] if kind != name]
    return f"{sentence}; {', '.join(rejected_types)} lose too much of the gain." if rejected_types else f"{sentence}."


def describe_gain(before: Result, after: Result) -> str:
    """Compare the greedy answers to the tasks that have a verdict in both results."""
    comparison = compare_greedy(before, after)
    if comparison is None:
        return "No held-out task has a verdict both before and after training."

    verdict = "not statistically significant"
    if comparison.gain.is_significant:
        verdict = f"{'better' if comparison.is_better else 'worse'}, and statistically significant"

    tasks = comparison.tasks
    return (
        f"{comparison.before * tasks:.0f} of {tasks} held-out tasks before, {comparison.after * tasks:.0f} now "
        f"({len(comparison.won)} won, {len(comparison.lost)} lost): {verdict} ({comparison.format_p_value()})."
    )


def describe_prompt(folder: ImproveFolder) -> str:
    """For a text-to-SQL model, show the Python call that builds the prompt it was trained on."""
    snapshot = folder.snapshot
    request = folder.read_request()
    if not snapshot.exists():
        return ""
    keys = {"tables": TABLES_KEY, "values": VALUES_KEY}
    options = "".join(f", {name}={request[key]!r}" for name, key in keys.items() if key in request)
    return f"\nAsk it with the prompt from:\n  haloforge.build_sql_prompt({format_path(snapshot)!r}, question{options})"


def describe_doubt(before: Result, after: Result | None) -> str:
    """Warn unless the held-out tasks confirm the gain, since a small validation set can select a model by chance."""
    comparison = compare_greedy(before, after) if after else None
    if comparison and comparison.is_better:
        return ""
    return (
        "The held-out tasks do not show that the new model is better, and it may be worse: keep the old one until a "
        "longer run or your own use says otherwise."
    )


def describe_use(export: Path, measured: Result) -> str:
    """Return the commands that serve the exported model."""
    export_path = shlex.quote(format_path(export))
    if not (export / "Modelfile").exists():
        return f"To use the model: vllm serve {export_path}"

    name = re.sub(r"[^a-z0-9]+", "-", export.parent.name.lower()).strip("-") or "improved"
    file = shlex.quote(format_path(next(export.glob("*.gguf"))))
    form = (measured.get("settings") or {}).get("project_form")
    by_chat = " by chat (it was not trained to fill in the middle)" if form else ""
    purpose = " for completion in an editor" if form == "infill" else by_chat
    return (
        f"To use the model{purpose}, serve it with llama.cpp or with Ollama:\n"
        f"  llama-server -m {file} --port {EDITOR_PORT}\n"
        f"  ollama create {name} -f {export_path}/Modelfile && ollama run {name}"
    )
