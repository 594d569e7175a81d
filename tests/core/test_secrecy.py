"""What counts as a secret, and what does not. All keys here are made up."""

from __future__ import annotations

import html
import json
import stat
from urllib.parse import quote, quote_plus

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.sealing import seal_secrets, unseal_secrets
from haloforge.core.secrecy import hide_secrets


@pytest.mark.parametrize(
    "text",
    [
        *("hf_madeup123", "sk-ant-madeup-0000", "ghp_madeupmadeup", "AKIAMADEUP0000000000", "$2b$12$madeup"),
        *("eyJmadeupmadeup.madeup.madeup", "-----BEGIN RSA PRIVATE KEY-----\nmadeup\n-----END RSA PRIVATE KEY-----"),
        *("Authorization: Bearer madeup", "Authorization: Basic madeupmadeup0==", "Uid=sa;Pwd=madeup;"),
        *("postgres://ada:made/up@madeup@host/db", "/here/postgres:/ada:madeup@host", "https://madeup@host"),
        *("/v1?code=madeup", "/v1?a=1&key=madeup", "/v1?access_token=madeup", "--set=hardware.env.HF_TOKEN=madeup"),
        *('{"apiKey": "madeup"}', "client_secret = 'madeup'", "  HF_TOKEN: madeup12: ["),
        *("check --api-key madeup12", "Authorization: Token madeup12", "pbkdf2_sha256$9$madeup", "$6$madeup$a"),
    ],
)
def test_a_secret_in_a_text_is_hidden(text):
    assert "madeup" not in hide_secrets(f"it said {text} and ended").lower()


@pytest.mark.parametrize(
    "text",
    [
        *("hf_hub_download", "pip install hf_transfer", "sk-learn-tools", "--set generation.max_new_tokens=32"),
        *("def log_in(user, password=None):", "sorted(rows, key=len)", "token = tokens[0]", '{"key": "name"}'),
        *("correct the key: export HALOFORGE_API_KEY", "hardware.env.HF_TOKEN: Input should be a valid string"),
        *("http://127.0.0.1:8265/v1", "Qwen2VLForConditionalGeneration", "Basic arithmetic", "0123456789abcdef" * 4),
        *("--password needs a value", "awk '{print $5$6}'"),
    ],
)
def test_ordinary_messages_and_programs_stay(text):
    assert hide_secrets(text) == text


def test_a_known_secret_is_found_however_it_is_escaped():
    key = 'madeup/a+b "é"&=='
    for spelled in (key, quote(key, ""), quote(quote(key, ""), ""), quote_plus(key).lower(), html.escape(key)):
        assert hide_secrets(f"<{spelled}>", known=[key]) == "<[hidden]>"
    assert hide_secrets(json.dumps(key).replace("/", "\\/"), known=[key]) == '"[hidden]"'
    assert hide_secrets("an example", known=["x", ""]) == "an example"


def test_the_environments_secrets_are_hidden_in_texts_but_decide_nothing_about_settings(monkeypatch, tmp_path):
    monkeypatch.setenv("SOME_SERVICE_KEY", "madeupword")
    monkeypatch.setenv("OLDPWD", str(tmp_path))
    assert hide_secrets(f"madeupword in {tmp_path}") == f"[hidden] in {tmp_path}"
    assert hide_secrets({"prompts": "madeupword"}, "") == {"prompts": "madeupword"}


def test_settings_are_judged_by_name_and_by_form():
    secret = {"apiKey": "madeup", "headers": {"Authorization": "madeupword"}, "password": 1234, "a": "00ff" * 8}
    plain = {"max_tokens": 64, "host": "build-1", "TOKENIZERS_PARALLELISM": "false", "sort_key": "name"}
    hidden = {"apiKey": "[hidden]", "headers": {"Authorization": "[hidden]"}, "password": "[hidden]", "a": "[hidden]"}
    assert hide_secrets(secret | plain, "verifier.args") == hidden | plain
    assert hide_secrets({"prompts_digest": "00ff" * 16}, "") == {"prompts_digest": "00ff" * 16}


@pytest.mark.parametrize(
    "column", ["Kennwort", "contraseña", "user_senha", "密码", "totp_seed", "security_answer", "cardNumber"]
)
def test_a_column_of_credentials_is_known_by_other_names(column):
    assert hide_secrets(["madeup"], column) == ["[hidden]"]


def test_a_seal_tells_secrets_apart_and_opens_only_where_they_were_kept(home):
    settings = {"hardware": {"env": {"HF_TOKEN": "madeup-1", "A": "b"}}}
    sealed = seal_secrets(settings)
    assert "madeup" not in str(sealed)
    assert seal_secrets(sealed) == sealed != seal_secrets({"hardware": {"env": {"HF_TOKEN": "madeup-2", "A": "b"}}})
    with pytest.raises(BadInput, match=r"hardware\.env\.HF_TOKEN is a secret.*set it again"):
        unseal_secrets(sealed)
    assert unseal_secrets(seal_secrets(settings, keep=True)) == settings
    assert stat.S_IMODE((home / "secrets").stat().st_mode) == 0o700
