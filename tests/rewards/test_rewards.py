"""haloforge.rewards: what TRL, verl and prime-rl's verifiers get from the judge, and what their processes notice."""

from __future__ import annotations

import asyncio
import json
import multiprocessing
import os
import pickle
import re
import subprocess
import sys
import types
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.records import INFRA_ERROR, VerifyResult
from haloforge.judge.judge import close_judges
from haloforge.judge.verifiers import Verifier
from haloforge.rewards import (
    code_reward,
    compute_score,
    compute_score_batched,
    load_environment,
    load_rows,
    load_verl_rows,
    make_code_reward,
)
from tests.support.paths import ROOT

DOUBLE = '#include <stdio.h>\nint main(void) {{ int n; scanf("%d", &n); printf("%d\\n", {} * n); }}\n'
RIGHT, WRONG = (f"Here it is:\n```c\n{DOUBLE.format(factor)}```" for factor in (2, 3))
SQUARE = "```python\ndef square(n):\n    return n * n\n```"
TASKS = [
    {
        "prompt": "Write a C program that reads a whole number n and prints only 2 * n.",
        "language": "c",
        "tests": [{"input": "4\n", "output": "8\n"}, {"input": "0\n", "output": "0\n"}],
    },
    {
        "prompt": "Write a Python function square(n).",
        "tests": "assert square(3) == 9",
        "language": "python",
        "entry_point": "square",
        "time_limit_s": 1.5,
    },
    {"prompt": "Write any C program.", "language": "c", "tests_kind": "compile_only"},
]
ANSWERS = [RIGHT, SQUARE, RIGHT]


@pytest.fixture
def prompts(tmp_path):
    file = tmp_path / "prompts.jsonl"
    file.write_text("".join(json.dumps(row) + "\n" for row in TASKS))
    return file


class Moody(Verifier):
    """A fake that judges texts by what they ask for."""

    def verify(self, code, task=None):
        if code == "fault":
            return VerifyResult(False, None, "not judged", "the machine is on fire", status=INFRA_ERROR)
        return VerifyResult(code == "good", float(code == "good"))


MOODY = f"{__name__}:Moody"


@pytest.fixture(autouse=True)
def no_faults_are_left():
    """A judge counts its lost verdicts as long as the process lives."""
    yield
    close_judges()


def columns(rows):
    """As TRL hands them over: a list for each column that the first row has."""
    return {name: [row[name] for row in rows] for name in rows[0] if name != "prompt"}


# ---- TRL -------------------------------------------------------------------------------------------------


def test_a_data_set_of_our_prompt_file_is_judged_as_it_stands(prompts):
    datasets = pytest.importorskip("datasets")
    rows = datasets.Dataset.from_list(load_rows(prompts)).to_list()
    assert any(value is None for row in rows for value in row.values()), "datasets fills what a row has not"
    said = [[{"role": "assistant", "content": text}] for text in ANSWERS]
    asked = [row["prompt"] for row in rows]
    assert code_reward(prompts=asked, completions=said, **columns(rows)) == [1.0, 1.0, 0.0]


def test_plain_texts_are_judged_and_what_trl_adds_is_no_part_of_the_task():
    noted = {}
    got = code_reward(
        prompts=[TASKS[0]["prompt"]] * 3,
        completions=[RIGHT, WRONG, "I do not know."],
        completion_ids=[[1], [2], [3]],
        language=["c"] * 3,
        tests=[TASKS[0]["tests"]] * 3,
        files=[{"main.c": None}] * 3,
        time_limit_s=[float("nan")] * 3,
        trainer_state=object(),
        log_extra=noted.__setitem__,
        log_metric=noted.__setitem__,
    )
    assert got == [1.0, 0.0, 0.0]
    assert noted == {"verdict": ["passed", "wrong_answer", "no_code"], "solved": 1 / 3}


