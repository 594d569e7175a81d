"""`data validate` on rows that carry their project, as earlier releases mined them."""

from __future__ import annotations

from dataclasses import replace

from typer.testing import CliRunner

from haloforge.judge.importers.foreign_rows import write_prompts
from haloforge.judge.importers.task_files import parse_prompt
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.judge.verifiers import get_verifier
from tests.support.cli import app

HEAD = 'def gross(net):\n    """The price with taxes."""\n'
TASK = parse_prompt(
    {
        "id": "held",
        "prompt": "Write gross.",
        "language": "python",
        "entry_point": "gross",
        "code_path": "shop/__init__.py",
        "cmd": "python -m pytest tests/test_prices.py",
        "reference": HEAD + "    tax = net * RATE\n    total = net + tax\n    return round(total, 2)\n",
        "files": {
            "shop/__init__.py": f"from .taxes import RATE\n\n{HEAD}    raise NotImplementedError\n",
            "shop/taxes.py": "RATE = 0.2\n",
            "tests/test_prices.py": "from shop import gross\n"
            "def test_it():\n    assert (gross(10), gross(0.5)) == (12, 0.6)\n",
        },
    }
)


def test_a_function_is_put_into_its_file_and_may_import_its_neighbours():
    verifier = get_verifier("auto", max_workers=1)
    for body, status in (("round(net * (1 + RATE), 2)", "passed"), ("net", "tests_failed")):
        assert verifier.verify(f"```python\ndef gross(net):\n    return {body}\n```", TASK).status == status


def test_validate_leaves_out_what_the_tests_do_not_hold(tmp_path):
    test = "from shop import gross\ndef test_it():\n    assert isinstance(gross(1), float)\n"
    loose = replace(TASK, id="loose", files={**TASK.files, "tests/test_prices.py": test})
    write_prompts(tmp_path / "tasks.jsonl", [loose, TASK])
    result = CliRunner().invoke(app, ["data", "validate", str(tmp_path / "tasks.jsonl"), "--changes=3"])
    assert "left out: 1 × its tests notice no change of it" in result.output
    assert read_prompts(tmp_path / "tasks.held.jsonl") == [TASK]
