"""The schema: flags over YAML over defaults, numbers as people write them, unknown keys named."""

from __future__ import annotations

import json
import os
import subprocess
import sys

import pytest

from haloforge import config
from haloforge.commands.config import best_fitting_schema
from haloforge.config import RaftConfig, SftConfig, parse_setting
from haloforge.core import paths
from haloforge.core.differences import list_differences
from haloforge.core.errors import BadInput
from haloforge.run.folders import output


def yaml(tmp_path, text):
    file = tmp_path / "c.yaml"
    file.write_text(text)
    return file


def test_a_number_in_yaml_1_2_form_is_a_number(tmp_path):
    file = yaml(tmp_path, "training: {learning_rate: 5e-5}\n")
    assert config.load(RaftConfig, file).training.learning_rate == 0.00005
    assert config.load(SftConfig, yaml(tmp_path, "training: {learning_rate: 2e-4}\n")).training.learning_rate == 0.0002


@pytest.mark.few(8)
@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("training: {learning_rat: 1.0e-4}", "did you mean 'training.learning_rate'"),
        ("generaton: {temperature: 1}", "did you mean 'generation'"),
        ("training: {learning_rate: fast}", "training.learning_rate"),
        ("raft: {reward_threshold: 3}", "raft.reward_threshold"),
        ("raft: {samples_per_prompt: 0}", "raft.samples_per_prompt"),
        ("- a list", "keys and values"),
        ("a: b: c", "not valid YAML"),
        ("seed: 1\nmodel: {{ name }}", "a key in line 2 is no text"),
        ("seed: 1\nmodel: {chat_template_date: 2024-13-01}", "line 2 is no proper timestamp"),
        ("seed: !!bool maybe", "line 1 is no proper bool"),
        ("raft: &a {k: *a}", "over 100,000 values"),
        (
            "a0: &a0 {k: 1}" + "".join(f"\na{n + 1}: &a{n + 1} [*a{n}, *a{n}]" for n in range(20)),
            "over 100,000 values",
        ),
        pytest.param("a: " + "[" * 2000, "nested too deeply", id="deep"),
        ("raft: {control_of: runs/x}", "selection: uniform"),
        ("seed: 1\nraft: {num_cycles: 2}\nseed: 3\n", "key 'seed' is there twice, in lines 1 and 3"),
        ("lora: {r: 4}\nlora.r: 8", "lora.r is set twice"),
        ("lora: {lora_alpha: 4, alpha: 8}", "lora.alpha is set twice, once as lora.lora_alpha"),
        ("lora: {alpha: 8, lora_alpha: 4}", "lora.alpha is set twice, once as lora.lora_alpha"),
        ("evaluation: {base_temperatures: [-1]}", "greater than or equal to 0"),
    ],
)
def test_what_is_wrong_is_named_with_the_file(tmp_path, text, named):
    with pytest.raises(BadInput) as error:
        config.load(RaftConfig, yaml(tmp_path, text))
    assert named in str(error.value)
    assert "c.yaml" in str(error.value)


def test_a_typed_value_beats_the_yaml_and_the_yaml_beats_the_default(tmp_path):
    file = yaml(tmp_path, "raft: {num_cycles: 2, samples_per_prompt: 6}\nmodel: some/base\n")
    loaded = config.load(RaftConfig, file, {"raft.num_cycles": 9, "model.trust_remote_code": True})
    assert (loaded.raft.num_cycles, loaded.raft.samples_per_prompt, loaded.raft.keep_top_percent) == (9, 6, 1.0)
    assert (loaded.model.name, loaded.model.trust_remote_code) == ("some/base", True)


def test_set_reads_its_value_as_yaml_and_refuses_what_has_no_value():
    assert config.parse_setting("lora.target_modules=[q_proj]") == ("lora.target_modules", ["q_proj"])
    with pytest.raises(BadInput, match="key=value"):
        config.parse_setting("lora.r")


def test_the_documented_defaults_hold():
    c = RaftConfig()
    assert (c.raft.num_cycles, c.raft.samples_per_prompt, c.raft.lr_decay) == (None, 4, 1.0)
    assert (c.raft.reward_threshold, c.raft.keep_top_percent, c.raft.max_kept_per_prompt) == (None, 1.0, 4)
    assert (c.generation.max_new_tokens, c.generation.temperature, c.in_flight) == (1024, 0.7, 64)
    assert (c.training.epochs, c.training.batch_size, c.training.gradient_accumulation_steps) == (1, 4, 1)
    assert (c.training.learning_rate, c.training.min_steps) == (2e-4, 8)
    assert (c.verifier.type, c.output_dir) == ("auto", "models/raft")
    assert (c.evaluation.holdout, c.evaluation.samples, c.evaluation.every) == (None, None, None)


