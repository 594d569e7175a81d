"""Evaluation: measures the served model on held-out prompts, chooses the best cycle, and decides on early stopping.

Held-out prompts go through the same engine (greedy, and at T = 1.0) and the same verifiers as training samples, into
files of their own.
"""

from __future__ import annotations

import re
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from haloforge.config import RaftEarlyStoppingBlock
from haloforge.engine import seeds
from haloforge.judge.records import COMPILED, INFRA_ERROR, UNKNOWN, SampleRequest
from haloforge.run.folders.run import CycleEntry, Evaluation, RunFolder
from haloforge.run.loop.ports import RaftRun, log
from haloforge.run.loop.sampling import EVALUATION_FILES, TRAINING_FILES, generate_and_verify
from haloforge.run.rollout import metrics
from haloforge.run.rollout.judged import is_solved

MIN_RANKING_PROMPTS = 8
"""With fewer held-out prompts than this, the last cycle counts as the best."""
MAX_UNKNOWN_SHARE = 0.1
"""haloforge warns if more than this share of a cycle's samples has the verdict `unknown`."""
MAX_SHARED_PROGRAMS = 0.25
"""The same for kept programs that only compile, and answer several prompts."""
_CASE = re.compile(r"^case \d+ of \d+: ")


async def evaluate(run: RaftRun, cycle: int, last: bool = False) -> None:
    """Measure greedy and pass@1 of the served model on all held-out sets, in one pass.

    Args: last: the run ends before its last cycle, so this one is measured whether it is due or not.
    """
    entry = run.folder.cycle(cycle)
    due = last or cycle in (0, run.config.raft.num_cycles) or cycle % run.config.evaluation.every == 0
    if due and run.held_out and "eval" not in entry:
        prompts = {p.id: p for prompts in run.held_out.values() for p in prompts.values()}
        start = time.monotonic()
        if cycle == 0:
            take_start_samples(run)
        requests = list(make_evaluation_requests(run, cycle))
        stage = run.stage("evaluate", cycle, total=len(requests))
        with run.sheet.spend("evaluate"):
            judged = (await generate_and_verify(run, stage, iter(requests), prompts, EVALUATION_FILES)).judged
        helped = [j for j in judged if j.sample.bare_prompt_token_ids]
        bare = [j for j in judged if not j.sample.bare_prompt_token_ids]
        entry["eval"] = {
            name: metrics.summarise_evaluation([j for j in bare if j.sample.prompt_id in members], members)
            for name, members in run.held_out.items()
        }
        for name, members in run.held_out.items():
            if of_set := metrics.select_decided([j for j in helped if j.sample.prompt_id in members]):
                solved = sum(is_solved(j, members[j.sample.prompt_id]) for j in of_set)
                entry["eval"][name]["greedy_with_help"] = solved / len(of_set)
        entry.setdefault("seconds", {})["evaluate"] = time.monotonic() - start
        log.info(
            "cycle %d, held-out prompts: %s",
            cycle,
            "; ".join(f"{name} {_format_rates(figures)}" for name, figures in entry["eval"].items()),
        )
    entry["complete"] = True
    run.folder.save_seconds(run.sheet)
    run.progress.cycle(entry)


def take_start_samples(run: RaftRun) -> None:
    """A control does not draw again what its run has drawn from the same start point in the same way."""
    name = EVALUATION_FILES[0]
    if run.control_of is None or run.folder.rows(0, name).path.exists():
        return
    other = RunFolder.read(run.control_of)
    ours, theirs = (folder.statistics["run"].get("identity", {}) for folder in (run.folder, other))
    if ours and {**ours, "raft": None} == {**theirs, "raft": None}:
        wanted = {(request.id, request.temperature) for request in make_evaluation_requests(run, 0)}
        rows = other.rows(0, name).read()
        run.folder.write_rows(0, name, [row for row in rows if (row["id"], row["temperature"]) in wanted])


