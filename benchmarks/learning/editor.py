"""What the files that `haloforge improve` exported do in an editor, and on HumanEval.

    python -m benchmarks.learning.editor FOLDER IMPROVED...

Each IMPROVED is the folder of an `improve` on a Python project, and all began with one model. Every file fills the gaps
of every project through llama.cpp's `/infill`, so another project's file tells form from knowledge. The unquantised
models answer HumanEval by chat in vLLM, which is quicker.
"""

from __future__ import annotations

import os
import random
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.learning.studies import Scores, format_gain, format_rate, print_table, read_greedy_scores, run_command
from haloforge import config as schema
from haloforge.config import RaftConfig
from haloforge.core.files import RowFile
from haloforge.core.gaps import GAP_KIND
from haloforge.core.records import Task
from haloforge.data.mining import Options, preparing
from haloforge.data.mining.gate import Gate
from haloforge.data.mining.kinds import Round
from haloforge.data.mining.mutant_runner import Findings
from haloforge.data.mining.sources import Sources
from haloforge.data.mining.trials import Trials
from haloforge.data.splitting import ShownCode
from haloforge.generators.runtimes import PARALLEL_REQUESTS, start_llama_server
from haloforge.improve.folder import REQUEST_FILE, ImproveFolder
from haloforge.judge import sandbox
from haloforge.judge.importers.foreign_rows import write_prompts
from haloforge.judge.judge import Judge
from haloforge.judge.kinds import get_family
from haloforge.judge.kinds.project.stored import write_project
from haloforge.judge.kinds.project.suites import SuitePool
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.model.metadata import read_json_object
from haloforge.progress.stages import ListenerGroup
from haloforge.run.folders.run import RunFolder

START = "starting model"
MAX_GAPS, PROMPT_TOKENS, MAX_REQUEST_TOKENS = 100, 400, 1024
HUMANEVAL_SETTINGS = ("max_new_tokens=384", r'stop=["\n```\n"]', "batch_size=64", "kv_cache_gib=2.5")


def find_project(improved: ImproveFolder) -> Path:
    return Path(read_json_object(improved.path / REQUEST_FILE)["source"])


@contextmanager
def open_trials(project: Path, store: Path, prompt_tokens: int) -> Iterator[tuple[Trials, Sources]]:
    """Record a project of one part into the folder `store`, and yield its trials and sources."""
    request = preparing.make_request(project.resolve(), Options(prompt_tokens=prompt_tokens), leave_out=store)
    with closing(SuitePool(1)) as suites:
        with TemporaryDirectory() as scratch, closing(RowFile(Path(scratch, "recording.jsonl"))) as journal:
            found = preparing.open_project(request)
            recorded = preparing.record_project(request, found, suites, ListenerGroup(), journal, workers=1)
        store.mkdir(parents=True, exist_ok=True)
        stored, (part,) = str(write_project(recorded, store)), recorded.parts
        sources = Sources(request, recorded, part)
        with suites.borrow(recorded, part, sandbox.level()) as suite:
            yield Trials(suite, sources, request.options.test_seconds, stored, Findings()), sources


def write_gaps(improved: ImproveFolder, folder: Path) -> Path:
    """Mine the held-out functions for more gaps than `improve` has time to measure. No training prompt shows one."""
    project = find_project(improved)
    if not (file := folder / f"{project.name}.jsonl").exists():
        held_out = {(task.place.path, task.place.function) for task in read_prompts(improved.held_out) if task.place}
        shown = ShownCode(task.text for task in read_prompts(improved.train))
        with (
            open_trials(project, file.with_suffix(".project"), PROMPT_TOKENS) as (trials, sources),
            closing(Judge("auto")) as judge,
        ):
            functions = [function for function in sources.functions if (function.path, function.name) in held_out]
            found = trials.try_functions(functions, [GAP_KIND], Round(), Gate(judge.verify), known=(), refused=())
            gaps = [gap for gap in found if isinstance(gap, Task) and not shown.has(gap.reference or "")]
        chosen = random.Random(0).sample(range(len(gaps)), min(len(gaps), MAX_GAPS))
        write_prompts(file, [gaps[at] for at in sorted(chosen)])  # neighbours share a beginning, which is cached
    return file


def export_file(model: str | Path, output: Path) -> Path:
    if not (output / "Modelfile").exists():
        run_command("export", model, "--format=gguf", "--quantize=q8_0", "--no-check", "--output", output)
    return next(output.glob("*.gguf"))


def find_model_and_file(improved: ImproveFolder, folder: Path) -> tuple[Path, Path]:
    """Return the model that `improve` chose and its file. Where it chose none, export its last cycle."""
    if (choice := improved.read_choice()) and choice.model:
        return improved.path / choice.model, next(improved.export.glob("*.gguf"))
    last = RunFolder(improved.run).list_models()[-1]
    return last, export_file(last, folder / f"{find_project(improved).name}-last")


def measure_gaps(file: Path, gaps: Path, result: Path) -> Scores:
    if not result.exists():
        server = start_llama_server(file, MAX_REQUEST_TOKENS)
        served = (
            "--url",
            server.listening_address,
            "--model",
            file.stem,
            "--form=infill",
            f"--at-once={PARALLEL_REQUESTS}",
        )
        run_command("benchmark", "run", "--prompts", gaps, *served, "--output", result)
    return read_greedy_scores(result)


def measure_humaneval(model: str | Path, result: Path) -> Scores:
    if not result.exists():
        data = os.environ.get("HALOFORGE_TEST_DATA")
        tasks = ("--benchmark", "humaneval", *(("--input", Path(data, "humaneval.jsonl")) if data else ()))
        asking = (
            "--model",
            model,
            "--samples",
            "0",
            *(f"--set=generation.{setting}" for setting in HUMANEVAL_SETTINGS),
        )
        run_command("benchmark", "eval", *tasks, *asking, "--output", result)
    return read_greedy_scores(result)


def print_results(scores: Mapping[str, Mapping[str, Scores]], families: Mapping[str, str]) -> None:
    """Print a row for each arm. `scores` is by arm and by set of tasks."""
    start, rows = scores[START], []
    for arm, sets in scores.items():
        cells = ((format_rate(one, families), format_gain(start[name], one, families)) for name, one in sets.items())
        rows.append([arm, *(rate if arm == START else f"{rate}; {gain}" for rate, gain in cells)])
    print_table(["model", *(f"{name}, {len(one)}" for name, one in start.items())], rows)


def main(folder: Path, improved: Sequence[ImproveFolder]) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    gaps = [write_gaps(run, folder) for run in improved]
    start = str(schema.load(RaftConfig, improved[0].settings).start_point)
    arms: dict[str, tuple[str | Path, Path]] = {START: (start, export_file(start, folder / "start"))}
    arms |= {f"trained on {find_project(run).name}": find_model_and_file(run, folder) for run in improved}
    scores = {}
    for arm, (model, file) in arms.items():
        name = "start" if arm == START else arm.split()[-1]
        scores[arm] = {tasks.stem: measure_gaps(file, tasks, folder / f"{name}-{tasks.stem}.json") for tasks in gaps}
        scores[arm]["HumanEval"] = measure_humaneval(model, folder / f"{name}-HumanEval.json")
    print_results(scores, {task.id: get_family(task) for file in gaps for task in read_prompts(file)})


if __name__ == "__main__":
    main(Path(sys.argv[1]), [ImproveFolder(Path(name)) for name in sys.argv[2:]])
