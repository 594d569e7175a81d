"""`haloforge verify`: verify answers without a model or a run."""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Annotated, Any

import typer

from haloforge.commands.columns import Columns, parse_columns
from haloforge.commands.options import AsJson, Debug, collect_settings
from haloforge.commands.repeated_options import StrictCommand
from haloforge.commands.verifier_config import PythonEnvironment, VerifierConfig, choose_verifier
from haloforge.core import paths
from haloforge.core.errors import EXIT_DONE, EXIT_FAILURES
from haloforge.core.ownership import has_content, is_json_with, require_own_file
from haloforge.core.records import COMPILED, INFRA_ERROR, SCORED, STATUSES, UNKNOWN, VerifyResult
from haloforge.judge.api.verdicts import (
    AnswerJudge,
    VerdictCache,
    VerdictRows,
    make_result_row,
    open_verdict_cache,
    verify_answers,
)
from haloforge.progress.listeners import show_progress
from haloforge.progress.stages import Stage
from haloforge.progress.terminal import cancel_on_sigterm, exit_on_error, print_to_stderr, show, write_json

if TYPE_CHECKING:
    from haloforge.commands.verify_job import VerifyJob
LOCAL_CLUSTER = "auto"
"""Ray's address for the cluster that is running on this machine."""
NOTHING_CHECKED = (
    "no test was run: add --expect TEXT, which it must print (for the input --stdin TEXT), or --tests FILE"
)