def _format_rates(figures: Evaluation) -> str:
    said = {"greedy": figures.get("greedy"), "pass@1": figures.get("pass_at_1")}
    return ", ".join(f"{name} {rate:.3f}" for name, rate in said.items() if rate is not None) or "–"


def make_evaluation_requests(run: RaftRun, cycle: int) -> Iterator[SampleRequest]:
    """One greedy request per held-out prompt, then some at T = 1.0 and, for the start point, at other temperatures and
    with help."""
    for prompts in run.held_out.values():
        for prompt in prompts.values():
            for index, temperature in enumerate(list_temperatures(run, cycle)):
                yield SampleRequest(
                    id=f"{cycle}/eval/{prompt.id}/{index}",
                    prompt=prompt,
                    cycle=cycle,
                    index=index,
                    seed=seeds.derive_seed(run.config.seed, "evaluate", cycle, prompt.id, index),
                    temperature=temperature,
                    max_new_tokens=run.config.generation.max_new_tokens,
                    form=prompt.form,
                )
            if cycle == 0 and prompt.help:
                length = run.config.generation.max_new_tokens
                yield SampleRequest(
                    f"0/eval/{prompt.id}/help", prompt, 0, 0, 0, temperature=0.0, max_new_tokens=length, with_help=True
                )


def list_temperatures(run: RaftRun, cycle: int) -> list[float]:
    """The temperatures at which each held-out prompt is answered."""
    settings = run.config.evaluation
    others = settings.base_temperatures if cycle == 0 else ()
    return [0.0] + [t for t in (1.0, *others) for _ in range(settings.samples)]


def choose_best(run: RaftRun) -> None:
    """Record the best cycle by the first held-out set (greedy, then pass@1) and link final_model to it.

    A cycle that trained nothing is not in question. Where none has, there is no best cycle and no final_model.
    """
    cycles = run.folder.statistics["cycles"]
    done = [e for e in cycles if e["cycle"] == 0 or (e.get("complete") and e.get("trained"))]
    best = done[-1]["cycle"]
    if best == 0:
        run.folder.statistics["best_cycle"] = None
        run.folder.unlink("final_model")
        run.folder.save()
        return
    first = next(iter(run.held_out), None)
    if first is not None and len(run.held_out[first]) >= MIN_RANKING_PROMPTS:
        measured = [e for e in done if "eval" in e]
        figures = {e["cycle"]: e["eval"][first] for e in measured}
        score = {c: (f.get("greedy", 0.0), f.get("pass_at_1", 0.0)) for c, f in figures.items()}
        best = max(score, key=lambda c: (*score[c], -c))
    run.folder.statistics["best_cycle"] = best
    target = run.adapter(best)
    if target is None:
        log.warning(
            "no cycle is better than the start point on the held-out prompts, so final_model is the start point"
        )
        target = Path(run.folder.statistics["run"]["base"])
    run.folder.link("final_model", target)
    run.folder.save()


def stops_early(folder: RunFolder, rule: RaftEarlyStoppingBlock, cycle: int) -> bool:
    """Whether the run ends after `cycle`: too many measured cycles without a new best greedy rate of the first set."""
    if not rule.enabled:
        return False
    best, without = float("-inf"), 0
    for number, greedy in _list_greedy_rates(folder):
        if number > cycle:
            break
        if greedy >= best + rule.min_delta or best == float("-inf"):
            best, without = greedy, 0
        else:
            without += 1
    if without >= rule.patience:
        log.info(
            "early stopping after cycle %d: the held-out greedy rate has not risen by %g above %.3f in %d evaluations",
            *(cycle, rule.min_delta, best, without),
        )
        return True
    return False