@pytest.mark.parametrize(
    ("settings", "wanted"),
    [({}, [0, 0, 1]), ({"verifier": "auto"}, [0.7, 0.7, 1]), ({"verifier": "execution"}, [0.5, 0.95, 1])],
)
def test_an_empty_program_and_one_that_is_nearly_right_earn_something_only_from_a_named_verifier(settings, wanted):
    cases = [{"input": str(n), "output": str(n)} for n in range(10)]
    answers = [f"```python\n{code}\n```" for code in ("pass", "print(int(input()) % 9)", "print(input())")]
    assert make_code_reward(**settings)(completions=answers, tests=[cases] * 3) == wanted
    assert [compute_score("own", text, cases, **settings)["score"] for text in answers] == wanted


@pytest.mark.few(5)
@pytest.mark.parametrize("verifier", [None, "auto", "execution", "gcc"])
@pytest.mark.parametrize(
    "text",
    [
        "```java\nclass A {}\n```",
        "```js\nconsole.log(1);\n```",
        "```powershell\nWrite-Output 1\n```",
        "```rust\nfn main() {}\n```",
        "```win32\n#include <windows.h>\nint main() {}\n```",
    ],
)
def test_an_answer_in_a_language_that_cannot_be_judged_here_is_wrong(verifier, text, monkeypatch):
    absent = ("rustc", "wine", "javac", "node")
    for module in ("builds", "builds.choosing"):
        monkeypatch.setattr(f"haloforge.judge.verifiers.{module}.has_tool", lambda tool: tool not in absent)
    got = compute_score("own", text, TASKS[0]["tests"], verifier=verifier, cache=False)
    assert got == {"score": 0.0, "acc": 0.0, "status": "no_code"}


def test_only_what_could_not_be_judged_has_no_reward():
    reward = make_code_reward(MOODY, rewards={"passed": 2})
    assert reward(completions=["good", "fault", "bad"], prompts=["?"] * 3) == [2.0, None, 0.0]


def test_where_nothing_can_be_judged_the_first_call_says_why():
    with pytest.raises(RunStopped, match="the machine is on fire"):
        make_code_reward(MOODY, workers=1)(completions=["fault", "fault"], prompts=["?"] * 2)


def test_losing_more_than_a_tenth_of_the_verdicts_ends_a_training_that_has_gone_well_before():
    reward = make_code_reward(MOODY, workers=2)
    assert reward(completions=["good"] * 50, prompts=["?"] * 50) == [1.0] * 50
    assert [reward(completions=["fault"], prompts=["?"]) for _ in range(10)] == [[None]] * 10
    with pytest.raises(RunStopped, match="the machine is on fire"):
        reward(completions=["fault"], prompts=["?"])


@pytest.mark.parametrize(
    ("row", "reason"),
    [
        ({}, "the row has no tests"),
        ({"tests": []}, "the row has no tests"),
        ({"tests": "42"}, "fits no tests_kind"),
        ({"answer": "42"}, "'answer', which haloforge does not read"),
        ({"language": "cobol", "tests": [{"input": "", "output": ""}]}, "cobol"),
    ],
)
def test_a_row_that_cannot_be_judged_is_an_error_and_no_reward(row, reason):
    row = {"language": "c", **row}
    with pytest.raises(BadInput, match=reason):
        code_reward(prompts=["Say hello."], completions=[RIGHT], **{name: [value] for name, value in row.items()})
    with pytest.raises(BadInput, match=reason):
        code_reward.check([*TASKS, {"prompt": "Say hello.", **row}])


