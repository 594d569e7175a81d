"""Checks that prompts and answers fit into the model's context."""

from __future__ import annotations

import logging
from collections.abc import Sequence

from haloforge.config import RaftConfig
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.records import Form, Task
from haloforge.hardware.needs import PromptSizes
from haloforge.hardware.packages import RUN_PACKAGES, require_packages
from haloforge.jobs.preparation.prompt_language import RenderedPrompt
from haloforge.jobs.preparation.start import find_start
from haloforge.model.metadata import read_context_length
from haloforge.model.vision import ImageTokenCounter, count_max_images, require_vision_model

log = logging.getLogger("haloforge")

MIN_PROMPT_TOKENS = 256
"""The default length of answers must leave this much of the context for a prompt."""


def fit_answer_length(config: RaftConfig) -> RaftConfig:
    """Apply `fit_to_context` with the model that a run starts from."""
    if not config.start_point or not config.prompts or config.start_point.startswith(paths.BUILTIN_PREFIX):
        return config
    require_packages(*RUN_PACKAGES)
    return fit_to_context(config, find_start(config).base_dir)


def fit_to_context(config: RaftConfig, base_dir: str) -> RaftConfig:
    """If generation.max_new_tokens is unset and its default does not fit the context, set it to half the context."""
    context = config.generation.max_model_len or read_context_length(base_dir)
    is_set = "max_new_tokens" in config.generation.model_fields_set
    if is_set or not context or context >= config.generation.max_new_tokens + MIN_PROMPT_TOKENS:
        return config
    log.info("generation.max_new_tokens is %d, half of the model's context", context // 2)
    return config.with_values({"generation.max_new_tokens": max(1, context // 2)})


def check_lengths(
    config: RaftConfig, base_dir: str, tasks: Sequence[Task], forms: Sequence[Form | None] = ()
) -> RenderedPrompt:
    """Refuse prompts that leave no room for their answer in the context, of which one position is kept for scoring.

    Returns the first prompt as the model gets it, and the length of the longest.

    Args:
        forms: how each prompt is rendered, if not in the usual way.
    """
    from haloforge.model.rendering import (
        count_prompt_tokens,
        load_tokenizer,
        render_task,
        warn_of_unshown_schemas,
        warn_of_unused_variables,
    )

    generation = config.generation
    model_context = read_context_length(base_dir)
    limit = generation.max_model_len or model_context
    if model_context and limit and limit > model_context:
        raise BadInput(
            f"generation.max_model_len is {limit}, but {base_dir} has a context of {model_context} tokens: lower it"
        )

    has_images = bool(count_max_images(tasks))
    if has_images:
        require_vision_model(base_dir)
    tokenizer = load_tokenizer(base_dir, config.model.trust_remote_code, config.model.template)
    warn_of_unused_variables(tokenizer, config.model.chat_template_kwargs)
    warn_of_unshown_schemas(tokenizer, (task.tool_use for task in tasks))

    room = limit - 1 - generation.max_new_tokens if limit else None
    if room is not None and room < 1:
        raise BadInput(
            f"generation.max_new_tokens {generation.max_new_tokens} leaves no room for a prompt in a context of "
            f"{limit} tokens: lower it" + (" or raise generation.max_model_len" if limit != model_context else "")
        )

    forms = forms or [None] * len(tasks)
    lengths = count_prompt_tokens(tokenizer, [task.with_few_shot for task in tasks], generation.system_prompt, forms)
    if has_images:
        images = ImageTokenCounter(base_dir, config.model.max_pixels, config.model.trust_remote_code)
        lengths = [n + images.count_extra_tokens(task.images) for task, n in zip(tasks, lengths, strict=True)]

    if room is not None:
        too_long = [(task.id, length) for task, length in zip(tasks, lengths, strict=True) if length > room]
        if too_long:
            listed = ", ".join(f"{id_} ({length} tokens)" for id_, length in too_long[:3])
            more = ", …" if len(too_long) > 3 else ""
            raise BadInput(
                f"{len(too_long)} of {len(tasks)} prompts are longer than the {room} tokens left for them "
                f"(context {limit}, generation.max_new_tokens {generation.max_new_tokens}): {listed}{more}; "
                "shorten or remove them, lower generation.max_new_tokens or raise generation.max_model_len"
            )

    ids = render_task(tokenizer, tasks[0], generation.system_prompt, forms[0])
    example = tokenizer.decode(ids, clean_up_tokenization_spaces=False)
    sizes = PromptSizes(len(lengths), sum(lengths) // len(lengths), has_images)
    return RenderedPrompt(str(example), lengths[0], max(lengths), sizes)
