"""An assistant may change only the settings that are listed."""

from __future__ import annotations

import json

import pytest

from haloforge import config as schema
from haloforge.assistant.allowed_settings import ALLOWED_VALUES, FREE_KEYS, INPUT_KEYS, is_allowed
from haloforge.assistant.driver import start_run
from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput

ONLY_FOR_USERS = {
    "allow_weak",
    "cluster.address",
    "episodes.allowed_tools",
    "episodes.environment",
    "episodes.tools",
    "evaluation.docs",
    "hardware.env",
    "languages",
    "model.trust_remote_code",
    "verifier.args",
    "verifier.mounts",
    "verifier.python",
    "verifier.stages",
}


def test_each_setting_is_either_allowed_or_known_to_be_refused():
    """A new setting belongs in haloforge/assistant/allowed_settings.py, or above."""
    settings = schema.flatten(RaftConfig().model_dump()).keys()
    assert settings - {*FREE_KEYS, *INPUT_KEYS, *ALLOWED_VALUES} <= ONLY_FOR_USERS
    assert not any(is_allowed(key, True) for key in ONLY_FOR_USERS)
    assert settings >= FREE_KEYS


def test_an_unlisted_setting_is_refused_and_a_key_inside_a_listed_one_is_not():
    assert not is_allowed("verifier.added_later", True)
    assert is_allowed("model.chat_template_kwargs.enable_thinking", False)


@pytest.mark.parametrize(
    ("settings", "key"),
    [
        ({"languages": {"my": {"file": "main.my", "run": "sh {file}"}}}, "languages"),
        ({"languages.my.file": "main.my", "languages.my.run": "sh {file}"}, "languages"),
        ({"verifier": {"args": {"languages": {"my": {}}}}}, "verifier.args"),
        ({"hardware.attn_implementation": "owner/kernel"}, "model.attn_implementation"),
    ],
)
def test_a_setting_is_refused_in_any_form_typed_or_in_a_file(tmp_path, home, monkeypatch, settings, key):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "run.yaml").write_text(json.dumps(settings))
    for config, typed in (("run.yaml", {}), ("", settings), ("demo.yaml", settings)):
        with pytest.raises(BadInput, match=f"this value of {key} may reach beyond the sandbox"):
            start_run("runs/new", config, typed, dry_run=True, allow_weak=False)
