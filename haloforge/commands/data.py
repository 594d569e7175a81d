"""`haloforge data`: build RAFT tasks and SFT rows from public data sets or from the user's own files."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping
from contextlib import closing
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from haloforge.commands import mining
from haloforge.commands.columns import Columns
from haloforge.commands.options import Debug, SkipBad, collect_settings
from haloforge.commands.verifier_config import (
    PythonEnvironment,
    TasksConfig,
    VerifierConfig,
    choose_columns,
    choose_verifier,
)
from haloforge.core import paths
from haloforge.core.errors import EXIT_DONE, EXIT_FAILURES, BadInput
from haloforge.core.ownership import has_rows_with, require_own_file
from haloforge.core.records import Task
from haloforge.progress.listeners import show_progress
from haloforge.progress.stages import Stage
from haloforge.progress.terminal import exit_on_error, show

if TYPE_CHECKING:
    from haloforge.data.audit import AuditFinding
    from haloforge.judge.api.verdicts import Judge

app = typer.Typer(no_args_is_help=True)

Rows = Annotated[list[str], typer.Argument(help="tasks or SFT rows: files, folders, patterns or hub ids")]
Seed = Annotated[int, typer.Option(min=0, help="random seed")]
Url = Annotated[str | None, typer.Option(help="address of the service (its usual one)")]
AtOnce = Annotated[int | None, typer.Option(min=1, help="concurrent requests (8; ollama 1)")]
Price = Annotated[str | None, typer.Option(metavar="IN,OUT", help="USD per million tokens, to count the cost")]
MaxCost = Annotated[float | None, typer.Option(min=0, help="stop after spending this many USD")]
MaxTokens = Annotated[int | None, typer.Option(min=1, help="stop after this many tokens")]
Library = Annotated[str | None, typer.Option(help="import name of the Python library (the one that the docs import)")]
Language = Annotated[str | None, typer.Option(help="the language of the docs, as --config defines it")]
Quiet = Annotated[bool, typer.Option("--quiet", help="print no progress")]
_MAX_REASONS_SHOWN = 5
"""`format_reasons` lists this many reasons, and sums up the rest in one line."""


@app.command()
def prepare(
    list_: Annotated[bool, typer.Option("--list", help="list the data sets")] = False,
    dataset: Annotated[str | None, typer.Option(help="name of a data set (--list)")] = None,
    input: Annotated[str | None, typer.Option(help="file or folder of the set, instead of the hub")] = None,
    output: Annotated[str | None, typer.Option(help="file to write (data/NAME.jsonl)")] = None,
    format: Annotated[
        Literal["prompts", "sft"] | None, typer.Option(help="rows for raft train or for sft train (what the set has)")
    ] = None,
    template: Annotated[
        Literal["qwen", "llama", "chatml"], typer.Option(help="chat template of the field `text` of sft rows")
    ] = "chatml",
    system_prompt: Annotated[str | None, typer.Option(help="system prompt of every row")] = None,
    split: Annotated[str | None, typer.Option(help="split of the set (the one for training)")] = None,
    limit: Annotated[
        int | None, typer.Option(min=1, help="write at most N rows; fetches no more than it needs")
    ] = None,
    all_tests: Annotated[
        bool, typer.Option("--all-tests", help="also fetch long tests that a set has in files of their own")
    ] = False,
    debug: Debug = False,
) -> None:
    """Turn a public data set into prompts with tests, or into questions with answers."""
    from haloforge.data import prepare as preparation

    with exit_on_error(debug):
        if list_:
            show(*preparation.list_sets())
            return
        if not dataset:
            raise BadInput("name a data set with --dataset, or list them with --list")

        file = paths.resolve_output(output or f"data/{dataset}.jsonl")
        done = preparation.prepare_data(
            dataset,
            file,
            format=format,
            split=split,
            limit=limit,
            input=input,
            template=template,
            system_prompt=system_prompt,
            all_tests=all_tests,
        )

        show(f"{done.rows} rows for {'raft' if done.format == 'prompts' else 'sft'} train: {paths.format_path(file)}")
        show(*format_reasons("left out", done.left_out.counts, done.left_out.first))
        if done.incomplete:
            show(f"{done.incomplete} of these tasks lack their longest tests; --all-tests fetches them")


def format_reasons(what: str, counts: Counter[str], first: Mapping[str, str] | None = None) -> list[str]:
    """Format the most common reasons with their counts. `first` maps a reason to where it first occurred."""
    places = {reason: f" (first: {place})" for reason, place in (first or {}).items()}
    lines = [
        f"{what}: {count} × {reason}{places.get(reason, '')}"
        for reason, count in counts.most_common(_MAX_REASONS_SHOWN)
    ]
    other_count = counts.total() - sum(count for _, count in counts.most_common(_MAX_REASONS_SHOWN))
    if other_count:
        lines.append(f"{what}: {other_count} for other reasons (--debug lists all)")
    return lines


@app.command()
def split(
    files: Rows,
    held_out: Annotated[float, typer.Option(min=0, max=1, help="share of the rows that is held out")] = 0.1,
    validation: Annotated[
        float, typer.Option(min=0, max=1, help="share for validation.jsonl, which selects the checkpoint")
    ] = 0.0,
    functions: Annotated[
        int,
        typer.Option(min=0, help="spread a project's held-out tasks over up to N functions"),
    ] = 0,
    output: Annotated[
        str | None, typer.Option(help="folder for train.jsonl and heldout.jsonl (beside the file)")
    ] = None,
    seed: Seed = 0,
    column: Columns = None,
    config: TasksConfig = None,
    debug: Debug = False,
) -> None:
    """Split a file into training and held-out rows. Rows on one problem or function stay together."""
    from haloforge.data.files import SPLIT_COMMAND, write_selections
    from haloforge.data.splitting import LEFT_OUT, SURPLUS, split_mined_rows, split_rows
    from haloforge.judge.api.importers import find_base_folder, find_source, is_mined, locate_outputs, read_joined_rows

    with exit_on_error(debug):
        if held_out + validation > 1:
            raise BadInput("--held-out and --validation are more than 1 together")
        sources = [find_source(name, "input") for name in files]
        rows = read_joined_rows(sources, choose_columns(config, column))

        shares = {"train.jsonl": 1 - held_out - validation, "heldout.jsonl": held_out}
        if validation:
            shares["validation.jsonl"] = validation
        if all(map(is_mined, rows)):
            parts = split_mined_rows(rows, find_base_folder(sources[0]), [*shares.values()], seed, functions)
        else:
            parts = split_rows(rows, find_base_folder(sources[0]), [*shares.values()], seed)

        folder = paths.resolve_output(output) if output else locate_outputs(files[0], sources[0]).parent
        selections = {
            folder / name: [row for row, part in zip(rows, parts, strict=True) if part == number]
            for number, name in enumerate(shares)
        }
        write_selections(selections, SPLIT_COMMAND, sources, optional=[folder / "validation.jsonl"])

        for written_file, selected_rows in selections.items():
            show(f"{len(selected_rows)} rows: {paths.format_path(written_file)}")
        if LEFT_OUT in parts:
            show(f"{parts.count(LEFT_OUT)} rows are left out: a training prompt shows their answers")
        if SURPLUS in parts:
            show(f"{parts.count(SURPLUS)} rows are left out: their functions are held out, and have enough tasks there")


@app.command()
def decontaminate(
    files: Rows,
    against: Annotated[list[str], typer.Option(help="data set, or file, that must not leak into it; may be repeated")],
    output: Annotated[str | None, typer.Option(help="file for what is left (NAME.clean.jsonl)")] = None,
    words: Annotated[int, typer.Option(min=3, help="words in a row that count as an overlap")] = 10,
    column: Columns = None,
    config: TasksConfig = None,
    debug: Debug = False,
) -> None:
    """Remove rows that overlap with evaluation data, and say which and why."""
    from haloforge.data.files import find_leaking_rows, write_selections
    from haloforge.judge.api.importers import find_base_folder, find_source, locate_outputs, read_joined_rows

    with exit_on_error(debug):
        sources = [find_source(name, "input") for name in files]
        rows = read_joined_rows(sources, choose_columns(config, column))
        leaks = find_leaking_rows(rows, find_base_folder(sources[0]), against, words)
        beside = locate_outputs(files[0], sources[0])
        clean_file = paths.resolve_output(output) if output else beside.with_name(f"{beside.stem}.clean.jsonl")
        dropped_file = clean_file.with_name(f"{clean_file.stem}.dropped.jsonl")

        selections = {clean_file: [row for index, row in enumerate(rows) if index not in leaks]}
        if leaks:
            selections[dropped_file] = [
                {**rows[index], "overlap": leak.reason, "overlaps_with": leak.measured_name}
                for index, leak in leaks.items()
            ]
        write_selections(selections, "data decontaminate", [*sources, *map(Path, against)], optional=[dropped_file])

        show(f"{len(rows) - len(leaks)} of {len(rows)} rows are left: {paths.format_path(clean_file)}")
        if leaks:
            show(f"dropped, with the reason of each: {paths.format_path(dropped_file)}")


@app.command()
def stats(files: Rows, column: Columns = None, config: TasksConfig = None, debug: Debug = False) -> None:
    """Count what each file has: its fields and their use, languages, kinds of tests, lengths, repeated problems."""
    from haloforge.data.stats import describe_file
    from haloforge.judge.api.importers import find_source

    with exit_on_error(debug):
        for source in [find_source(name, "input") for name in files]:
            show(*describe_file(source, choose_columns(config, column)))


@app.command()
def validate(
    files: Annotated[list[str], typer.Argument(help="files or folders of tasks with references")],
    verifier: Annotated[str | None, typer.Option(help="name from `haloforge verifiers list` (auto)")] = None,
    mutant_count: Annotated[int, typer.Option("--changes", min=0, help="mutants to test per reference solution")] = 12,
    output: Annotated[str | None, typer.Option(help="file for the findings (NAME.audit.jsonl)")] = None,
    max_workers: Annotated[int | None, typer.Option(min=1, help="answers verified at once (one per CPU)")] = None,
    packages: Annotated[str | None, typer.Option(help="packages that Python answers may import: numpy,attrs")] = None,
    args: Annotated[list[str] | None, typer.Option(help="set a verifier argument: cpu_s=5")] = None,
    column: Columns = None,
    config: VerifierConfig = None,
    python: PythonEnvironment = None,
    skip_bad: SkipBad = False,
    debug: Debug = False,
) -> None:
    """Run each reference against its tests, then find the wrong answers that they accept (mutation testing).

    Exits with 1 if a reference fails, or cannot run here.
    """
    from haloforge.core.files import format_json_line, replace_file, stop_on_write_error
    from haloforge.data.audit import check_auditable, describe_findings, make_finding_row
    from haloforge.judge.api.importers import add_solution, find_source, locate_outputs, read_prompts, write_prompts
    from haloforge.judge.api.tasks import BadRows
    from haloforge.judge.api.verdicts import Judge

    with exit_on_error(debug):
        sources = [find_source(name, "prompts") for name in files]
        bad_rows = BadRows(skip_bad)
        prompts = [*map(add_solution, read_prompts(sources, bad=bad_rows, columns=choose_columns(config, column)))]
        beside = locate_outputs(files[0], sources[0])
        report = paths.resolve_output(output) if output else beside.with_name(f"{beside.stem}.audit.jsonl")
        if report.is_dir():
            raise BadInput(f"--output {output} is a folder; expected a file, such as findings.jsonl")
        kept_tasks_file = report.with_name(f"{beside.stem}.held.jsonl")
        require_own_file(report, lambda file: has_rows_with(file, "id", "tried", "accepted"), sources)
        # The file of kept tasks looks like any task file of the user's. We only ever write it beside a report, so it
        # counts as ours if the report exists.
        require_own_file(kept_tasks_file, lambda _: report.exists(), sources)

        with stop_on_write_error(report):
            report.parent.mkdir(parents=True, exist_ok=True)

        flag_values = {
            "max_workers": max_workers,
            "python_packages": packages.split(",") if packages else None,
            "python": python,
        }
        settings = collect_settings(flag_values, args, "--args", "cpu_s=2")
        judge = Judge(*choose_verifier(config, verifier, settings))
        untried = check_auditable(prompts, judge, bad_rows)
        untried_ids = {finding.id for finding in untried}
        prompts = [prompt for prompt in prompts if prompt.id not in untried_ids]

        tried = asyncio.run(audit_with_progress(prompts, judge, mutant_count))
        findings = [*tried, *untried]
        with replace_file(report) as out:
            out.writelines(format_json_line(make_finding_row(finding)) for finding in findings)
        show(*describe_findings(findings), *bad_rows.summarise(), f"all findings: {paths.format_path(report)}")

        # If some mined tasks have tests that are too weak or wrong, write a copy of the task file without them.
        drop_reasons = Counter(finding.drop_reason.partition(":")[0] for finding in findings if finding.drop_reason)
        if drop_reasons:
            kept_tasks = [task for task, finding in zip(prompts, tried, strict=True) if not finding.drop_reason]
            write_prompts(kept_tasks_file, kept_tasks)
            show(*format_reasons("left out", drop_reasons), f"the other tasks: {paths.format_path(kept_tasks_file)}")

        has_failing_reference = any(finding.reference and not finding.reference.success for finding in findings)
        raise typer.Exit(EXIT_FAILURES if has_failing_reference else EXIT_DONE)


async def audit_with_progress(tasks: list[Task], judge: Judge, mutant_count: int) -> list[AuditFinding]:
    """Audit the prompts' tests while showing progress. Raises BadInput at once if no prompt has a reference."""
    from haloforge.data.audit import audit

    if not any(task.reference for task in tasks):
        raise BadInput(
            'no prompt has a reference solution to check its tests with: add "reference" (docs/reference/tasks.md)'
        )
    stage = Stage("try the tests", unit="prompts", total=len(tasks))

    def count(finding: AuditFinding) -> None:
        stage.done += 1
        stage.solved += bool(finding.reference and finding.reference.success)

    async with show_progress(stage=stage):
        return await asyncio.to_thread(audit, tasks, judge, mutant_count, count)


