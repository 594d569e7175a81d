"""The prompt format that a model was trained in: its chat template, the template's variables and its system prompt.

Training writes the format into the model's folder. Any later use of the model, such as another training, a benchmark or
an export, copies the format into its settings with `inherit_prompt_format`, and from then on reads only the settings.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Collection
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from haloforge import migrations
from haloforge.config import RaftConfig, SftConfig
from haloforge.core.errors import BadInput
from haloforge.core.escapes import format_json
from haloforge.core.files import write_text
from haloforge.core.sealing import seal_secrets, unseal_secrets
from haloforge.core.texts import read_text
from haloforge.model.checkpoint import StartPoint
from haloforge.model.metadata import MODEL_RECORD_FILE, read_json_object, read_model_record
from haloforge.model.project_form import RECORD_FILE as FORM_FILE
from haloforge.model.project_form import record_form

log = logging.getLogger("haloforge")

TEMPLATE_FILE = "chat_template.jinja"
_TRAINED_MODEL = re.compile(r"final_model|checkpoint-\d+|cycle_\d+_\w+")
"""Matches the names of the model folders inside the output folder of a run or an SFT."""


@dataclass(frozen=True)
class PromptFormat:
    system_prompt: str | None = None
    chat_template_kwargs: dict[str, Any] = field(default_factory=dict)
    chat_template: str | None = None
    """An adapter's template, if it differs from its base's."""
    texts_only: bool = False
    """Whether the model has learnt to continue texts, and no conversations."""
    hidden: tuple[str, ...] = ()
    """("language",) for a model that was trained without being told the language of its answers."""


def inherit_prompt_format[ConfigT: (RaftConfig, SftConfig)](config: ConfigT, start: StartPoint) -> ConfigT:
    """Return the config with the format that the model was trained in, except for the parts that the user has set.

    Raises:
        BadInput: the model's record cannot be read, or has a secret that was not kept on this machine.
    """
    trained = read_prompt_format(start)
    inherited: dict[str, Any] = {}
    if trained.chat_template and "chat_template" not in config.model.model_fields_set:
        inherited["model.chat_template"] = trained.chat_template
    if trained.system_prompt and "system_prompt" not in config.generation.model_fields_set:
        inherited["generation.system_prompt"] = trained.system_prompt

    user_variables = config.model.chat_template_kwargs
    wants_no_variables = not user_variables and "chat_template_kwargs" in config.model.model_fields_set
    if trained.chat_template_kwargs.keys() - user_variables.keys() and not wants_no_variables:
        inherited["model.chat_template_kwargs"] = trained.chat_template_kwargs | user_variables

    if inherited:
        log.info("asking %s as it was trained, with its own %s", start.folders[-1], ", ".join(inherited))
    return config.with_values(unseal_secrets(inherited))


def read_prompt_format(start: StartPoint) -> PromptFormat:
    """Read what the model's folder says about its format. Secrets in it are sealed."""
    model = start.folders[-1].resolve()
    recorded = _read_record(model)
    if not start.adapter_dir:
        return recorded

    base = Path(start.base_dir)
    base_template = read_chat_template(base)
    template = read_chat_template(model) or base_template or ""
    variables = _find_changed_tokens(model, base, template) | recorded.chat_template_kwargs
    has_own_template = template and template != base_template
    return replace(recorded, chat_template=template if has_own_template else None, chat_template_kwargs=variables)


def was_trained(start: StartPoint) -> bool:
    """Whether this is the result of a training, as opposed to a published model."""
    model = start.folders[-1].resolve()
    return bool(start.adapter_dir or (model / FORM_FILE).exists() or _TRAINED_MODEL.fullmatch(model.name))


def record_prompt_format(
    model: Path, config: RaftConfig | SftConfig, texts_only: bool = False, hidden: Collection[str] = ()
) -> None:
    """Write the format into the folder of a model just trained with these settings and this form of prompts."""
    record_form(model, config.generation.project_form)
    if config.model.chat_template:
        write_text(model / TEMPLATE_FILE, config.model.chat_template)

    record = {
        "system_prompt": config.generation.system_prompt,
        "chat_template_kwargs": config.model.model_dump(mode="json")["chat_template_kwargs"],
        "texts_only": texts_only,
        "tells_language": "language" not in hidden,
    }
    write_text(model / MODEL_RECORD_FILE, format_json(migrations.MODEL.stamp(seal_secrets(record, keep=True))) + "\n")


def read_chat_template(folder: Path) -> str | None:
    """Read a folder's chat template from the places where transformers looks, without loading the tokenizer."""
    if (folder / TEMPLATE_FILE).is_file():
        return read_text(folder / TEMPLATE_FILE, "chat template").replace("\r\n", "\n")
    for name in ("tokenizer_config.json", "chat_template.json"):
        template = read_json_object(folder / name).get("chat_template")
        if isinstance(template, list):  # some models have a second one, for tools
            template = next((named["template"] for named in template if named["name"] == "default"), None)
        if isinstance(template, str):
            return template
    return None


def _read_record(model: Path) -> PromptFormat:
    record, _ = read_model_record(model)
    system_prompt = record.get("system_prompt")
    variables = record.get("chat_template_kwargs")
    if not isinstance(system_prompt, str | None) or not isinstance(variables, dict):
        raise BadInput(
            f"{model / MODEL_RECORD_FILE} is damaged; expected system_prompt and chat_template_kwargs. Copy it "
            "again, or delete it and give these settings yourself"
        )
    hidden = () if record.get("tells_language", True) else ("language",)
    return PromptFormat(system_prompt, variables, texts_only=bool(record.get("texts_only")), hidden=hidden)


def _find_changed_tokens(adapter: Path, base: Path, template: str) -> dict[str, str]:
    """Return the adapter's BOS and EOS tokens, if the template uses them and they differ from the base's."""
    changed = {}
    for name in ("bos_token", "eos_token"):
        token = _read_special_token(adapter, name)
        if token and name in template and token != _read_special_token(base, name):
            changed[name] = token
    return changed


def _read_special_token(folder: Path, name: str) -> str | None:
    token = read_json_object(folder / "tokenizer_config.json").get(name)
    return token.get("content") if isinstance(token, dict) else token