def test_a_missing_compiler_is_told_as_by_haloforge_verify(tmp_path, prompts):
    code = (
        "from haloforge.rewards import code_reward\n"
        "code_reward(prompts=['x'], completions=['int main;'], language=['c'], tests=[[{'input': '', 'output': ''}]])"
    )
    answers = tmp_path / "answers.jsonl"
    answers.write_text(json.dumps({"completion": "int main;", **TASKS[0]}) + "\n")
    bare = {**os.environ, "PATH": str(tmp_path)}
    ours, verify = (
        subprocess.run([sys.executable, *command], env=bare, capture_output=True, text=True, check=False)
        for command in (["-c", code], ["-m", "haloforge", "verify", "--input", str(answers)])
    )
    reason = ours.stderr.strip().splitlines()[-1].partition("MissingTool: ")[2]
    assert "gcc" in reason
    assert reason in verify.stderr


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ({"verifier": "gccc"}, "did you mean .gcc."),
        ({"cpu_seconds": 2}, "does not take 'cpu_seconds'"),
        ({"rewards": {"solved": 1}}, "rewards has 'solved'"),
        ({"rewards": {"passed": "much"}}, "expected a number"),
        ({"workers": 0}, "workers is 0"),
    ],
)
def test_settings_that_cannot_be_are_refused_when_the_reward_is_made(settings, reason):
    with pytest.raises(BadInput, match=reason):
        make_code_reward(**settings)


def test_trl_trains_with_our_reward_and_logs_what_was_solved(tmp_path, prompts):
    trl, datasets = pytest.importorskip("trl"), pytest.importorskip("datasets")
    from tests.support.tiny_models import build_model

    build_model(tmp_path / "model")
    few = {"max_steps": 1, "num_generations": 2, "per_device_train_batch_size": 2, "max_completion_length": 4}
    quiet = {"report_to": "none", "save_strategy": "no", "logging_steps": 1, "disable_tqdm": True}
    trainer = trl.GRPOTrainer(
        str(tmp_path / "model"),
        reward_funcs=code_reward,
        args=trl.GRPOConfig(str(tmp_path / "out"), use_cpu=True, bf16=False, **few, **quiet),
        train_dataset=datasets.Dataset.from_list(load_rows(prompts)),
    )
    trainer.train()
    first = trainer.state.log_history[0]
    assert (first["solved"], first["rewards/code_reward/mean"]) == (0.0, 0.0)  # it was never trained


@pytest.mark.long
def test_a_small_model_solves_more_held_out_tasks_after_grpo_with_our_reward(tmp_path, monkeypatch):
    pytest.importorskip("trl")
    from examples import trl_grpo

    monkeypatch.chdir(tmp_path)
    before, after = trl_grpo.main(*trl_grpo.demo())
    assert 0.3 < before < 0.7
    assert after > before + 0.1


# ---- the caller's process --------------------------------------------------------------------------------


def test_importing_the_package_loads_the_standard_library_alone_and_sets_nothing():
    code = (
        "import os, signal, sys, threading\n"
        "def state(): return (sys.getrecursionlimit(), dict(os.environ),\n"
        "    threading.active_count(), [signal.getsignal(n) for n in signal.valid_signals()])\n"
        "before, had = state(), {*sys.modules}\n"
        "import haloforge.rewards\n"
        "assert state() == before\n"
        "print({m.split('.')[0] for m in {*sys.modules} - had} - sys.stdlib_module_names)"
    )
    assert subprocess.check_output([sys.executable, "-c", code], text=True).strip() == "{'haloforge'}"


def reward_one(text):
    return code_reward(prompts=["x"], completions=[text], language=["c"], tests=[TASKS[0]["tests"]])


@pytest.mark.long
def test_threads_running_loops_and_other_processes_get_the_same_rewards():
    wanted = [[1.0], [0.0]] * 4
    with ThreadPoolExecutor(8) as threads:
        assert list(threads.map(reward_one, [RIGHT, WRONG] * 4)) == wanted

    async def in_a_loop():
        return reward_one(RIGHT)

    assert asyncio.run(in_a_loop()) == [1.0]
    for method in ("fork", "spawn"):
        with multiprocessing.get_context(method).Pool(2) as processes:
            assert processes.map(reward_one, [RIGHT, WRONG] * 4) == wanted
    assert reward_one(WRONG) == [0.0]
    assert pickle.loads(pickle.dumps(code_reward))(
        prompts=["x"], completions=[RIGHT], language=["c"], tests=[TASKS[0]["tests"]]
    ) == [1.0]