@app.command()
def generate(
    list_: Annotated[bool, typer.Option("--list", help="list the topics")] = False,
    topic: Annotated[str | None, typer.Option(help="a topic (--list), or a YAML file with one")] = None,
    docs: Annotated[
        list[str] | None, typer.Option(help="file or folder with the docs of a library or language; may be repeated")
    ] = None,
    tools: Annotated[
        list[str] | None, typer.Option(help="functions to write requests for: file.py, schemas.json or mcp.json")
    ] = None,
    library: Library = None,
    language: Language = None,
    config: VerifierConfig = None,
    python: PythonEnvironment = None,
    backend: Annotated[str, typer.Option(help="deepseek, ollama, openai, anthropic, vllm, or local")] = "deepseek",
    model: Annotated[str | None, typer.Option(help="the service's name of the model; local: folder or hub id")] = None,
    url: Url = None,
    output: Annotated[str | None, typer.Option(help="file to write (data/NAME_generated.jsonl)")] = None,
    limit: Annotated[
        int | None, typer.Option(min=1, help="ask for N tasks (all of a topic; docs: 750 or more; tools: 300 or more)")
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="say what --docs or --tools would send, and stop")] = False,
    at_once: AtOnce = None,
    price: Price = None,
    max_cost: MaxCost = None,
    max_tokens: MaxTokens = None,
    quiet: Quiet = False,
    debug: Debug = False,
) -> None:
    """Let a language model write tasks on a topic, from docs or for your tools, and keep those that pass the checks.

    The same command resumes an incomplete file.
    """
    from haloforge.data.generating import TOPICS, TrainingDataGenerator
    from haloforge.data.generating.backends import TokenBudget, parse_price
    from haloforge.data.generating.from_docs.job import generate_from_docs
    from haloforge.data.generating.from_docs.plan import plan_from_docs
    from haloforge.data.generating.from_docs.summary import describe_outcome, describe_plan
    from haloforge.data.generating.from_docs.wishes import choose_request_size
    from haloforge.data.generating.from_tools.job import generate_from_tools, plan_from_tools
    from haloforge.data.generating.teacher import find_teacher
    from haloforge.data.generating.topics import find_topic
    from haloforge.judge.api.verdicts import Judge

    with exit_on_error(debug, quiet):
        if list_:
            show(*(f"{name:<16} {spec.description}: {', '.join(spec.categories)}" for name, spec in TOPICS.items()))
            return
        if sum(map(bool, (topic, docs, tools))) != 1:
            raise BadInput(
                "name either a topic with --topic (--list shows them), or your docs with --docs, or your functions "
                "with --tools"
            )
        if not docs and (library or language or config or python):
            raise BadInput("--library, --language, --config and --python go with --docs")
        if topic and dry_run:
            raise BadInput("--dry-run goes with --docs or --tools, and not with a topic")
        budget = TokenBudget(price=parse_price(price), max_cost=max_cost, max_tokens=max_tokens)

        if tools:
            teacher = find_teacher(backend, model, url, stop=())
            tools_plan = plan_from_tools(tools, limit, choose_request_size(backend))
            show(*tools_plan.describe(f"{teacher.model} at {teacher.location}"))
            if dry_run:
                return

            file = paths.resolve_output(output or "data/calls_generated.jsonl")
            requests = generate_from_tools(tools_plan, teacher, file, budget, at_once, quiet)
            show(*requests.describe(file), f"used: {budget}")
            raise typer.Exit(EXIT_DONE if requests.tally.kept else EXIT_FAILURES)

        if docs:
            teacher = find_teacher(backend, model, url, stop=())
            verifier, arguments = choose_verifier(config, settings={"python": python} if python else {})
            size = choose_request_size(backend)
            plan = plan_from_docs(docs, arguments, library=library, language=language, count=limit, size=size)
            show(*describe_plan(plan, f"{teacher.model} at {teacher.location}"))
            if dry_run:
                return

            file = paths.resolve_output(output or f"data/{plan.subject.name}_generated.jsonl")
            with closing(Judge(verifier, arguments)) as judge:
                written = generate_from_docs(plan, teacher, judge, file, budget, at_once, quiet)
            show(*describe_outcome(written, plan, file), f"used: {budget}")
            raise typer.Exit(EXIT_DONE if written.tally.kept else EXIT_FAILURES)

        spec = find_topic(str(topic))
        generator = TrainingDataGenerator(
            find_teacher(backend, model, url, stop=()),
            spec,
            at_once=at_once,
            price=parse_price(price),
            max_cost=max_cost,
            max_tokens=max_tokens,
            limit=limit,
            quiet=quiet,
        )

        file = paths.resolve_output(output or f"data/{spec.name}_generated.jsonl")
        outcome = generator.generate_all(file)
        show(f"{outcome.kept} new tasks: {paths.format_path(file)}", f"used: {outcome.spent}")
        show(*format_reasons("not kept", outcome.refused))


