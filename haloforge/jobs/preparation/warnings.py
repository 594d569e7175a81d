"""Warnings about a run that can start, but may not do what its user expects."""

from __future__ import annotations

import logging
from collections.abc import Iterator

from haloforge.config import RaftConfig
from haloforge.config.idle import ON_POLICY_KEYS, Rule, list_training_rules, warn_of_idle_settings
from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.records import Task
from haloforge.demo.folder import DemoStart
from haloforge.evaluation.verifier_settings import build_verifier_arguments
from haloforge.jobs.preparation.prepared_run import PreparedRun
from haloforge.jobs.preparation.prompt_language import describe_unnamed_functions
from haloforge.judge.api.answers import languages_of
from haloforge.judge.api.tasks import get_kind
from haloforge.judge.api.verifiers import ProgramVerifier, is_custom, kind_of, list_parameters
from haloforge.run.objectives import find_objective
from haloforge.run.reports.advice import FEW_HELD_OUT, FEW_VALIDATION, explain_few_held_out, explain_few_validation

log = logging.getLogger("haloforge")


def warn_of_unused_settings(config: RaftConfig, prepared: PreparedRun) -> None:
    """Log a warning for each setting that was changed but has no effect in this run."""
    raft = config.raft
    evaluation = config.evaluation
    tasks = prepared.every_task
    has_named_tests = prepared.test_sets and not prepared.split["test"]
    has_advantages = find_objective(raft).has_advantages
    is_below_pass = raft.reward_threshold is not None and raft.reward_threshold < 1
    is_built_in = not is_custom(config.verifier.type)
    is_scored = any(get_kind(task).is_scored for task in tasks)
    keeps_only_passes = is_built_in and not raft.partial_credit and any(task.has_checks for task in tasks)

    # Each rule is (whether it applies, the keys that then have no effect, the end of the warning).
    rules: tuple[Rule, ...] = (
        *list_training_rules(config),
        *_list_verifier_rules(config),
        (
            is_below_pass and keeps_only_passes,
            "raft.reward_threshold",
            "on prompts with tests: only samples that pass every test are trained on; set raft.partial_credit: true "
            "to train on partly right ones too",
        ),
        (raft.prompts_per_update == "all", ON_POLICY_KEYS, "where a cycle is one update"),
        (
            not (prepared.references or raft.refines or has_advantages),
            "training.refining_rate",
            "without references or advantages (raft.objective), unless raft.refine acts on adaptive on-policy updates",
        ),
        (
            has_advantages and config.training.refining_rate and not prepared.references,
            "training.learning_rate",
            f"beside training.refining_rate with objective {raft.objective}",
        ),
        (raft.selection == "global", "raft.max_kept_per_prompt", "with raft.selection: global"),
        (has_advantages, "raft.keep_top_percent raft.max_kept_per_prompt", f"with objective {raft.objective}"),
        (not has_advantages, "raft.clip_low raft.clip_high raft.clip_cap", f"with objective {raft.objective}"),
        (is_scored, "raft.partial_credit", "with a reward function"),
        (is_scored and has_advantages, "raft.reward_threshold", "on the advantages of a reward function"),
        (not config.episodes.has_tools, "episodes", "without --tools or --environment"),
        (config.generation.temperature_start, "generation.temperature", "beside temperature_start and temperature_end"),
        (has_named_tests, "evaluation.holdout", "beside evaluation.prompts"),
        (prepared.split["validation_set"], "evaluation.validation_share", "beside a named validation set"),
        (not prepared.validation, "early_stopping", "without validation tasks"),
        (evaluation.samples == 0, "evaluation.base_temperatures", "with evaluation.samples: 0"),
        (not prepared.held_out, "evaluation.base_temperatures", "without held-out prompts"),
        (not prepared.held_out and evaluation.every != 1, "evaluation.every", "without held-out prompts"),
        (not any(task.images for task in tasks), "model.max_pixels", "on prompts without images"),
        (not any(task.few_shot for task in tasks), "generation.few_shot_cycles", "without a few-shot context"),
        (
            not any(task.reference for task in tasks),
            "raft.prefill_from_reference limits.reference_multiple limits.reference_floor_s",
            "on prompts without a reference",
        ),
        (
            all(task.has_checks for task in tasks),
            "verifier.run_after_compile verifier.warnings",
            "on prompts with tests",
        ),
    )
    if prepared.set_keys:  # a resumed run has values that its user never set
        set_names = {name for key in prepared.set_keys for name in (key, key.partition(".")[0])}
        rules = tuple((applies, " ".join(set_names.intersection(keys.split())), why) for applies, keys, why in rules)
    warn_of_idle_settings(config, *rules)


def _list_verifier_rules(config: RaftConfig) -> Iterator[Rule]:
    block = config.verifier
    yield block.trust != "split", "verifier.drop_untrusted", "without verifier.trust: split"
    parameters = list_parameters(kind_of(block.type))
    for name in build_verifier_arguments(config):
        keys = f"{name} limits.{name} verifier.{name}"
        yield name in block.args, keys, f"beside verifier.args.{name}"
        yield (
            name not in parameters and block.type != "chain",
            keys,
            f"with verifier {block.type}, which does not take it",
        )


def check_prospects(config: RaftConfig, prepared: PreparedRun) -> None:
    """Warn of a run that cannot show a gain, or cannot train on some tasks. Raises BadInput if it can train on none."""
    untrainable = [id_ for id_, task in prepared.tasks.items() if _is_only_parsed(config, task)]
    if untrainable:
        problem = (
            f"{len(untrainable)} of {len(prepared.tasks)} tasks, such as {quote_text(untrainable[0])}, can never be "
            "trained on: they have no tests, and in their language an answer without tests is only parsed. Give them "
            "`tests` (docs/reference/tasks.md)"
        )
        if len(untrainable) == len(prepared.tasks):
            raise BadInput(problem)
        log.warning("%s", problem)

    if build_verifier_arguments(config)["check_only"]:
        log.warning("with verifier.check_only no sample is trained on, so this run cannot change the model")

    if len(prepared.validation) < FEW_VALIDATION:
        log.warning("%s", explain_few_validation(len(prepared.validation)))

    # A user who names only a validation set and holds nothing out tests the model elsewhere, as `improve` does.
    tests_elsewhere = prepared.split["validation_set"] and config.evaluation.holdout == 0
    test_tasks = sum(map(len, prepared.test_sets.values()))
    if test_tasks < FEW_HELD_OUT and not tests_elsewhere:
        has_file = bool(prepared.test_sets) and not prepared.split["test"]
        log.warning("%s", explain_few_held_out(test_tasks, len(prepared.every_task), has_file))


def _is_only_parsed(config: RaftConfig, task: Task) -> bool:
    verifier = kind_of(config.verifier.type)
    arguments = build_verifier_arguments(config)
    if task.has_checks or arguments.get("test_cases") or is_custom(config.verifier.type):
        return False
    if not issubclass(verifier, ProgramVerifier):
        return config.verifier.type == "powershell"
    parse_only_languages = {
        name for name, row in verifier.rows.items() if row.only_parsed and not arguments["run_after_compile"]
    }
    # PowerShell has no entry in `rows`, because it is never built
    return {*languages_of([task])} <= {*parse_only_languages, "powershell"}


def warn_of_missing_hints(config: RaftConfig, prepared: PreparedRun) -> None:
    """Warn if the prompts leave out something that the model must know. The demo's base was trained to know it."""
    warning = describe_unnamed_functions(prepared.every_task, config.generation.system_prompt)
    if warning and not isinstance(prepared.start, DemoStart):
        log.warning("%s", warning)
