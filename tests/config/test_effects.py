"""Changing a setting changes what happens, or the command says that it has no effect.

Each table has a way to see what happens under a config, and the settings whose change must show in that. A setting
that is in no table fails the last test.
"""

from __future__ import annotations

import asyncio
import json
import re
import shutil
import tempfile
from contextlib import contextmanager
from dataclasses import replace
from functools import cache
from pathlib import Path

import pytest

from haloforge import config as schema
from haloforge.actors import planning
from haloforge.actors.cluster import Cluster, Node
from haloforge.actors.group import build_actor_environment, build_engine_settings
from haloforge.actors.survey import SurveyedNode
from haloforge.commands.benchmark import resolve_settings
from haloforge.config import RaftConfig, SftConfig
from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.records import INFRA_ERROR, Case, Task, VerifyResult
from haloforge.engine.launch import build_common_arguments
from haloforge.evaluation.verifier_settings import build_verifier_arguments, open_run_cache
from haloforge.hardware.devices import GIB, Gpu
from haloforge.hardware.formats import Device
from haloforge.jobs import raft, sft
from haloforge.jobs.preparation.raft import prepare_run
from haloforge.jobs.preparation.sft import prepare_sft
from haloforge.judge.tasks.fields import EVALUATION_KEY
from haloforge.judge.verifiers import get_verifier
from haloforge.model.checkpoint import StartPoint
from haloforge.run.folders.run import RunFolder
from haloforge.run.loop.run import RaftRun
from haloforge.trainer.model_trainer import ModelTrainer
from haloforge.trainer.plan import CyclePart, plan_part
from haloforge.trainer.settings import build_raft_update, build_trainer_settings
from haloforge.trainer.sft import build_sft_job, run_sft
from tests.support.fake_runs import play
from tests.support.fakes import FakeGenerator, FakeTrainer, FakeVerifier
from tests.support.paths import ROOT
from tests.support.tiny_models import build_model
from tests.support.training import examples

pytestmark = pytest.mark.xdist_group("effects")
PLAIN_VERIFIER = """
from haloforge.judge.verifiers import Verifier, VerifyResult

class Plain(Verifier):
    def __init__(self):
        super().__init__()

    def verify(self, code, task=None):
        return VerifyResult(True, 1.0)
"""


def write_rows(name, rows):
    Path(name).write_text("".join(json.dumps(row) + "\n" for row in rows))


def make_task(number, **more):
    cases = [{"input": "", "output": f"{number}"}]
    return {"id": f"t{number}", "prompt": f"Print {number}.", "language": "python", "tests": cases, **more}