@pytest.mark.long
def test_a_process_that_ends_leaves_nothing_running():
    code = (
        "import os, sys; sys.path.insert(0, '.')\n"
        "from tests.rewards.test_rewards import *\n"
        "def square(n): return code_reward(prompts=['x'], completions=[SQUARE + n], tests=['assert square(3) == 9'])\n"
        "assert reward_one(RIGHT) == square('') == [1.0]\n"
        "pid = os.fork()\n"
        "assert square(str(pid)) == [1.0]\n"
        "if pid: assert os.waitpid(pid, 0)[1] == 0 and square('again') == [1.0]\n"
    )
    marked = {**os.environ, "OF_THIS_TEST": str(os.getpid())}
    subprocess.run([sys.executable, "-c", code], env=marked, cwd=ROOT, check=True, timeout=120)
    assert [pid for pid in Path("/proc").glob("[0-9]*") if f"OF_THIS_TEST={os.getpid()}" in environment(pid)] == []


def environment(process):
    try:
        return (process / "environ").read_text(errors="replace").split("\0")
    except OSError:
        return []


# ---- verl ------------------------------------------------------------------------------------------------

CASES = TASKS[0]["tests"]


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("ground_truth", "extra_info"),
    [
        (CASES, {"language": "c"}),
        (json.dumps(CASES), {"language": "c", "index": 3, "num_turns": None, "rollout_reward_scores": {}}),
        (json.dumps(TASKS[0]), None),
        (TASKS[0], {"split": "train"}),
        ("", TASKS[0]),
        (json.dumps({"inputs": ["4\n"], "outputs": ["8\n"]}), {"language": "c"}),
    ],
)
def test_verl_finds_the_task_in_ground_truth_or_extra_info(ground_truth, extra_info):
    for source in ("mine", "taco"):
        if source == "taco" and isinstance(ground_truth, list):
            continue  # verl has texts there
        right, wrong = (compute_score(source, text, ground_truth, extra_info) for text in (RIGHT, WRONG))
        assert right == {"score": 1.0, "acc": 1.0, "status": "passed"}
        assert wrong == {"score": 0.0, "acc": 0.0, "status": "wrong_answer"}


def test_verl_is_told_the_cause_where_an_answer_cannot_be_judged_unless_it_has_a_score():
    assert compute_score("mine", "good", "", verifier=MOODY)["score"] == 1.0
    with pytest.raises(RunStopped, match="the machine is on fire"):
        compute_score("mine", "fault", "", verifier=MOODY)
    assert compute_score("mine", "fault", "", verifier=MOODY, unjudged=-1.0)["score"] == -1.0


def test_verls_reward_manager_takes_our_function_from_its_config(prompts):
    rows = load_verl_rows(prompts)
    truths = [row["reward_model"]["ground_truth"] for row in rows]
    assert [one["acc"] for one in compute_score_batched(["x"] * 3, ANSWERS, truths, [{}] * 3)] == [1.0] * 3
    page = (ROOT / "docs/guides/rewards.md").read_text()
    named = re.findall(r"`(\w+)`", re.search(r"The reward managers (.*?) work", page)[1])
    assert {*named} <= {"naive", "dapo", "gdpo", "remote", "rate_limited"}, "those that verl 0.9 knows"
    pytest.importorskip("verl")
    from hydra import compose, initialize_config_module
    from verl.trainer.ppo.reward import load_reward_manager

    where = "reward.custom_reward_function"
    for name in named:
        ours = [f"{where}.path=pkg://haloforge.rewards", f"{where}.name=compute_score"]
        with initialize_config_module("verl.trainer.config", version_base=None):
            config = compose("ppo_trainer", [*ours, f"reward.reward_manager.name={name}"])
        manager = load_reward_manager(config, FakeTokenizer())
        asked = [manager.run_single(proto(*one)) for one in zip(rows, ANSWERS, strict=True)]
        assert [manager.loop.run_until_complete(one)["reward_score"] for one in asked] == [1.0, 1.0, 0.0], name