class BareClusterOption(StrictCommand):
    """Allows `--cluster` without a value, meaning the local cluster. Typer has no options with optional values."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        next_argument = dict(zip(args, [*args[1:], ""], strict=False))
        if "--cluster" in next_argument and not re.fullmatch(rf"{LOCAL_CLUSTER}|\S+:\d+", next_argument["--cluster"]):
            completed_args = []
            for word in args:
                completed_args.append(word)
                if word == "--cluster":
                    completed_args.append(LOCAL_CLUSTER)
            args = completed_args
        return super().parse_args(ctx, args)


Cluster = Annotated[
    str | None,
    typer.Option(metavar="[HOST:PORT]", help="verify on a Ray cluster (the one running here)"),
]


def verify(
    source: Annotated[str | None, typer.Argument(help="source file, file of answers, or - for standard input")] = None,
    stdin: Annotated[
        list[str] | None, typer.Option(metavar="<text>", help="one answer: input of a case, as text or @FILE")
    ] = None,
    expect: Annotated[
        list[str] | None, typer.Option(metavar="<text>", help="one answer: what it must print for that input")
    ] = None,
    tests: Annotated[
        str | None, typer.Option(metavar="<file>", help="one answer: file of test code, or of cases as JSON")
    ] = None,
    input: Annotated[str | None, typer.Option(help="file of answers: JSONL, JSON, CSV or parquet")] = None,
    output: Annotated[str | None, typer.Option(help="JSONL file for the verdicts (standard output)")] = None,
    verifier: Annotated[
        str | None, typer.Option(help="name from `haloforge verifiers list`, or file.py:name (auto)")
    ] = None,
    config: VerifierConfig = None,
    python: PythonEnvironment = None,
    prompts: Annotated[
        list[str] | None,
        typer.Option("--tasks", "--prompts", help="the answers' tasks: file, folder, pattern or hub id (repeatable)"),
    ] = None,
    column: Columns = None,
    language: Annotated[str | None, typer.Option(help="language of the source file or standard input")] = None,
    args: Annotated[list[str] | None, typer.Option(help="set a verifier argument: run_after_compile=true")] = None,
    skip_bad: Annotated[
        bool, typer.Option("--skip-bad", help="record answers that cannot be verified as `unknown`")
    ] = False,
    max_workers: Annotated[int | None, typer.Option(min=1, help="answers verified at once (one per CPU)")] = None,
    cluster: Cluster = None,
    no_cache: Annotated[bool, typer.Option("--no-cache", help="do not read or write the verdict cache")] = False,
    allow_weak: Annotated[bool, typer.Option("--allow-weak", help="run even without the full sandbox")] = False,
    as_json: AsJson = False,
    quiet: Annotated[bool, typer.Option("--quiet", help="print no progress and no summary")] = False,
    debug: Debug = False,
) -> None:
    """Verify answers without a model. Exits with 1 if any answer fails.

    One answer: haloforge verify answer.py --stdin "4" --expect "8". Both may be repeated.

    A file of answers: if the output file exists already, the same command resumes it.
    """
    from haloforge.commands.verify_job import TypedChecks, is_single_answer, prepare_job

    with exit_on_error(debug, quiet):
        flag_values = {"max_workers": max_workers, "allow_weak": allow_weak or None, "python": python}
        settings = collect_settings(flag_values, args, "--args", "cpu_s=2")
        kind, settings = choose_verifier(config, verifier, settings)

        checks = TypedChecks(stdin or (), expect or (), tests)
        job = prepare_job(
            source,
            input,
            language=language,
            prompts=prompts or (),
            kind=kind,
            settings=settings,
            skip_bad=skip_bad,
            cluster=cluster,
            checks=checks,
            cache=not no_cache,
            columns=parse_columns(column),
        )
        prints_one_verdict = source is not None and is_single_answer(source) and output is None
        stage = asyncio.run(run_job(job, output, no_cache, quiet, single=prints_one_verdict, as_json=as_json))
        raise typer.Exit(EXIT_DONE if stage.solved == stage.done else EXIT_FAILURES)


async def run_job(
    job: VerifyJob, output: str | None, no_cache: bool, quiet: bool, single: bool, as_json: bool
) -> Stage:
    """Verify the answers that the output file does not have yet. Return the counts over all answers, old and new."""
    from haloforge.judge.api.verdicts import summarise_verdict

    file = paths.resolve_output(output) if output else None
    rows = VerdictRows(file, job.describe(file)) if file else None
    # If the output has content, `VerdictRows` checks both it and its note file when it opens them.
    if rows is not None and not has_content(rows.path):
        require_own_file(rows.note, lambda file: is_json_with(file, "made_from"))

    with rows or contextlib.nullcontext(), cancel_on_sigterm():
        # Start the counts from the verdicts of an earlier invocation.
        finished = rows.done if rows else {}
        total = len(job.answers) + len(job.bad)
        stage = Stage("verify", unit="answers", total=total, done=len(finished), cached=len(finished))
        stage.statuses.update(row["status"] for row in finished.values())
        stage.solved = sum(row["success"] for row in finished.values())
        stage.reward_sum = sum(row["reward"] or 0.0 for row in finished.values() if row["status"] == SCORED)
        from_cache = 0

        def emit(id: str, result: VerifyResult, answer: str = "") -> None:
            nonlocal from_cache
            from_cache += result.cached
            if rows:
                rows.append(make_result_row(id, result))
            elif as_json:
                write_json({"id": id, **summarise_verdict(result, answer)})
            elif single:
                show(*format_verdict(id, result))
                if result.status == COMPILED and not job.settings.get("check_only"):
                    show(f"  {NOTHING_CHECKED}")
            else:
                write_json(make_result_row(id, result))

        for bad_row in job.bad:
            if bad_row.id not in finished:
                location = f"{bad_row.place}: " if bad_row.place else ""
                emit(bad_row.id, VerifyResult(False, None, location + bad_row.reason, status=UNKNOWN))
                stage.done += 1
                stage.statuses[UNKNOWN] += 1

        pending = [answer for answer in job.answers if answer.id not in finished]
        if pending:
            async with open_judge(job, no_cache) as (judge, cache):
                # Start the clock here, so that connecting to a cluster does not count as verification time.
                stage.started = stage.clock()
                async with show_progress(quiet or single, stage):
                    await verify_answers(pending, judge, cache, stage, lambda a, result: emit(a.id, result, a.text))

    if as_json and rows:
        counts = {"verdicts": stage.done, "good": stage.solved, "statuses": dict(stage.statuses)}
        write_json(counts | {"output": paths.format_path(rows.path)})
    elif not single and not quiet:
        print_summary(stage, from_cache, rows)
    return stage


@asynccontextmanager
async def open_judge(job: VerifyJob, no_cache: bool) -> AsyncIterator[tuple[AnswerJudge, VerdictCache]]:
    """Yield a judge, local or on a Ray cluster, and the verdict cache."""
    if job.cluster is None:
        with contextlib.closing(job.judge), contextlib.closing(job.judge.open_cache()) as cache:
            yield job.judge, cache
        return

    from haloforge.actors.cluster_verifiers import start_verifiers

    async with start_verifiers(job.cluster, job.kind, job.settings, job.languages) as pool:
        cache = open_verdict_cache(job.kind, job.settings, pool.fingerprints, not no_cache, job.has_users_verifier)
        with contextlib.closing(cache):
            yield pool, cache


def format_verdict(name: str, result: VerifyResult) -> Iterable[str]:
    """Format a verdict for the terminal, without the control characters that programs and compilers may print."""
    from haloforge.judge.api.verifiers import make_printable

    reward = "" if result.reward is None else f", reward {result.reward:g}"
    if result.reward and not result.success:
        reward += " of 1 (partial credit, for training)"
    cache_note = ", from the cache" if result.cached else ""
    sandbox = "in the sandbox" if result.level == "ns" else f"in a weaker sandbox, {result.level}"
    run_note = f"{result.cpu_s:.2f} s of CPU time {sandbox}" if result.level else "not run"

    yield f"{make_printable(name, 200)}: {result.status}{reward} ({run_note}{cache_note})"
    for text in filter(None, (result.details, result.error)):
        yield from (f"  {line}" for line in make_printable(text, 2000).splitlines())


def print_summary(stage: Stage, from_cache: int, rows: VerdictRows | None) -> None:
    """Print statuses and counts: to standard output, or to standard error if the rows go to standard output."""
    notes = {COMPILED: "   no test was run on these"}
    status_counts = [(status, stage.statuses[status]) for status in STATUSES if stage.statuses[status]]
    lines = [f"{status:<14} {count:>7}{notes.get(status, '')}" for status, count in status_counts]

    new_count = stage.done - stage.cached
    summary_parts = [f"{stage.done} verdict{'' if stage.done == 1 else 's'}, {stage.solved} good"]
    if stage.cached:
        summary_parts.append(f"{stage.cached} {'was' if stage.cached == 1 else 'were'} in the output file already")
    if from_cache:
        summary_parts.append(f"{from_cache} from the cache")
    summary_parts.append(f"{new_count} in {stage.seconds:.1f} s")
    if infra_errors := stage.statuses[INFRA_ERROR]:
        summary_parts.append(f"{infra_errors} lost to verifier errors (the same command tries them again)")
    lines.append(", ".join(summary_parts) + (f": {paths.format_path(rows.path)}" if rows else ""))

    if rows:
        show(*lines)
    else:
        print_to_stderr("\n".join(lines))
