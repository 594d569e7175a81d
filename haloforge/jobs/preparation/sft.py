"""Reads and checks the inputs of an SFT job."""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import chain
from typing import Any

from haloforge import config as schema
from haloforge.config import SftConfig, recipe
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.spilling import collect, select
from haloforge.data.history import TaskHistory, convert_row
from haloforge.demo.builtin import DEMO_LANGUAGES, ensure_practice
from haloforge.hardware.packages import require_packages
from haloforge.jobs.preparation.ancestors import read_history
from haloforge.jobs.preparation.commits import pin_data_sets
from haloforge.jobs.preparation.prompt_language import RenderedPrompt
from haloforge.jobs.preparation.replay import mix_in_replay
from haloforge.jobs.preparation.sft_rows import (
    JobRows,
    digest_sources,
    dump_rows,
    identify_rows,
    import_rows,
    use_validation_splits,
)
from haloforge.jobs.preparation.sft_split import RowSplit, draw_named_split, draw_plain_split, draw_row_split
from haloforge.jobs.preparation.start import require_method, warn_of_limits
from haloforge.judge.api.importers import FieldReport
from haloforge.judge.api.tasks import SftRow
from haloforge.judge.api.verifiers import parse_languages
from haloforge.model.checkpoint import StartPoint, find_model, resolve_start_point
from haloforge.model.metadata import read_context_length
from haloforge.model.project_form import decide_form
from haloforge.model.prompt_format import inherit_prompt_format
from haloforge.model.rendering import load_tokenizer, render_example, warn_of_unshown_schemas, warn_of_unused_variables
from haloforge.run.folders.sft import SftFolder
from haloforge.run.folders.task_store import Source
from haloforge.run.reports.tracking import require_trackers
from haloforge.trainer.plan import plan_steps
from haloforge.trainer.settings import build_sft_update
from haloforge.trainer.sft import measure_rows
from haloforge.trainer.targets import check_lora_settings

log = logging.getLogger("haloforge")

DEFAULT_MODEL = "Qwen/Qwen2.5-Coder-7B"
"""The model that is trained if none is named."""


@dataclass(frozen=True)
class PreparedSft:
    """The checked inputs of an SFT."""

    config: SftConfig
    """The settings, with the prompt format and `generation.project_form` resolved."""
    start: StartPoint
    data: JobRows
    split: RowSplit
    first_prompt: RenderedPrompt | None = None
    """The first question, as the model gets it."""
    history: TaskHistory = field(default_factory=TaskHistory)
    """That of the starting model."""
    longest_row: int = 0
    """The tokens of the longest row that is trained on, for the memory estimate."""
    fields: FieldReport = field(default_factory=FieldReport)
    """What became of the fields of the rows. It is empty if they were stored."""
    imported_from: Mapping[str, Source] = field(default_factory=dict)
    """The sources, if the rows were imported from them and must still be stored."""
    own_answers: Sequence[SftRow] = ()
    """The starting model's answers to general tasks, once the job has them. They are trained on, and never validate."""

    @property
    def rows(self) -> Sequence[SftRow]:
        return self.data.rows

    @cached_property
    def parts(self) -> tuple[Sequence[SftRow], Sequence[SftRow]]:
        """The rows to train on, and those to validate with."""
        not_trained = {*self.split["validation"], *self.split["unused"]}
        training = select(self.rows, [position for position in range(len(self.rows)) if position not in not_trained])
        if self.own_answers:
            training = collect(chain(training, self.own_answers))
        return training, select(self.rows, self.split["validation"])

    def extend_history(self) -> TaskHistory:
        """Return the history of the model that this training makes."""
        training, validation = ([convert_row(row) for row in part] for part in self.parts)
        history = TaskHistory(dict(self.history.entries))
        history.add_tasks({"training": training, "validation": validation})
        return history

    @property
    def has_texts_only(self) -> bool:
        return all(row.prompt is None for row in self.rows)

    def identity(self, config: SftConfig) -> dict[str, Any]:
        """What must stay the same if this training is resumed."""
        digests = {"start_digest": self.start.digest, "data_digest": self.data.digest}
        return schema.select_sft_identity(config) | digests