def test_only_what_makes_a_run_another_one_is_in_its_identity():
    base = config.select_identity(RaftConfig())
    free = {"raft": {"num_cycles": 99}, "generation": {"batch_size": 3}, "verifiers": {"count": 7}}
    assert config.select_identity(RaftConfig.model_validate(free)) == base
    for other in ({"seed": 1}, {"raft": {"keep_top_percent": 0.5}}, {"training": {"epochs": 2}}, {"model": "x"}):
        assert list_differences(base, config.select_identity(RaftConfig.model_validate(other))), other


def test_differences_name_the_leaf_and_both_values():
    assert list_differences({"a": {"b": 1, "c": 2}}, {"a": {"b": 1, "c": 3}}) == ["a.c: 2 → 3"]


@pytest.mark.parametrize("file", sorted(config.shipped_configs().glob("*.yaml")), ids=lambda f: f.name)
def test_every_shipped_config_loads(file):
    kind = SftConfig if file.name.startswith("sft") else RaftConfig
    assert config.load(kind, file) != kind()


def test_inputs_are_looked_for_in_the_documented_places(tmp_path, monkeypatch, home):
    monkeypatch.chdir(tmp_path)
    home.mkdir()
    (home / "p.jsonl").write_text("{}")
    assert paths.find_input("p.jsonl", "prompts") == home / "p.jsonl"
    (tmp_path / "p.jsonl").write_text("{}")
    assert paths.find_input("p.jsonl", "prompts") == tmp_path / "p.jsonl"
    with pytest.raises(BadInput) as error:
        paths.find_input("q.jsonl", "prompts")
    assert str(tmp_path / "q.jsonl") in str(error.value)
    assert str(home / "q.jsonl") in str(error.value)


def test_outputs_of_a_job_outlive_its_working_directory(tmp_path, monkeypatch, home):
    monkeypatch.chdir(tmp_path)
    assert paths.resolve_output("runs/demo") == tmp_path / "runs/demo"
    monkeypatch.setenv("RAY_JOB_CONFIG_JSON_ENV_VAR", "{}")
    assert paths.resolve_output("runs/demo") == home / "runs/demo"
    assert paths.resolve_output("/abs/run") == paths.Path("/abs/run")


def test_a_shipped_config_is_found_by_its_name_from_anywhere(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("demo.yaml", "configs/demo.yaml"):
        assert config.find_config(name).name == "demo.yaml"
    with pytest.raises(BadInput, match=r"demo\.yaml"):
        config.find_config("dmeo.yaml")


def test_layers_are_laid_over_each_other_and_every_value_knows_its_source(tmp_path):
    file = yaml(tmp_path, "verifier: gcc\nraft: {num_cycles: 2, keep_top_percent: 0.25}\nhardware: {env: {A: b}}\n")
    found = config.resolve(
        RaftConfig,
        [
            config.ConfigLayer("run folder", {"raft.num_cycles": 9, "raft.lr_decay": 0.5, "hardware.env": {"C": "d"}}),
            config.read_layer(file),
            config.ConfigLayer("typed", {"raft.keep_top_percent": 0.75}),
        ],
    )
    c = found.config
    assert (c.raft.num_cycles, c.raft.lr_decay, c.raft.keep_top_percent) == (2, 0.5, 0.75)
    assert c.hardware.env == {"A": "b"}, "a mapping of the user's own is replaced as a whole"
    told = {line.split(": ")[0]: line.rpartition("  # ")[2] for line in config.format_config(found)}
    assert told["raft.num_cycles"] == told["verifier.type"] == str(file)
    assert (told["raft.lr_decay"], told["raft.keep_top_percent"], told["seed"]) == ("run folder", "typed", "default")
    assert len(config.format_config(found, defaults=False)) == 5


def test_a_run_keeps_the_verifier_that_was_the_default_when_it_was_begun(tmp_path):
    before = RaftConfig.model_validate({"verifier": {"type": "gcc"}}).model_dump(mode="json")
    del before["generation"]["tell_language"]  # a key that the earlier version did not have
    typed = {"output_dir": str(tmp_path / "run"), "raft.num_cycles": 9}
    assert output.resolve_config(RaftConfig, None, typed).config.verifier.type == "auto"
    (tmp_path / "run").mkdir()
    output.OutputFolder(tmp_path / "run").write_config(before)
    continued = output.resolve_config(RaftConfig, None, typed).config
    assert (continued.verifier.type, continued.generation.tell_language) == ("gcc", "auto")
    identity = config.select_identity(RaftConfig.model_validate(before))
    del identity["generation"]["tell_language"]
    assert config.fill_defaults(identity) == config.select_identity(continued)


def test_custom_beside_a_class_means_the_class_in_whichever_layers_they_stand():
    custom, mine = {"verifier.type": "custom"}, {"verifier.class": "mine.py:Mine"}

    def chosen(*layers):
        return config.resolve(
            RaftConfig, [config.ConfigLayer(f"layer {n}", v) for n, v in enumerate(layers)]
        ).config.verifier

    for layers in ([custom | mine], [custom, mine], [mine, custom], [mine | custom, custom]):
        assert chosen(*layers).type == "mine.py:Mine"
    assert chosen({"verifier.class": "checks.mine.Mine"}, custom).type == "checks.mine.Mine"
    assert chosen(mine, {"verifier.type": "gcc"}).type == "gcc"
    with pytest.raises(BadInput, match=r"layer 1: verifier custom needs your class: verifier\.class"):
        chosen({}, custom)
    with pytest.raises(BadInput, match="verifier"):
        chosen({"verifier": None}, {"verifier": ["custom"]})
    with pytest.raises(BadInput, match="is set twice"):
        chosen(mine | {"verifier.type": "gcc"})
    stages = [{"type": "custom", "class": "mine.py:Mine"}, {"type": "gcc"}]
    assert chosen({"verifier.stages": stages}).stages == [{"class": "mine.py:Mine"}, {"type": "gcc"}]


def test_what_a_run_was_started_with_comes_back_from_its_dump_and_nothing_else():
    given = {"model": {"name": "m"}, "raft": {"num_cycles": 7}, "evaluation": {"prompts": {"a": "b"}}}
    dumped = RaftConfig.model_validate(given).model_dump(mode="json")
    assert config.find_changed_values(RaftConfig, dumped) == {
        "model.name": "m",
        "raft.num_cycles": 7,
        "evaluation.prompts": {"a": "b"},
    }


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("cycles: 4", "did you mean 'raft.num_cycles'"),
        ("generation: {temperature_start: 1.0}", "temperature_start and temperature_end need each other"),
        ("placement: {mode: colocate}", "placement.mode"),
    ],
)
def test_keys_of_other_systems_are_told_where_they_went(tmp_path, text, named):
    with pytest.raises(BadInput) as error:
        config.load(RaftConfig, yaml(tmp_path, text))
    assert named in str(error.value)


