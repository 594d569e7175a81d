"""A reward is known by its content."""

import sys

import pytest

from haloforge.judge.verifiers.reward_digest import digest_reward

FILES = {
    "own/graded.py": "import json\nimport near_rules\n\ndef reward(completions):\n    import far_rules\n",
    "own/near_rules.py": "LIMIT = 3\n",
    "own/unrelated.py": "",
    "library/far_rules/__init__.py": "from . import units\n",
    "library/far_rules/units.py": "import farther_rules\n",
    "library/farther_rules.py": "",
}


@pytest.fixture
def folder(tmp_path, monkeypatch):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.syspath_prepend(tmp_path / "library")
    yield tmp_path
    for module in ("graded", "near_rules"):
        sys.modules.pop(module, None)


@pytest.mark.parametrize("edited", FILES)
@pytest.mark.parametrize("is_stage", [False, True])
def test_an_edit_counts_in_the_rewards_file_and_in_what_it_imports(folder, edited, is_stage):
    name = f"{folder}/own/graded.py:reward"
    verifier = ("chain", {"stages": [{"type": "gcc"}, {"class": name}]}) if is_stage else (name, {})
    before = digest_reward(*verifier)
    (folder / edited).write_text(FILES[edited] + "LIMIT = 4\n")
    assert (digest_reward(*verifier) == before) == (edited == "own/unrelated.py")


def test_built_in_verifiers_have_no_digest():
    assert digest_reward("chain", {"stages": [{"type": "gcc"}]}) is None