@pytest.fixture(scope="module", autouse=True)
def place(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(tmp_path_factory.mktemp("effects"))
        patch.setenv("HALOFORGE_HOME", str(Path("home").absolute()))
        template = (build_model(Path("model"), layers=1) / "chat_template.jinja").read_text()
        extra = "{{ strftime_now('%Y') if strftime_now is defined }}{{ mood }}"
        Path("model/chat_template.jinja").write_text(extra + template)
        build_model(Path("other"), layers=2)
        tasks = [make_task(number) for number in range(8)]
        write_rows("tasks.jsonl", tasks)
        asked = "Write a program that reads nothing and then writes out the number one hundred in decimal digits"
        write_rows("held.jsonl", [make_task(100, prompt=asked), make_task(200, prompt="What is twice a hundred?")])
        write_rows("torn.jsonl", [*tasks, {"id": "no prompt"}])
        write_rows("untested.jsonl", [*tasks, make_task(9, tests=[])])
        write_rows("leaking.jsonl", [*tasks, make_task(100, id="leak", prompt=f"{asked} now")])
        turns = [{"role": role, "content": "sum"} for role in ("user", "assistant") * 2]
        rows = [{"prompt": f"write sum {n}", "completion": "int main return " * (1 + n)} for n in range(7)]
        write_rows("rows.jsonl", [*rows, {"messages": turns}])
        write_rows("marked.jsonl", [row | {EVALUATION_KEY: True} for row in rows])
        write_rows("replayed.jsonl", [{"prompt": f"write {n}", "completion": "return"} for n in range(8)])
        Path("plain.py").write_text(PLAIN_VERIFIER)
        Path("hint.txt").write_text("Use print.")
        yield


def see(observe, kind, settings):
    """What `observe` gives under these settings; the same ones are observed once."""
    return _see(observe, kind, json.dumps(settings, sort_keys=True))


@cache
def _see(observe, kind, settings):
    try:
        return observe(schema.load(kind, None, json.loads(settings)))
    except BadInput:
        return REFUSED


REFUSED = "refused"
RAFT = {"model.name": "model", "prompts": "tasks.jsonl", "generation.max_new_tokens": 16}
SFT = {"model.name": "model", "data.train_file": "rows.jsonl"}


def answer(request, served):
    """Most samples are right, and training solves one of the two held-out tasks."""
    is_right = request.seed % 4 if request.temperature else served and request.task.id == "t100"
    return "good" if is_right else "bad"


def observe_loop(config, verifier=FakeVerifier):
    """What the fake engine is asked, and what the fake trainer is given."""
    prepared, folder = prepare_run(config), RunFolder(Path(tempfile.mkdtemp(dir=".")).absolute())
    folder.open()
    folder.statistics["run"]["base"] = prepared.start.base_dir
    generator, trainer = FakeGenerator(answer), FakeTrainer()
    ports = (generator, verifier(), trainer)
    inputs = {"replay": prepared.replay, "validation": prepared.validation}
    play(RaftRun(config, folder, prepared.training, prepared.held_out, *ports, **inputs))
    return sorted(map(repr, generator.requests)), trainer.updates, prepared.first_prompt


LOOP = RAFT | {"raft.num_cycles": 3, "raft.samples_per_prompt": 4, "evaluation.prompts": "held.jsonl"}
LOOP |= {"evaluation.samples": 1, "raft.prompts_per_update": "all"}
SCHEDULE = {"generation.temperature_start": 1.0, "generation.temperature_end": 0.5}
STOPPING = {"early_stopping.enabled": True, "early_stopping.patience": 1}
VALIDATED = STOPPING | {"evaluation.prompts": {"validation": "held.jsonl"}}
IN_THE_LOOP = {
    "prompts": ("held.jsonl", {"evaluation.prompts": None}),
    "seed": 1,
    "train_on_evaluation_data": (True, {"prompts": "leaking.jsonl"}),
    "model.chat_template": "{% for message in messages %}{{ message.role }}: {{ message.content }}{% endfor %}",
    "model.chat_template_kwargs": {"mood": "calm"},
    "model.chat_template_date": "1999-01-01",
    "replay.file": "replayed.jsonl",
    "replay.share": (0.5, {"replay.file": "replayed.jsonl"}),
    "raft.num_cycles": 2,
    "raft.samples_per_prompt": 3,
    "raft.prompts_per_update": 4,
    "raft.prompts_per_cycle": 4,
    "raft.keep_top_percent": 0.3,
    "raft.max_kept_per_prompt": 1,
    "raft.min_samples": (12, {"raft.max_kept_per_prompt": 1}),
    "raft.objective": "grpo",
    "raft.selection": "uniform",
    "raft.partial_credit": True,
    "raft.reward_threshold": (0.9, {"raft.partial_credit": True}),
    "raft.exploration_scale": 0.5,
    "raft.dynamic_sampling": True,
    "raft.lr_decay": 0.5,
    "raft.min_prompts": (1, {"raft.prompts_per_update": 2}),
    "training.refining_rate": (0.01, {"raft.objective": "rloo"}),
    "training.learning_rate": 0.01,
    "generation.max_new_tokens": 32,
    "generation.temperature": 0.3,
    "generation.temperature_start": (1.5, SCHEDULE),
    "generation.temperature_end": (0.2, SCHEDULE),
    "generation.top_p": 0.5,
    "generation.few_shot": "hint.txt",
    "generation.few_shot_cycles": (1, {"generation.few_shot": "hint.txt"}),
    "generation.system_prompt": "Be brief.",
    "generation.tell_language": False,
    "verifier.skip_bad": (True, {"prompts": "torn.jsonl"}),
    "verifier.untested": (True, {"prompts": "untested.jsonl"}),
    "evaluation.prompts": None,
    "evaluation.holdout": (0.5, {"evaluation.prompts": None}),
    "evaluation.validation_share": 0.25,
    "evaluation.samples": 2,
    "evaluation.every": 2,
    "evaluation.base_temperatures": [0.3],
    "early_stopping.enabled": (False, VALIDATED),
    "early_stopping.patience": (5, VALIDATED),
    "early_stopping.min_delta": (0.9, VALIDATED),
}


class Faulty(FakeVerifier):
    """Loses every second verdict to a fault of ours."""

    async def verify(self, sample, prompt):
        lost = VerifyResult(False, None, status=INFRA_ERROR, error="a node was lost")
        return lost if sample.index % 2 else await super().verify(sample, prompt)


def observe_faults(config):
    try:
        return observe_loop(config, Faulty)
    except RunStopped:
        return "stopped"


CLUSTER = Cluster("n", "", None, (Node("a", "10.0.0.1", "a", 8, 8, 2), Node("b", "10.0.0.2", "b", 8, 8, 2)))


def plan_run(config):
    """Plan on two machines that say that they have two GPUs each."""
    says = {"host": "", "cpus": 8, "tools": {}, "versions": {}, "absent": [], "ram": 64 * GIB}
    says["builds"] = {"torch": "gpu", "vllm": "cpu" if config.placement.mode == "cpu" else "gpu"}

    async def survey(*_):
        return [SurveyedNode(node, says, "") for node in CLUSTER.nodes]

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(planning, "survey_cluster", survey)
        patch.setattr(planning, "get_node_gpus", lambda _: (Gpu("card", "nvidia", 24 * GIB, 24 * GIB),) * 2)
        patch.setattr(planning, "detect_node_device", lambda _, node, use_gpu: Device(use_gpu, use_gpu))
        return asyncio.run(planning.plan_cluster(CLUSTER, config, config.start_point, [], 100))


def observe_cluster(config):
    """The arguments with which vLLM is started, and where each actor goes with what."""
    plan = plan_run(config)
    engine = build_common_arguments(build_engine_settings(StartPoint(config.start_point), plan))
    return engine, plan.engines, plan.trainer, plan.verifiers, plan.cpus, build_actor_environment(plan, plan.gpus)


IN_THE_CLUSTER = {
    "model.name": "other",
    "model.trust_remote_code": True,
    "sft_checkpoint": "other",
    "lora.r": 64,
    "lora.target_modules": ["q_proj"],
    "placement.mode": "shared",
    "placement.engine_memory_gib": 10,
    "placement.trainer_memory_gib": 10,
    "placement.generator_node": "b",
    "placement.trainer_node": "b",
    "cluster.gpus": (0, {"cluster.gpus": 1, "placement.mode": "cpu"}),
    "hardware.env": {"A": "b"},
    "verifiers.count": 2,
    "generation.batch_size": 2,
    "generation.max_model_len": 200,
    "generation.dtype": "float16",
    "generation.engines": 1,
    "generation.tensor_parallel": (2, {"placement.trainer_node": "b"}),
    "generation.threads": 1,
    "generation.kv_cache_gib": 2,
    "generation.max_num_batched_tokens": 1024,
    "generation.attention_backend": "TRITON_ATTN",
    "generation.enforce_eager": True,
    "generation.safetensors_load_strategy": "eager",
}


def observe_sft_placement(config):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("ray.available_resources", lambda: {"GPU": 4})
        return sft.place_training(CLUSTER, config)


IN_SFT_PLACEMENT = {
    "placement.mode": "cpu",
    "placement.trainer_node": "b",
    "hardware.env": {"A": "b"},
    "training.ranks": 2,
}


def observe_verdicts(config):
    """The verdict on the one of PROGRAMS that `prompts` names."""
    verifier = get_verifier(config.verifier.type, **build_verifier_arguments(config))
    result = verifier.verify(*PROGRAMS[config.prompts])
    return result.status, result.reward


ONE = Task("one", "Print 1.", language="python", cases=(Case("", "1"),))
SLOW = "import time\nwhile time.process_time() < 0.3: pass\nprint(1)"
PROGRAMS = {
    "slow": (SLOW, ONE),
    "slow beside a reference": (SLOW, Task("one", "", language="python", cases=ONE.cases, reference="print(1)")),
    "greedy": ("data = b'x' * 150_000_000\nprint(1)", ONE),
    "numpy": ("import numpy\nprint(1)", ONE),
    "looks": (f"import os\nprint(int(os.path.exists({str(ROOT / 'configs')!r})))", ONE),
    "sloppy": ("int main(void) { int unused; return *(volatile int *)0; }", Task("c", "", language="c")),
    "wrong": ("int main(void) { return 0; }", Task("c", "", language="c", cases=ONE.cases)),
}
SHORT_LIMIT = {"prompts": "slow beside a reference", "limits.reference_floor_s": 0.05, "limits.reference_multiple": 1}
CHAIN = {"prompts": "wrong", "verifier.type": "chain", "verifier.stages": [{"type": "gcc"}, {"type": "execution"}]}
IN_VERDICTS = {
    "limits.cpu_s": (0.1, {"prompts": "slow"}),
    "limits.memory_mb": (64, {"prompts": "greedy"}),
    "limits.reference_floor_s": (2, SHORT_LIMIT),
    "limits.reference_multiple": (5000, SHORT_LIMIT),
    "verifier.type": ("sql", {"prompts": "slow"}),
    "verifier.args": ({"memory_mb": 64}, {"prompts": "greedy"}),
    "verifier.stages": ([{"type": "gcc", "args": {"check_only": True}}], CHAIN),
    "verifier.weights": ([0.9, 0.1], CHAIN),
    "verifier.mounts": ([str(ROOT / "configs")], {"prompts": "looks"}),
    "verifier.python_packages": (["numpy"], {"prompts": "numpy"}),
    "verifier.check_only": (True, {"prompts": "wrong"}),
    "verifier.run_after_compile": (True, {"prompts": "sloppy"}),
    "verifier.warnings": ("penalise", {"prompts": "sloppy"}),
}


def observe_cache(config):
    """Whether a run makes the file of the shared cache."""
    shutil.rmtree("home/cache", ignore_errors=True)
    open_run_cache(config, {"here": {}}).close()
    return any(Path("home/cache").glob("verdicts-*"))


def read_weights(folder):
    return b"".join(file.read_bytes() for file in sorted(Path(folder).glob("*.safetensors")))


@contextmanager
def watch_training():
    """Yield a list that gets the worker count of each data loader, and the shape and kind of each training pass."""
    from torch.nn.modules.module import register_module_forward_pre_hook
    from torch.utils.data import DataLoader

    def note_pass(module, inputs):
        if module.training and type(module).__name__.endswith("DecoderLayer"):
            seen.append((tuple(inputs[0].shape), module.gradient_checkpointing))

    def load_here(loader):
        seen.append(loader.num_workers)
        loader.num_workers = 0
        return iterate(loader)

    seen, iterate = [], DataLoader.__iter__
    with pytest.MonkeyPatch.context() as patch, register_module_forward_pre_hook(note_pass):
        patch.setattr(DataLoader, "__iter__", load_here)
        yield seen


def observe_update(config):
    """The weights that an update of RAFT leaves, and how it has computed them."""
    trainer = ModelTrainer(build_trainer_settings(config, "model", 1, None))
    with watch_training() as seen:
        trainer.update(examples(4), build_raft_update(config), folder := Path(tempfile.mkdtemp(dir="."), "adapter"))
    return read_weights(folder), seen


def observe_small_updates(config):
    """All weights that are left after two cycles of one on-policy update each."""
    trainer = ModelTrainer(build_trainer_settings(config, "model", 1, None))
    for _ in range(2):
        folder = Path(tempfile.mkdtemp(dir="."), "adapter")
        trainer.update(examples(4), plan_part(build_raft_update(config), CyclePart(1, 1)), folder)
    return [file.read_bytes() for file in sorted(folder.rglob("*.safetensors"))]


TRAINING = {"hardware.bf16": False, "lora.target_modules": ["q_proj", "v_proj"], "training.learning_rate": 0.01}
TRAINING |= {"training.batch_size": 2, "training.gradient_accumulation_steps": 1}
UPDATE = TRAINING | {"generation.dtype": "float32", "training.min_steps": 1}
IN_AN_UPDATE = {
    "method": "dora",
    "lora.alpha": 8,
    "lora.dropout": 0.5,
    "lora.use_rslora": True,
    "qlora.bits": (8, {"method": "qlora"}),
    "qlora.quant_type": ("fp4", {"method": "qlora"}),
    "qlora.double_quant": (False, {"method": "qlora"}),
    "sparse.sparsity_ratio": (0.9, {"method": "sparse"}),
    "sparse.mask_update_interval": (1, {"method": "sparse"}),
    "sparse.mask_update_fraction": (0.9, {"method": "sparse", "sparse.mask_update_interval": 1}),
    "sparse.use_rigl": (False, {"method": "sparse", "sparse.mask_update_interval": 1}),
    "training.epochs": 2,
    "training.batch_size": 4,
    "training.gradient_accumulation_steps": 2,
    "training.min_steps": 4,
    "training.warmup_ratio": (0.1, {"training.epochs": 5}),
    "training.weight_decay": 0.5,
    "training.max_grad_norm": 1e-9,
    "training.dataloader_num_workers": 1,
    "training.packing": True,
    "hardware.bf16": True,
    "hardware.gradient_checkpointing": True,
    "model.attn_implementation": (None, {"model.attn_implementation": "none_such"}),
}
IN_SMALL_UPDATES = {"training.warmup_steps": 1, "training.keep_optimizer": False, "training.average_steps": 1}


def observe_sft(config):
    """The weights, checkpoints and log rows that a fine-tuning leaves, and how it has computed them."""
    prepared, folder, rows = prepare_sft(config), Path(tempfile.mkdtemp(dir=".")), []
    with watch_training() as seen:
        report = run_sft(build_sft_job(config, prepared.start, prepared.rows, 1), folder, rows.append)
    return read_weights(report.model_dir), sorted(one.name for one in folder.iterdir()), rows, seen


FINE_TUNING = SFT | TRAINING | {"training.epochs": 1, "data.validation_split": 0.25}
IMPATIENT = {"training.eval_steps": 1, "early_stopping.patience": 1, "early_stopping.min_delta": 100}
IN_AN_SFT = {
    **{key: change for key, change in IN_AN_UPDATE.items() if key in schema.list_keys(SftConfig)},
    "lora.r": 4,
    "lora.target_modules": ["k_proj"],
    "model.name": "other",
    "model.chat_template": "{% for message in messages %}{{ message.role }}: {{ message.content }}{% endfor %}",
    "model.chat_template_kwargs": {"mood": "calm"},
    "model.chat_template_date": "1999-01-01",
    "seed": 1,
    "replay.file": "replayed.jsonl",
    "replay.share": (0.5, {"replay.file": "replayed.jsonl"}),
    "data.train_file": "replayed.jsonl",
    "train_on_evaluation_data": (True, {"data.train_file": "marked.jsonl"}),
    "data.train_on": "last",
    "data.validation_split": 0,
    "data.max_seq_length": 40,
    "generation.system_prompt": "Be brief.",
    "training.learning_rate": 0.02,
    "training.eval_steps": 1,
    "training.save_steps": 1,
    "training.logging_steps": 1,
    "training.quantize": "q4_0",
    "early_stopping.enabled": (False, IMPATIENT),
    "early_stopping.patience": (5, IMPATIENT),
    "early_stopping.min_delta": (0, IMPATIENT),
}


def observe_raft_parts(config):
    """The settings that engine, trainer and verifiers are made with. The tests of those parts show what they do."""
    plan = plan_run(config)
    engine, trainer = build_engine_settings(StartPoint("model"), plan), build_trainer_settings(plan.config, "", 1, None)
    return replace(engine, template=None), trainer, build_raft_update(config), build_verifier_arguments(config)


def observe_sft_parts(config):
    return replace(build_sft_job(config, StartPoint("model"), [], 1), template=None)


FOR_ANY_TRAINER = {
    "training.shard": (True, {"training.ranks": 2, "placement.trainer_node": "b"}),
    "training.dataloader_pin_memory": True,
}
FOR_RAFT_PARTS = FOR_ANY_TRAINER | {
    "model.max_pixels": 900,
    "generation.stop": ["end"],
    "generation.stop_repetition": False,
    "verifier.trust": "split",
    "limits.compile_cpu_s": 1,
    "allow_weak": True,
}
FOR_SFT_PARTS = FOR_ANY_TRAINER | {"model.trust_remote_code": True, "training.deadline_decay": True}

TABLES = [
    (observe_loop, RaftConfig, LOOP, IN_THE_LOOP),
    (observe_faults, RaftConfig, LOOP, {"verifiers.max_infra_errors": 0.9}),
    (observe_cluster, RaftConfig, RAFT, IN_THE_CLUSTER),
    (observe_verdicts, RaftConfig, {}, IN_VERDICTS),
    (observe_cache, RaftConfig, {}, {"verifiers.cache": False}),
    (observe_update, RaftConfig, UPDATE, IN_AN_UPDATE),
    (observe_small_updates, RaftConfig, UPDATE, IN_SMALL_UPDATES),
    (observe_sft, SftConfig, FINE_TUNING, IN_AN_SFT),
    (observe_sft_placement, SftConfig, {}, IN_SFT_PLACEMENT),
    (observe_raft_parts, RaftConfig, RAFT, FOR_RAFT_PARTS),
    (observe_sft_parts, SftConfig, TRAINING, FOR_SFT_PARTS),
]
"""A way to observe, its schema, its settings, and key → another value, or that and further settings that it needs."""
CHANGES = [pytest.param(*way, *row, id=f"{way[0].__name__}-{row[0]}") for *way, rows in TABLES for row in rows.items()]
ELSEWHERE = {
    **dict.fromkeys(("replay.own_answers", "evaluation.forgetting"), "run/loop/test_forgetting.py"),
    "evaluation.docs": "jobs/test_baselines.py",
    **dict.fromkeys(("raft.min_references", "evaluation.functions"), "improve/test_improve.py"),
    **dict.fromkeys(("raft.clip_low", "raft.clip_high", "raft.clip_cap"), "run/objectives/test_objectives.py"),
    **dict.fromkeys(("episodes.tools", "episodes.environment"), "benchmark/test_served_episodes.py"),
    **dict.fromkeys(
        ("episodes.max_result_characters", "episodes.timeout_s", "episodes.processes"), "judge/tools/test_runner.py"
    ),
    "episodes.allowed_tools": "benchmark/test_expected_calls.py",
    "languages": "commands/test_own_languages.py",
    "verifier.python": "commands/test_python_environment.py",
    "episodes.max_calls": "generators/test_token_episodes.py",
    "output_dir": "jobs/test_sft.py",
    **dict.fromkeys(("columns", "data.columns", "data.validation_file"), "jobs/test_named_sources.py"),
    "model.base": "model/test_checkpoint.py",
    "cluster.address": "actors/test_cluster.py",
    "cluster.dashboard_port": "actors/test_cluster.py",
    "cluster.gpus": "actors/test_placement.py",
    "watching.trackers": "run/reports/test_trackers.py",
    "generation.project_form": "model/test_project_form.py",
    "raft.refine": "run/loop/test_policy.py",
    "raft.adaptive": "run/loop/test_policy.py",
    "raft.references": "jobs/test_references.py",
    "raft.teacher_answers": "jobs/test_references.py",
    "raft.max_undos": "run/loop/test_collapse.py",
    "raft.control_of": "run/loop/test_updates.py",
    "raft.prefill_from_reference": "run/loop/test_prefill.py",
    "raft.restart_each_cycle": "run/loop/test_loop.py",
    "training.ranks": "end_to_end/test_chaos.py",
    "training.save_total_limit": "jobs/test_sft.py",
    "verifier.drop_untrusted": "commands/test_bad_input.py",
}
"""Settings that need more than a table has, and the file with the test that changes each."""


@pytest.mark.parametrize(("observe", "kind", "settings", "key", "change"), CHANGES)
def test_changing_a_setting_changes_what_happens(observe, kind, settings, key, change):
    value, needed = change if isinstance(change, tuple) else (change, {})
    if needed.get("method") == "qlora":
        pytest.importorskip("bitsandbytes")
    changed = see(observe, kind, settings | needed | {key: value})
    assert changed not in (REFUSED, see(observe, kind, settings | needed))


@pytest.mark.parametrize(("observe", "kind", "settings"), [table[:3] for table in TABLES if table[2]])
def test_the_same_settings_give_the_same_twice(observe, kind, settings):
    assert observe(schema.load(kind, None, settings)) == see(observe, kind, settings)


IDLE = [
    (raft, {"lora.r": 4, "method": "full"}),
    (raft, {"qlora.bits": 8}),
    (raft, {"qlora.quant_type": "fp4", "method": "qlora", "qlora.bits": 8}),
    (raft, {"sparse.sparsity_ratio": 0.9, "method": "lora"}),
    (raft, {"sparse.mask_update_interval": 5, "method": "sparse", "sparse.use_rigl": False}),
    (raft, {"replay.share": 0.5, "replay.own_answers": False}),
    (raft, {"early_stopping.patience": 1}),
    (raft, {"early_stopping.enabled": True}),
    (raft, {"evaluation.every": 2}),
    (raft, {"evaluation.holdout": 0.5, "evaluation.prompts": "held.jsonl"}),
    (raft, {"evaluation.base_temperatures": [0.3], "evaluation.samples": 0, "evaluation.prompts": "held.jsonl"}),
    (raft, {"model.max_pixels": 900}),
    (raft, {"raft.reward_threshold": 0.9}),
    (raft, {"raft.max_kept_per_prompt": 1, "raft.selection": "global"}),
    (raft, {"raft.keep_top_percent": 0.3, "raft.objective": "rloo"}),
    (raft, {"training.warmup_steps": 1, "raft.prompts_per_update": "all", "raft.max_undos": 0}),
    (raft, {"training.refining_rate": 0.01, "raft.refine": False}),
    (raft, {"training.refining_rate": 0.01, "raft.adaptive": False}),
    (raft, {"raft.prefill_from_reference": True}),
    (raft, {"generation.temperature": 0.3, **SCHEDULE}),
    (raft, {"generation.few_shot_cycles": 1}),
    (raft, {"episodes.max_calls": 2}),
    (raft, {"verifier.drop_untrusted": True}),
    (raft, {"verifier.run_after_compile": True}),
    (raft, {"limits.reference_multiple": 3}),
    (raft, {"limits.cpu_s": 3, "verifier.args": {"cpu_s": 4}}),
    (raft, {"limits.memory_mb": 64, "verifier.type": "plain.py:Plain"}),
    (sft, {"sparse.sparsity_ratio": 0.9, "method": "lora"}),
    (sft, {"lora.dropout": 0.2, "training.quantize": "q4_0"}),
    (sft, {"training.eval_steps": 2, "data.validation_split": 0}),
    (sft, {"data.train_on": "last", "data.train_file": "replayed.jsonl"}),
]
"""Settings of which the first has no effect beside the others."""


@pytest.mark.few(14)
@pytest.mark.parametrize(("job", "settings"), IDLE, ids=[next(iter(settings)) for _, settings in IDLE])
def test_a_setting_without_effect_is_named_and_no_other(job, settings, caplog):
    if settings.get("method") == "qlora":
        pytest.importorskip("bitsandbytes")
    kind, usual = (RaftConfig, RAFT) if job is raft else (SftConfig, SFT)
    job.dry_run(schema.resolve(kind, [schema.ConfigLayer("typed", usual | settings)]))
    assert re.findall(r"(\S+) has no effect", caplog.text) == [*settings][:1]


def test_no_test_set_beside_a_named_validation_set_has_an_effect(caplog):
    settings = {"evaluation.holdout": 0, "evaluation.prompts": {"validation": "held.jsonl"}}
    raft.dry_run(schema.resolve(RaftConfig, [schema.ConfigLayer("typed", RAFT | settings)]))
    assert "has no effect" not in caplog.text


def test_a_benchmark_names_typed_settings_that_only_training_has(caplog):
    resolve_settings(None, ["lora.r=4", "generation.max_new_tokens=9"], {})
    assert re.findall(r"(\S+) has no effect", caplog.text) == ["lora.r"]


@pytest.mark.parametrize("mode", ["cpu", "auto"])
def test_settings_for_a_gpu_are_named_on_a_cpu(mode, caplog):
    settings = {"placement.mode": mode, "training.dataloader_pin_memory": True}
    plan_run(schema.load(RaftConfig, None, RAFT | settings | {"placement.engine_memory_gib": 10}))
    observe_sft_placement(schema.load(SftConfig, None, settings))
    named = ["placement.engine_memory_gib", *["training.dataloader_pin_memory"] * 2]
    assert re.findall(r"(\S+) has no effect", caplog.text) == (named if mode == "cpu" else [])


@pytest.mark.parametrize("kind", [RaftConfig, SftConfig])
def test_every_setting_has_such_a_test(kind):
    tested = {key for _, its_kind, _, table in TABLES if its_kind is kind for key in table}
    assert schema.flatten(kind().model_dump()).keys() - tested - ELSEWHERE.keys() == set()
    assert all((ROOT / "tests" / file).is_file() for file in ELSEWHERE.values())
