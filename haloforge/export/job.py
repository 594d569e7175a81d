"""`haloforge export`: validate the request, write the format, and evaluate the exported model."""

from __future__ import annotations

import logging
import shutil
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

from haloforge import migrations
from haloforge.config import RaftConfig
from haloforge.config.deadline import Deadline
from haloforge.core.errors import BadInput
from haloforge.core.escapes import format_json
from haloforge.core.files import hold_output, stop_on_disk_error
from haloforge.export import full_model, gguf, onnx
from haloforge.export.check import measure_export, require_llama_cpp
from haloforge.export.licences import copy_licences
from haloforge.export.model_code import remove_model_code
from haloforge.export.modelfile import build_modelfile
from haloforge.export.source import ExportSource, choose_output_folder, find_source
from haloforge.model.plain_format import PLAIN_STOP, is_plain
from haloforge.model.prompt_format import read_chat_template
from haloforge.model.vision import count_max_images
from haloforge.run.reports.tables import format_share
from haloforge.stats.comparison import compare_outcomes
from haloforge.stats.interval import estimate_mean
from haloforge.stats.outcomes import Outcome

log = logging.getLogger("haloforge")

Measured = dict[str, dict[str, Outcome]]
"""Format → its outcome on each task that could be judged."""
EXPORT_FORMATS = ("merged", "gguf", "onnx")
RESULT_FILE = "export.json"
KEPT_SHARE = 0.9
"""A quantised file must keep this share of the unquantised model's gain over the baseline."""
TIME_MARGIN = 1.25
"""Another quantisation is tried only if the time left exceeds the slowest one so far by this factor."""


def export_model(
    model: str,
    form: str,
    output: str | None = None,
    *,
    quantize: str | None = None,
    dtype: str | None = None,
    prompts: str | None = None,
    limit: int = 100,
    check: bool = True,
    llama_cpp: str | None = None,
    config: RaftConfig | None = None,
    baseline: float | None = None,
    deadline: Deadline | None = None,
    reference: float | None = None,
) -> tuple[Path, str]:
    """Export a model. Return the path written, and a sentence that compares its solve rate with the trained model's.

    Args:
        model: a run folder, a model or adapter folder, or a hub id.
        check: evaluate the export on at most `limit` tasks: those in `prompts`, or else the run's held-out ones.
        config: the prompt and verifier settings, if `model` is not a run folder.
        baseline: the solve rate on `prompts` before training, for choosing the smallest quantisation.
        deadline: do not try a further quantisation that would finish after this.
        reference: the trained model's solve rate on `prompts` in vLLM.

    Raises:
        BadInput, MissingTool: before anything is written.
        RunStopped: the format's own program cannot write this model, or cannot load what was written.
    """
    if form not in EXPORT_FORMATS:
        raise BadInput(f"--format {form} is not known: use {', '.join(EXPORT_FORMATS)}")
    if quantize and form != "gguf":
        raise BadInput("--quantize works only with --format gguf")

    source = find_source(model, prompts, limit if check else 0, config)
    if source.validation is None:
        source = replace(source, baseline=baseline, greedy=reference)
    elif baseline is not None or reference is not None:
        raise BadInput("--baseline and --reference are rates on --tasks: leave them out, as the run has its own")
    quantize = _resolve_quantisation(source, form, quantize)
    tasks_to_answer = _find_selecting(source, quantize).tasks
    if form != "merged" and count_max_images(tasks_to_answer.values()):
        raise BadInput(
            f"--format {form} has only the language part of a model, so it cannot answer tasks with images: use "
            "--format merged, or --no-check"
        )

    # Check the output folder and the tools before any weights are downloaded.
    out = choose_output_folder(output, source.name, form)
    if form == "gguf" and tasks_to_answer:
        require_llama_cpp()
    tools = gguf.find_tools(quantize, llama_cpp) if form == "gguf" else gguf.Tools(Path(), ())
    if form == "onnx":
        onnx.require_tools()

    with hold_output(out), stop_on_disk_error(out):
        choose_output_folder(output, source.name, form)  # another export may have filled it in the meantime
        return _write_export(source, out, form, tools, quantize, dtype, check, deadline)