@app.command()
def answer(
    files: Annotated[list[str], typer.Argument(help="files of prompts with tests")],
    backend: Annotated[str, typer.Option(help="deepseek, ollama, openai, anthropic, vllm, or local")] = "deepseek",
    model: Annotated[str | None, typer.Option(help="the service's name of the model; local: folder or hub id")] = None,
    url: Url = None,
    output: Annotated[str | None, typer.Option(help="file to write (NAME.answers.jsonl)")] = None,
    held_out: Annotated[
        list[str] | None, typer.Option(help="tasks never to ask about; may be repeated (those of `data split`)")
    ] = None,
    limit: Annotated[int | None, typer.Option(min=1, help="ask about the first N tasks only")] = None,
    at_once: AtOnce = None,
    price: Price = None,
    max_cost: MaxCost = None,
    max_tokens: MaxTokens = None,
    hours: Annotated[float | None, typer.Option(help="stop after this many hours")] = None,
    column: Columns = None,
    config: VerifierConfig = None,
    python: PythonEnvironment = None,
    skip_bad: SkipBad = False,
    quiet: Quiet = False,
    debug: Debug = False,
) -> None:
    """Let a larger model answer tasks, and keep what passes their tests as rows for `sft train` (distillation).

    A failed answer gets one more try. The same command resumes an incomplete file.
    """
    from haloforge.config.deadline import parse_deadline
    from haloforge.data.generating.backends import TokenBudget, parse_price
    from haloforge.data.generating.teacher import Teacher, choose_tasks, find_teacher
    from haloforge.judge.api.importers import find_source, locate_outputs, read_prompts
    from haloforge.judge.api.tasks import BadRows, add_language_hint
    from haloforge.judge.api.verdicts import Judge

    with exit_on_error(debug, quiet):
        bad_rows = BadRows(skip_bad)
        kind, arguments = choose_verifier(config, settings={"python": python} if python else {})
        judge = Judge(kind, arguments)
        sources = [find_source(name, "prompts", limit) for name in files]
        columns = choose_columns(config, column)
        beside = locate_outputs(files[0], sources[0])
        left_out = Counter[str]()

        # Never ask the teacher about evaluation tasks. By default these are the files that `data split` wrote.
        held_out_files = [find_source(name, "held-out tasks") for name in held_out or ()]
        if not held_out_files:
            folders = dict.fromkeys(path.parent for path in map(locate_outputs, files, sources))
            for folder, name in product(folders, ("heldout.jsonl", "validation.jsonl")):
                held_out_files += folder.glob(name)
        held_out_tasks: list[Task] = []
        for task_file in held_out_files:
            held_out_tasks += read_prompts(task_file, "allow", bad=bad_rows, columns=columns)
        tasks = choose_tasks(read_prompts(sources, "allow", bad=bad_rows, columns=columns), held_out_tasks, left_out)[
            :limit
        ]
        refused_ids = judge.check(tasks, bad_rows)
        own_languages = arguments.get("languages", ())
        tasks = [add_language_hint(task, own_languages) for task in tasks if task.id not in refused_ids]
        if not tasks:
            raise BadInput(f"a teacher can be asked about no task of {', '.join(files)}: {'; '.join(left_out)}")

        deadline = parse_deadline(None, hours)
        budget = TokenBudget(price=parse_price(price), max_cost=max_cost, max_tokens=max_tokens, deadline=deadline)
        service = find_teacher(backend, model, url)
        answers_file = paths.resolve_output(output) if output else beside.with_name(f"{beside.stem}.answers.jsonl")
        teacher = Teacher(service, judge, answers_file, budget)
        asyncio.run(teacher.answer(tasks, at_once or service.at_once, quiet))
        show(f"{teacher.kept} new rows for sft train: {paths.format_path(answers_file)}", f"used: {budget}")
        show(
            *format_reasons("not asked", left_out), *format_reasons("not solved", teacher.failed), *bad_rows.summarise()
        )


app.command()(mining.mine)
