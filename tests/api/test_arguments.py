"""Tasks, verifiers and configs as Python objects become the settings and files that a command would get."""

from __future__ import annotations

import json
import subprocess
import sys
import threading
from functools import partial
from pathlib import Path

import pytest

import haloforge
from haloforge import BadInput, api
from haloforge.config import RaftConfig
from haloforge.core.records import Answer, Task
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.judge.verifiers import GCCVerifier, Verifier, VerifyResult, get_verifier, verdict

ROWS = [
    {"id": "a", "prompt": "Print 1.", "language": "c", "tests": [{"input": "", "output": "1"}]},
    {"id": "b", "prompt": "Print 2.", "language": "c", "tests": [{"input": "", "output": "2"}], "wanted": 2},
]


@pytest.fixture
def sent(tmp_path, monkeypatch):
    """Calls a function of the API, and returns the config that its job would get."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(api, "call_in_child", lambda job, resolved, *_, **__: resolved.config)
    return lambda *arguments, **named: haloforge.train_raft(*arguments, **named)


def judge(config, text, task):
    return verdict(get_verifier(config.verifier.type, **config.verifier.args), Answer(text, task))


@pytest.mark.parametrize("form", ["path", "list", "generator", "Dataset", "DataFrame"])
def test_tasks_are_the_same_in_every_form(sent, form):
    file = Path("tasks.jsonl")
    file.write_text("".join(json.dumps(row) + "\n" for row in ROWS))
    tasks = {"path": file, "list": ROWS, "generator": iter(ROWS)}.get(form)
    if tasks is None:
        tasks = pytest.importorskip("datasets").Dataset.from_list(ROWS[::-1]).sort("id")
        tasks = tasks.to_pandas() if form == "DataFrame" else tasks
    assert read_prompts(sent(tasks=tasks).prompts) == read_prompts(file)


def test_images_are_found_from_the_working_directory_and_in_a_dataset(sent):
    from datasets import Dataset
    from PIL import Image

    Image.new("RGB", (8, 8), "red").save("red.png")
    row = {"prompt": "Which colour?", "answer": "red"}
    for tasks in ([row | {"image": "red.png"}], Dataset.from_list([row | {"image": Image.new("RGB", (8, 8), "red")}])):
        (task,) = read_prompts(sent(tasks=tasks, output_dir="deep/run").prompts)
        assert Image.open(task.images[0].path).getpixel((0, 0)) == (255, 0, 0)


def test_keywords_override_a_config_in_each_of_its_forms(sent):
    Path("run.yaml").write_text("model: base\nraft: {num_cycles: 7, samples_per_prompt: 3}\n")
    keys = {"model": "base", "raft": {"num_cycles": 7, "samples_per_prompt": 3}}
    for config in ("run.yaml", Path("run.yaml"), keys, RaftConfig.model_validate(keys)):
        found = sent(config, raft={"num_cycles": 2}, output_dir=Path("out"), **{"training.learning_rate": 1e-4})
        assert (found.model.name, found.raft.num_cycles, found.raft.samples_per_prompt) == ("base", 2, 3)
        assert (found.output_dir, found.training.learning_rate) == ("out", 1e-4)


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("function", "status", "reward"),
    [
        (lambda completion: completion == "2", "passed", 1.0),
        (lambda completion, task: int(completion) == task.metadata["wanted"] + 1, "tests_failed", 0.0),
        (partial(lambda share, completion: share, 0.5), "tests_failed", 0.5),
        (lambda completion: VerifyResult(True, 0.9), "passed", 0.9),
        (lambda completion: None, "unknown", None),
        (lambda completion: "yes", "infra_error", None),
        (lambda completion: 1 / 0, "infra_error", None),
    ],
)
def test_a_function_is_a_verifier(sent, tmp_path, function, status, reward):
    result = judge(sent(verifier=function), "2", Task("b", "Print 2.", metadata={"wanted": 2}))
    assert (result.status, result.reward, result.trust) == (status, reward, "custom")


def test_a_list_of_reward_functions_is_their_sum_and_gets_the_rows_as_they_stand(sent):
    def has_no_hint(solution_str, extra_info):
        return extra_info["hint"] is None

    rows = [{"prompt": "Print 1.", "extra_info": {"hint": None}}]
    config = sent(tasks=rows, verifier=[has_no_hint, (lambda completions: [-4], 0.5)])
    (task,) = read_prompts(config.prompts, keep_unread="all")
    assert judge(config, "1", task).reward == -1


def test_a_name_a_class_and_an_instance_are_verifiers(sent):
    class Short(Verifier):
        def __init__(self, most=3):
            super().__init__()
            self.most = most

        def verify(self, code):
            return VerifyResult(len(code) <= self.most, 1.0)

    assert sent(verifier="gcc").verifier.type == sent(verifier=GCCVerifier).verifier.type == "gcc"
    assert sent(verifier=GCCVerifier(max_workers=2)).verifier.args == {"max_workers": 2}
    assert [judge(sent(verifier=one), "four", Task("a", "")).success for one in (Short, Short(4))] == [False, True]


def run_cell(cell, file="cell"):
    """Return the `check` that a notebook's cell defines."""
    variables = {"__name__": "__main__"}
    exec(compile(cell, file, "exec"), variables)
    return variables["check"]