def prepare_sft(config: SftConfig, folder: SftFolder | None = None) -> PreparedSft:
    """Read and check the inputs. Raises BadInput or MissingTool.

    Args:
        folder: the output folder, loaded. If it has a training, that is resumed: its config has the prompt format
            already, so none is inherited.
    """
    require_packages("ray", "torch", "transformers", "peft", "trl", "tensorboard")
    require_trackers(config)
    parse_languages(config.model_dump()["languages"])  # they are stored, for measuring the model later
    if not config.data.train_file:
        raise BadInput(
            "data.train_file (--data) is missing: give it as a flag or in the config. The other settings are model "
            f"{config.model.name or DEFAULT_MODEL}, output {config.output_dir}, epochs "
            f"{config.training.epochs}, method {config.method}"
        )

    run = folder.statistics["run"] if folder else {}
    is_resumed = "identity" in run
    config = pin_data_sets(config, is_resumed)
    if not is_resumed:
        config = use_validation_splits(config)

    fields = FieldReport()
    hidden = run.get("hidden_fields", ())
    sources = digest_sources(config)
    stored_rows = folder.read_rows(sources) if folder and is_resumed else None
    data = identify_rows(stored_rows, run) if stored_rows else None
    rows, validation_rows = (data.rows, []) if data else import_rows(config, hidden, fields)

    start = find_sft_start(config.model.name or DEFAULT_MODEL, config.model.base)
    require_method(config, start)
    warn_of_limits(config, start)
    check_lora_settings(config, start)

    if not is_resumed:
        config = inherit_prompt_format(config, start)
    config = decide_form(config, start, any(row.form.prefill for row in rows))
    if data is None:
        all_rows = chain(mix_in_replay(rows, config, hidden), validation_rows)
        data = identify_rows(dump_rows(row.convert(config.generation.project_form) for row in all_rows), run)
    rows = data.rows

    tokenizer = load_tokenizer(start.base_dir, config.model.trust_remote_code, config.model.template)
    longest_row = check_row_lengths(tokenizer, rows, config, start)
    first_prompt = render_first_question(tokenizer, rows, config)

    history = read_history(start, paths.resolve_output(config.output_dir) if is_resumed else None)
    if validation_rows and not is_resumed:
        split = draw_named_split(config, rows, len(validation_rows), history)
    elif history and not is_resumed:
        split = draw_row_split(config, rows, history)
    else:
        split = run.get("split") or draw_plain_split(config, rows)

    start = start.with_permanent_folders()
    imported_from = {} if stored_rows else sources
    prepared = PreparedSft(config, start, data, split, first_prompt, history, longest_row, fields, imported_from)
    if is_resumed:
        return prepared

    train_rows, _ = prepared.parts
    return replace(prepared, config=fit_step_size(config, len(train_rows)))


def fit_step_size(config: SftConfig, rows: int) -> SftConfig:
    """Shrink the optimizer steps of a small data set, so that there are enough. What the user has set stays."""
    set_keys = config.training.model_fields_set
    if not rows or "gradient_accumulation_steps" in set_keys:
        return config

    plan = replace(build_sft_update(config), min_steps=recipe.MIN_REFERENCE_STEPS, max_epochs=config.training.epochs)
    steps = plan_steps(rows, plan)
    batch_size = plan.batch_size if "batch_size" in set_keys else steps.batch_size
    if steps.notices:
        log.info("the rows are few, so an optimizer step has only %d of them", batch_size * steps.accumulation)
    return config.with_values(
        {"training.batch_size": batch_size, "training.gradient_accumulation_steps": steps.accumulation}
    )


def check_row_lengths(tokenizer: Any, rows: Sequence[SftRow], config: SftConfig, start: StartPoint) -> int:
    """Warn how many rows are too long, and return the tokens of the longest other one. Raises BadInput if all are."""
    limit = config.data.max_seq_length or read_context_length(start.base_dir)
    limit_name = "data.max_seq_length" if config.data.max_seq_length else "the model's context"
    lengths = measure_rows(tokenizer, rows, config.generation.system_prompt, limit)

    if lengths.too_long == len(rows):
        raise BadInput(
            f"none of {len(rows)} rows can be trained on: they are longer than {limit} tokens ({limit_name}); use "
            "shorter rows, or raise that limit"
        )
    if lengths.too_long:
        log.warning(
            "%s%d of %d rows are longer than %d tokens (%s) and are not trained on",
            "about " if lengths.is_estimate else "",
            lengths.too_long,
            len(rows),
            limit,
            limit_name,
        )
    return lengths.longest


def find_sft_start(name: str, base: str | None = None) -> StartPoint:
    """The model or adapter of this name, or a demo's base. Raises BadInput."""
    if not name.startswith(paths.BUILTIN_PREFIX):
        return resolve_start_point(find_model(name), other_base=base)
    language = next((language for prefix, language in DEMO_LANGUAGES.items() if name == f"{prefix}base"), None)
    if language is None:
        raise BadInput(
            f"model {name!r} is not built in; use {' or '.join(f'{prefix}base' for prefix in DEMO_LANGUAGES)}"
        )
    return ensure_practice(language).start


def render_first_question(tokenizer: Any, rows: Sequence[SftRow], config: SftConfig) -> RenderedPrompt | None:
    """Render one row of each kind of conversation, and return the first row's prompt.

    Raises BadInput if the chat template refuses a kind.
    """
    row_by_kind: dict[tuple[tuple[str, ...], bool], SftRow] = {}
    for row in rows:
        if row.prompt is not None:
            roles = tuple("call" if turn.calls else turn.role for turn in row.turns)
            has_reasoning = "</think>" in row.completion
            row_by_kind.setdefault((roles, has_reasoning), row)
    if not row_by_kind:
        return None

    warn_of_unused_variables(tokenizer, config.model.chat_template_kwargs)
    warn_of_unshown_schemas(tokenizer, (row.tool_use for row in rows))
    system_prompt = config.generation.system_prompt
    prompts = []
    for row in row_by_kind.values():
        tokens, _ = render_example(
            tokenizer, row.prompt or "", row.completion, system_prompt, row.before, row.form, row.tool_use, row.calls
        )
        prompts.append(tokens)

    first = prompts[0]
    return RenderedPrompt(str(tokenizer.decode(first, clean_up_tokenization_spaces=False)), len(first))