def _write_export(
    source: ExportSource,
    out: Path,
    form: str,
    tools: gguf.Tools,
    quantize: str | None,
    dtype: str | None,
    check: bool,
    deadline: Deadline | None,
) -> tuple[Path, str]:
    """Do the work of `export_model`, whose arguments have been checked."""
    source.start.fetch_weights()
    _warn_of_stop_strings(source)

    if form == "merged":
        full_model.write_full_model(source, out, dtype)
        copy_licences(Path(source.start.base_dir), out)
        full_model.load_full_model(out, source.config.model.trust_remote_code)
        outcomes = measure_export(source, form, out, out)
        return out, _report_loss(source, out, form, {form: outcomes}, check)

    # ONNX and GGUF are both converted from a temporary merged model.
    out.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(prefix=".merged-", dir=out.parent) as scratch:
        if form == "onnx":
            onnx.write_onnx(_write_for_converter(source, Path(scratch), dtype), out)
            copy_licences(Path(source.start.base_dir), out)
            onnx.load_onnx(out)
            outcomes = measure_export(source, form, out, out)
            return out, _report_loss(source, out, form, {form: outcomes}, check)

        merged_model = _write_for_converter(source, Path(scratch), dtype or "float16")
        f16_file = Path(scratch) / "f16.gguf"
        gguf.convert_model(merged_model, f16_file, tools.converter)

        selecting = _find_selecting(source, quantize)
        files = _GgufFiles(selecting, merged_model, f16_file, out, tools.quantiser)
        kind = _choose_smallest(files, deadline) if quantize == gguf.SMALLEST else quantize or "f16"
        file = files.keep(kind)
        if quantize != gguf.SMALLEST:
            files.measure(kind)
        if selecting is source or not source.tasks:
            return file, _report_loss(selecting, out, kind.upper(), files.measured, check, quantize)

        # The validation tasks chose the file, so their rate flatters it. The test tasks give the figure.
        outcomes = measure_export(source, form, file, merged_model)
    return file, _report_loss(source, out, kind.upper(), {kind.upper(): outcomes}, check, quantize, files.measured)


def _find_selecting(source: ExportSource, quantize: str | None) -> ExportSource:
    """Return the source with the tasks that select the file. A run's test tasks must select nothing."""
    return source.validation if source.validation and quantize == gguf.SMALLEST else source


def _write_for_converter(source: ExportSource, scratch: Path, dtype: str | None) -> Path:
    model = full_model.write_full_model(source, scratch / "model", dtype)
    if not source.config.model.trust_remote_code:
        remove_model_code(model)
    return model


def _resolve_quantisation(source: ExportSource, form: str, requested: str | None) -> str | None:
    """Return the requested type, or else the one that the model was trained for. Raises BadInput if it cannot work."""
    quantize = requested.lower() if requested else source.trained_for
    if quantize == gguf.SMALLEST and not source.tasks and source.validation is None:
        raise BadInput(f"--quantize {quantize} needs tasks to measure with: give --tasks, and leave --no-check out")

    is_quantised = form == "gguf" and quantize not in (None, "f16")
    if is_quantised and gguf.has_4_bit_experts(Path(source.start.base_dir)):
        if quantize != gguf.SMALLEST:
            raise BadInput(
                "this model's experts have 4 bits already, and its f16 file keeps them: leave out --quantize"
            )
        return "f16"

    if quantize == gguf.SMALLEST and source.validation and not source.validation.tasks:
        log.info("writing q8_0: the run has no validation tasks that could choose a smaller file; --tasks names some")
        return "q8_0"
    return quantize


def _warn_of_stop_strings(source: ExportSource) -> None:
    """Warn if sampled answers could end at a string. The model may then never have learnt to end with a token."""
    stop = list(source.config.generation.stop)
    if source.run and source.has_learnt_conversations:
        template = source.config.model.chat_template or read_chat_template(Path(source.start.base_dir))
        stop += [PLAIN_STOP] if is_plain(template) else []
    if stop:
        log.warning(
            "answers of this model may end only at the stop strings %s, which no format stores but Ollama's Modelfile: "
            "in other runtimes, send them as `stop` with each request",
            format_json(stop),
        )


class _GgufFiles:
    """Creates, test-loads and evaluates quantisations of one model. They stay beside the f16 file until one is kept."""

    def __init__(self, source: ExportSource, model: Path, f16: Path, out: Path, quantiser: Sequence[str]) -> None:
        self.source = source
        self._model = model
        self._out = out
        self._quantiser = quantiser
        self.measured: Measured = {}
        self.slowest_s = 0.0
        """The longest time that it took to make and measure a file."""
        self._files = {"f16": f16}
        self._loaded = set[str]()

    def measure(self, kind: str) -> float:
        start_time = time.monotonic()
        file = self._load(kind)
        outcomes = measure_export(self.source, "gguf", file, self._model)
        self.measured[kind.upper()] = outcomes
        self.slowest_s = max(self.slowest_s, time.monotonic() - start_time)
        return estimate_mean(outcomes.values()).mean if outcomes else 0.0

    def discard(self, kind: str) -> None:
        self._files.pop(kind).unlink()

    def keep(self, kind: str) -> Path:
        """Move a file into the export, with Modelfile and licence, and return it."""
        file = self._out / f"{self.source.name}-{kind}.gguf"
        self._files[kind] = Path(shutil.move(self._make(kind), file))
        copy_licences(Path(self.source.start.base_dir), self._out)
        config = self.source.config
        modelfile = build_modelfile(self._model, file.name, config.model.template_variables, config.generation.stop)
        (self._out / "Modelfile").write_text(modelfile, encoding="utf-8")
        return self._load(kind)

    def _make(self, kind: str) -> Path:
        if kind not in self._files:
            self._files[kind] = self._files["f16"].with_name(f"{kind}.gguf")
            gguf.quantise(self._files["f16"], self._files[kind], kind, self._quantiser)
        return self._files[kind]

    def _load(self, kind: str) -> Path:
        if kind not in self._loaded:
            gguf.load_gguf(self._make(kind), self._model)
            self._loaded.add(kind)
        return self._files[kind]