def test_a_changed_function_is_another_verifier_and_the_same_one_in_another_cell_is_not(sent):
    def name(cell, file="cell"):
        return sent(verifier=run_cell(cell, file)).verifier.type

    cell = "MOST = 3\ndef size(text): return len(text)\ncheck = lambda text: any(size(one) < MOST for one in [text])"
    assert name(cell) == name(f"\n\n{cell}", "another cell")
    changed = [cell, cell.replace("3", "4"), cell.replace("<", ">"), cell.replace("len(text)", "len(text) + 1")]
    assert len(set(map(name, changed))) == 4


@pytest.mark.few(2)
@pytest.mark.parametrize(
    "cell",
    [
        "def check(text, *, most=3): return len(text) < most",
        "import pathlib\nFILE = pathlib.Path('3.txt')\ndef check(text): return text == FILE.read_text()",
        "import numpy\nRIGHT = numpy.array([3])\ndef check(text): return int(text) in RIGHT",
        "import torch\nRIGHT = torch.tensor([3])\ndef check(text): return int(text) in RIGHT",
        "import pandas\nRIGHT = pandas.DataFrame({'a': ['3']})\ndef check(text): return text in RIGHT.a.values",
    ],
    ids=["keyword", "path", "array", "tensor", "table"],
)
def test_other_data_makes_another_verifier_and_the_same_data_does_not(sent, cell):
    checks = [run_cell(one) for one in (cell, cell, cell.replace("3", "4"))]
    first, same, changed = (sent(verifier=check).verifier.type for check in checks)
    assert first == same != changed


@pytest.mark.parametrize(
    "cell",
    [
        "grading_api = Client()\ndef ask(text): return grading_api\ndef check(completions): return ask(completions)",
        "class Judge:\n def __call__(self, completions): pass\ncheck = Judge()\ncheck.grading_api = Client()",
        "def make(grading_api): return lambda completions: grading_api\ncheck = [(make(Client()), 2)]",
    ],
    ids=["global", "attribute", "closure"],
)
def test_a_client_that_cannot_be_sent_is_named(sent, cell):
    with pytest.raises(BadInput, match="its variable `grading_api` cannot be pickled"):
        sent(verifier=run_cell(f"from queue import Queue as Client\n{cell}"))


def test_a_function_takes_along_what_it_imports_from_beside_its_script(tmp_path):
    (tmp_path / "rules.py").write_text("def is_even(n):\n    return n % 2 == 0\n")
    (tmp_path / "script.py").write_text(
        "from rules import is_even\nfrom haloforge.judge.verifiers.pickled import format_verifier_module\n"
        "print(format_verifier_module(lambda completion: is_even(int(completion))))\n"
    )
    (tmp_path / "elsewhere").mkdir()
    made = subprocess.run([sys.executable, "script.py"], cwd=tmp_path, capture_output=True, check=True)
    (tmp_path / "elsewhere/even.py").write_bytes(made.stdout)
    verifier = get_verifier(f"{tmp_path}/elsewhere/even.py:Verifier")
    assert [verifier.verify(text).success for text in ("4", "5")] == [True, False]


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        ({"rafts": {"num_cycles": 1}}, "Python arguments: unknown key 'rafts'; did you mean 'raft'"),
        ({"tasks": []}, "empty"),
        ({"tasks": {"train": ROWS}}, "a list of rows, or one split"),
        ({"tasks": [ROWS[0], 7]}, "task 2 is a int"),
        ({"tasks": [{"prompt": "x", "check": print}]}, "task 1 cannot be stored as JSON"),
        ({"verifier": 7}, "must be a subclass of Verifier, or a function"),
        ({"verifier": lambda: True}, r"a function of .* \(completion\)"),
        ({"verifier": partial(lambda lock, completion: True, threading.Lock())}, "cannot be sent"),
        ({"verifier": partial(lambda table, completion: True, bytes(5 << 20))}, "more than 4 MiB"),
        ({"hours": -1}, "^`hours` is -1"),
        ({"config": 7}, "expected the path of a YAML file"),
    ],
)
def test_bad_arguments_are_named_before_anything_starts(sent, arguments, told):
    with pytest.raises(BadInput, match=told) as refused:
        sent(**arguments)
    assert len(str(refused.value)) < 500


def test_halo_forges_trainers_pass_their_configs_on(tmp_path, monkeypatch):
    from halo_forge.rlvr import RAFTTrainer as FromPackage
    from halo_forge.rlvr.raft_trainer import RAFTConfig, RAFTTrainer
    from halo_forge.sft.trainer import SFTConfig, SFTTrainer

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(
        api, "call_in_child", lambda _, given, *__, **___: api.Result(Path("m"), given.config, tmp_path)
    )
    raft = RAFTTrainer(GCCVerifier(max_workers=8), RAFTConfig(learning_rate=1e-5), sft_checkpoint="start")
    assert (raft.run(["Print 1."], num_cycles=5), FromPackage) == ("m", RAFTTrainer)
    config = raft.statistics
    assert (config.start_point, config.raft.num_cycles, config.training.learning_rate) == ("start", 5, 1e-5)
    assert (config.verifier.type, read_prompts(config.prompts)[0].text) == ("gcc", "Print 1.")

    Path("sft.yaml").write_text("model: {name: base}\nseed: 4\ntraining: {num_train_epochs: 9}\n")
    sft = SFTTrainer(SFTConfig.from_yaml("sft.yaml"))
    sft.config.load_in_4bit = True
    assert (sft.train("rows.jsonl"), sft.config.num_epochs) == ("m", 9)
    config = sft.statistics
    assert (config.model.name, config.seed, config.training.epochs, config.method) == ("base", 4, 9, "qlora")
    assert config.data.train_file == "rows.jsonl"