def warn_of_trouble(folder: RunFolder, cycle: int) -> None:
    """Log and record warnings: many `unknown` verdicts, tests that need shared objects, one program for many prompts,
    entropy that has halved since the first training,
    a held-out greedy rate that fell twice in a row."""
    warnings = [*_warn_of_unknown(folder, cycle), *_warn_of_refused(folder.cycle(cycle))]
    warnings += _warn_of_collapse(folder, cycle)
    entropy = {e["cycle"]: e["entropy"] for e in folder.statistics["cycles"] if e["cycle"] and "entropy" in e}
    first = min(entropy, default=cycle)
    if cycle in entropy and entropy[cycle] < 0.5 * entropy[first]:
        warnings.append(
            f"entropy fell from {entropy[first]:.3f} nats in cycle {first} to {entropy[cycle]:.3f}: the model's "
            "answers become more and more alike; try fewer cycles, a lower training.learning_rate or a higher "
            "generation.temperature"
        )
    last = [greedy for number, greedy in _list_greedy_rates(folder) if number <= cycle][-3:]
    if len(last) == 3 and last[0] > last[1] > last[2]:
        warnings.append(
            f"the held-out greedy rate fell twice in a row ({last[0]:.3f}, {last[1]:.3f}, {last[2]:.3f}): the run may "
            "be past its best; final_model is still that of the best cycle"
        )
    if warnings:
        folder.cycle(cycle)["warnings"] = warnings
        folder.save()
    for text in warnings:
        log.warning("Cycle %d: %s", cycle, text)


def _warn_of_unknown(folder: RunFolder, cycle: int) -> Iterator[str]:
    if UNKNOWN not in folder.cycle(cycle).get("statuses", {}):
        return
    rows = [row for row in folder.rows(cycle, TRAINING_FILES[1]).read() if row["status"] != INFRA_ERROR]
    # "case 3 of 9: …" is one reason, whichever case it was.
    reasons = Counter(_CASE.sub("", row.get("details", "")) for row in rows if row["status"] == UNKNOWN)
    unknown = reasons.total()
    if unknown > MAX_UNKNOWN_SHARE * len(rows):
        (reason, count), *_ = reasons.most_common(1)
        yield (
            f"{unknown} of {len(rows)} samples are unknown: they count in no rate and are not trained on; the most "
            f"frequent reason ({count}): {reason}"
        )


def _warn_of_collapse(folder: RunFolder, cycle: int) -> Iterator[str]:
    """Where compiling is enough, an empty program solves every prompt."""
    if folder.cycle(cycle).get("criterion", "passed") == "passed":
        return
    prompts_of: dict[str, list[str]] = {}
    for row in folder.rows(cycle, "kept").read():
        if row["status"] == COMPILED:
            prompts_of.setdefault("".join(row["code"].split()), []).append(row["prompt"])
    shared = {code: len(prompts) for code, prompts in prompts_of.items() if len(set(prompts)) > 1}
    kept = sum(map(len, prompts_of.values()))
    if sum(shared.values()) > MAX_SHARED_PROGRAMS * kept:
        yield (
            f"{sum(shared.values())} of {kept} kept samples are programs that were also given for other prompts, most "
            f"often {max(shared, key=shared.__getitem__)[:60]!r}: the model learns to compile without solving the "
            "task. Give the prompts tests, or take an earlier cycle"
        )


def _warn_of_refused(entry: CycleEntry) -> Iterator[str]:
    samples = entry.get("refused", {})
    for figures in entry.get("eval", {}).values():
        samples = samples | figures.get("refused", {})
    if samples:
        first = ", ".join(f"{prompt_id} ({count} samples)" for prompt_id, count in list(samples.items())[:5])
        yield (
            f"no sample passed {len(samples)} prompts: their tests use objects that cannot cross between the two "
            f"boxes: {first}{', …' if len(samples) > 5 else ''}; give these rows a reference, or in_process: true "
            "(docs/reference/languages.md#tests-that-need-more-than-plain-data)"
        )


def _list_greedy_rates(folder: RunFolder) -> list[tuple[int, float]]:
    """(cycle, greedy rate of the first held-out set) of every measured cycle."""
    measured = [(e["cycle"], next(iter(e["eval"].values()))) for e in folder.statistics["cycles"] if e.get("eval")]
    return [(cycle, figures["greedy"]) for cycle, figures in measured if "greedy" in figures]