def _choose_smallest(files: _GgufFiles, deadline: Deadline | None) -> str:
    """Return the smallest quantisation type that keeps the gain, searching for as long as the deadline allows.

    The gain is taken from the trained model's rate in vLLM. The slow f16 file is evaluated for it only if that rate is
    unknown. Without a baseline, any loss could be all of the gain, so none is allowed.
    """
    ref_rate = files.measure("f16") if files.source.greedy is None else files.source.greedy
    baseline = ref_rate if files.source.baseline is None else files.source.baseline
    min_rate = min(ref_rate, baseline + KEPT_SHARE * (ref_rate - baseline))

    def has_time() -> bool:
        return not deadline or not files.measured or deadline.seconds_left > TIME_MARGIN * files.slowest_s

    def keeps_gain(kind: str) -> bool:
        is_kept = files.measure(kind) >= min_rate - 1e-9
        if not is_kept:
            files.discard(kind)
        return is_kept

    # Search upwards from the second smallest type. The smallest is tried only if the second smallest passes.
    smallest, *larger_types = gguf.QUANTISATION_TYPES
    for kind in larger_types:
        if not ref_rate or not has_time():
            return "f16" if "F16" in files.measured else larger_types[-1]
        if keeps_gain(kind):
            may_try_smallest = kind == larger_types[0] and has_time()
            return smallest if may_try_smallest and keeps_gain(smallest) else kind

    if "F16" not in files.measured and has_time():
        files.measure("f16")
    return "f16"


def _compute_rates(measured: Measured) -> dict[str, float | None]:
    return {kind: estimate_mean(outcomes.values()).mean if outcomes else None for kind, outcomes in measured.items()}


def _report_loss(
    source: ExportSource,
    out: Path,
    name: str,
    measured: Measured,
    check: bool,
    quantize: str | None = None,
    on_validation: Measured | None = None,
) -> str:
    """Write the solve rates to export.json, and return them as a sentence.

    Args:
        name: the format or quantisation type of the exported file.
        quantize: the quantisation that the user asked for.
        on_validation: the outcomes by which the file was chosen, if other tasks than the source's chose it.
    """
    if not check:
        return "not measured: without --no-check, the exported model answers the held-out tasks"
    if not source.tasks:
        return "not measured: a run's held-out tasks, or --tasks, would show what was lost"

    estimates = {kind: estimate_mean(outcomes.values()) for kind, outcomes in measured.items() if outcomes}
    rates = _compute_rates(measured)
    result: dict[str, object] = {
        "format": name,
        "quantize": quantize,
        "tasks": len(source.tasks),
        "greedy": rates.get(name),
        "greedy_as_trained": source.greedy,
        "tried": rates,
    }
    if source.validation and on_validation is not None:
        result["validation"] = {
            "tasks": len(source.validation.tasks),
            "baseline": source.validation.baseline,
            "greedy_as_trained": source.validation.greedy,
            "tried": _compute_rates(on_validation),
        }
    (out / RESULT_FILE).write_text(format_json(migrations.EXPORT.stamp(result), indent=1) + "\n", encoding="utf-8")

    if name in measured and name not in estimates:
        return "not measured: no answer could be judged"
    rate_phrases = [f"{source.greedy:.3f} as trained"] if source.greedy is not None else []
    rate_phrases += [f"{format_share(*estimate)} in {kind}" for kind, estimate in estimates.items()]
    sentence = f"greedy on {len(source.tasks)} tasks: {', '.join(rate_phrases)}"
    if name not in measured:
        return f"{sentence}; {name} is kept, and was not measured"

    comparison = compare_outcomes(source.outcomes, measured[name])
    return f"{sentence}; for {name}, {comparison.describe_test()}" if comparison else sentence