class FakeTokenizer:
    """Tokens are bytes."""

    def decode(self, ids, skip_special_tokens=True):
        return bytes(map(int, ids)).decode()


def proto(row, text):
    """A row with its answer as verl's workers pass them on."""
    import numpy as np
    import torch
    from verl import DataProto

    answer = torch.tensor([list(text.encode())])
    all_of_it = torch.ones(1, answer.shape[1] + 1, dtype=torch.long)
    tensors = {"prompts": all_of_it[:, :1], "responses": answer, "attention_mask": all_of_it}
    others = {name: np.array([row[name]], dtype=object) for name in ("data_source", "reward_model", "extra_info")}
    return DataProto.from_dict(tensors, others)


# ---- verifiers -------------------------------------------------------------------------------------------


@pytest.fixture
def verifiers(monkeypatch):
    """The package, where a version with environments is installed; else a fake with what its documentation says."""
    try:
        import verifiers

        if hasattr(verifiers, "SingleTurnEnv"):
            return verifiers
    except ImportError:
        pass
    fake = types.ModuleType("verifiers")
    fake.InfraError = type("InfraError", (Exception,), {})
    fake.Rubric = FakeRubric
    fake.SingleTurnEnv = lambda dataset, rubric: types.SimpleNamespace(get_dataset=lambda: dataset, rubric=rubric)
    monkeypatch.setitem(sys.modules, "verifiers", fake)
    return fake


class FakeRubric:
    """Calls reward functions with what they ask for by name, as the package does."""

    def __init__(self, funcs):
        self.funcs = funcs

    async def score_rollout(self, state):
        asked = [
            {name: {**state, "state": state}[name] for name in func.__annotations__ if name != "return"}
            for func in self.funcs
        ]
        state["reward"] = sum([await func(**one) for func, one in zip(self.funcs, asked, strict=True)])


def scored(environment, row, text):
    """A rollout after its answer was judged."""
    state = {**row, "completion": [{"role": "assistant", "content": text}], "trajectory": [], "error": None}
    asyncio.run(environment.rubric.score_rollout(state))
    return state


def test_an_environment_of_verifiers_has_our_tasks_and_our_verdicts(prompts, verifiers):
    pytest.importorskip("datasets")
    environment = load_environment(prompts)
    rows = environment.get_dataset().to_list()
    assert [row["prompt"][-1]["content"] for row in rows] == [task["prompt"] for task in TASKS]
    assert [scored(environment, *one)["reward"] for one in zip(rows, ANSWERS, strict=True)] == [1.0, 1.0, 0.0]


def test_a_rollout_of_verifiers_that_cannot_be_judged_has_an_error(prompts, verifiers):
    pytest.importorskip("datasets")
    environment = load_environment(prompts, verifier=MOODY)
    row = environment.get_dataset()[0]
    good, fault = (scored(environment, row, text) for text in ("good", "fault"))
    assert (good["reward"], good["error"]) == (1.0, None)
    assert isinstance(fault["error"], verifiers.InfraError)
    assert "the machine is on fire" in str(fault["error"])


def test_a_taskset_of_verifiers_is_found_under_our_name(prompts):
    vf = pytest.importorskip("verifiers.v1")
    environment = vf.load_environment(vf.resolve_env_config({"taskset": {"id": "haloforge", "prompts": str(prompts)}}))
    tasks = list(environment.taskset)
    assert [task.data.prompt for task in tasks] == [task["prompt"] for task in TASKS]
    trace = types.SimpleNamespace(last_reply=SQUARE, record_metric=lambda name, value: None)
    assert asyncio.run(tasks[1].verdict(trace)) == 1.0