def run(*arguments, **variables):
    command = [sys.executable, "-m", "haloforge.commands.cli", *arguments]
    return subprocess.run(command, capture_output=True, text=True, env={**os.environ, **variables})


@pytest.mark.long
def test_config_show_has_what_a_run_would_take_from_the_environment_and_its_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    around = {"LLAMA_MODEL": "models/mine", "LLAMA_MAX_BATCH_SIZE": "3", "HALOFORGE_HOME": str(tmp_path)}
    assert 'model.name: "models/mine"  # environment variable LLAMA_MODEL' in run("config", "show", **around).stdout
    shown = run("config", "show", "--for", "sft", "--set", "model=other", **around).stdout
    assert 'model.name: "other"  # command line' in shown
    assert "training.batch_size: 3  # environment variable LLAMA_MAX_BATCH_SIZE" in shown
    begun = config.load(RaftConfig, None, {"model": "begun", "seed": 7}).model_dump(mode="json")
    (tmp_path / "old").mkdir()
    (tmp_path / "old" / output.CONFIG_FILE).write_text(json.dumps(begun))
    shown = run("config", "show", "--set", "output_dir=old", **around).stdout
    assert f"seed: 7  # run folder {tmp_path}/old" in shown
    assert 'model.name: "begun"' in shown


@pytest.mark.long
def test_config_show_validate_and_schema_answer(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # the checkout may have a runs/demo, whose values would be shown
    shown = run("config", "show", "--config", "demo.yaml", "--set", "seed=9")
    assert "seed: 9  # command line" in shown.stdout
    assert 'verifier.type: "execution"  # ' in shown.stdout
    copied = yaml(tmp_path, shown.stdout)
    assert config.load(RaftConfig, copied) == config.load(RaftConfig, config.find_config("demo.yaml"), {"seed": 9})
    copied.write_text("verifier: exection\n")
    assert "'exection'; did you mean 'execution'?" in run("config", "validate", str(copied)).stderr
    good = yaml(tmp_path, "training: {per_device_train_batch_size: 4}\n")
    assert "ok (sft)" in run("config", "validate", str(good)).stdout
    good.write_text("data: {train_fil: x}\n")
    refused = run("config", "validate", str(good), "demo.yaml")
    assert refused.returncode == 2
    assert "did you mean 'data.train_file'" in refused.stderr
    assert "demo.yaml: ok (raft)" in refused.stdout
    assert json.loads(run("config", "schema", "raft").stdout)["properties"]["raft"]
    assert run("config", "schema", "rafd").returncode == 2


def test_a_config_of_llamahome_is_one_for_sft():
    keys = ("training.batch_size", "training.max_workers", "training.max_length", "training.validation_split")
    assert best_fitting_schema(keys) is SftConfig
    assert best_fitting_schema(("raft.num_cycles", "training.batch_size")) is RaftConfig


def test_aliases_work_and_a_typed_value_is_read_as_strictly_as_a_file():
    assert parse_setting("a={b: &x {c: 1}, d: {<<: *x, e: 2}}") == ("a", {"b": {"c": 1}, "d": {"c": 1, "e": 2}})
    with pytest.raises(BadInput, match=r"--set a=2024-13-01: the value is not valid YAML"):
        parse_setting("a=2024-13-01")
