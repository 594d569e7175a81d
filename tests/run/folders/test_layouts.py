"""Whose an output folder is, and what --fresh moves."""

import json
import shutil
from contextlib import closing

import pytest

from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.run.folders import layouts
from haloforge.run.folders.output import list_named_paths, resolve_config
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.sft import Beginning, SftFolder
from tests.support.fake_runs import begun
from tests.support.trees import put_files, read_tree


@pytest.fixture(scope="module")
def finished_run(tmp_path_factory):
    path = tmp_path_factory.mktemp("finished") / "run"
    begun(path, cycles=2)
    return path


@pytest.fixture
def run(finished_run, tmp_path):
    return shutil.copytree(finished_run, tmp_path / "run", symlinks=True)


def take(folder, fresh=False):
    with folder.hold(fresh):
        pass


def test_the_layout_names_everything_that_a_run_writes(run):
    assert layouts.RAFT.list_entries(run) == sorted(run.iterdir())


@pytest.mark.parametrize("fresh", [False, True])
@pytest.mark.parametrize(
    ("kind", "name"),
    [
        (RunFolder, "final_model/model.safetensors"),
        (RunFolder, "metrics.jsonl"),
        (RunFolder, "raft_statistics.json"),
        (RunFolder, "random/seeds.txt"),
        (RunFolder, "cycle_1_update_3/notes.txt"),
        (RunFolder, ".lock"),
        (SftFolder, "logs/2026/server.log"),
        (SftFolder, "checkpoint-500/model.safetensors"),
        (SftFolder, "final_model.part/model.safetensors"),
        (SftFolder, "versions.json"),
    ],
)
def test_a_foreign_file_under_one_of_our_names_is_refused_and_nothing_is_written(tmp_path, kind, name, fresh):
    put_files(tmp_path / "out", name)
    before = read_tree(tmp_path)

    with pytest.raises(BadInput, match=f"would replace .*out/{name.partition('/')[0]}, but did not write it"):
        take(kind(tmp_path / "out"), fresh)

    assert read_tree(tmp_path) == before


@pytest.mark.parametrize("kind", [RunFolder, SftFolder])
def test_a_folder_stays_ours_after_a_start_that_ended_before_its_first_result(tmp_path, kind):
    take(kind(tmp_path))
    put_files(tmp_path, "metrics.jsonl")

    take(kind(tmp_path))


def test_one_commands_early_end_does_not_give_another_the_users_files(tmp_path):
    put_files(tmp_path, "checkpoint-500/model.safetensors")
    take(RunFolder(tmp_path))

    for fresh in (False, True):
        with pytest.raises(BadInput):
            take(SftFolder(tmp_path), fresh)


def test_the_hidden_files_that_rm_leaves_neither_block_a_folder_nor_make_it_ours(run):
    for entry in run.glob("[!.]*"):
        shutil.rmtree(entry) if entry.is_dir() and not entry.is_symlink() else entry.unlink()
    assert (run / ".lock").exists()
    RunFolder(run).require_own()

    put_files(run, "metrics.jsonl")
    with pytest.raises(BadInput, match=r"metrics\.jsonl"):
        RunFolder(run).require_own()


def test_a_run_is_ours_without_its_hidden_files(run):
    for entry in run.glob(".*"):
        entry.unlink()

    with closing(RunFolder(run)) as folder:
        folder.open()
        assert len(folder.statistics["cycles"]) == 3


def test_another_trainers_model_in_the_place_of_the_link_is_refused(run):
    (run / "final_model").unlink()
    put_files(run, "final_model/model.safetensors")

    with pytest.raises(BadInput, match="final_model"):
        take(RunFolder(run))


def test_a_copy_of_a_run_that_followed_the_link_goes_on(run, tmp_path):
    copy = shutil.copytree(run, tmp_path / "copy")
    assert not (copy / "final_model").is_symlink()

    begun(copy, cycles=3)

    assert (copy / "final_model").is_symlink()


def test_what_others_add_to_a_fine_tunings_folder_is_kept(tmp_path):
    with closing(SftFolder(tmp_path)) as folder:
        folder.open()
        folder.begin(Beginning({"identity": {"seed": 1}}, {}, {}, None, {}, []))
        folder.find_resume_point(None)
        folder.on_log({"step": 1, "train_loss": 1.0})
    put_files(tmp_path, "logs/server.log", "logs/trial/events.out.tfevents.1700000000.host.12.0")

    with closing(SftFolder(tmp_path)) as folder:
        folder.open()
        folder.find_resume_point(None)
    assert sorted(path.name for path in (tmp_path / "logs").iterdir()) == ["server.log", "trial"]

    put_files(tmp_path, "checkpoint-500/training_args.bin")
    with pytest.raises(BadInput, match="checkpoint-500"):
        take(SftFolder(tmp_path))


def test_fresh_moves_the_run_and_leaves_the_users_files(run):
    whole_run = read_tree(run)
    put_files(run, "tasks.jsonl", "src/main.py", "final_model.old/model.safetensors")

    aside = RunFolder(run).set_aside()

    assert read_tree(aside) == whole_run
    assert sorted(path.name for path in run.iterdir()) == ["final_model.old", "src", "tasks.jsonl"]


def test_fresh_leaves_a_folder_without_a_run_alone(tmp_path):
    put_files(tmp_path / "project", "src/main.py")

    assert RunFolder(tmp_path / "project").set_aside() is None
    assert list(read_tree(tmp_path)) == ["project/src/main.py"]


def test_only_fresh_lets_one_command_follow_another_in_a_folder(run):
    with pytest.raises(BadInput, match="another command"):
        take(SftFolder(run))

    take(SftFolder(run), fresh=True)

    (aside,) = run.parent.glob("run.before-*")
    assert json.loads((aside / "raft_statistics.json").read_text())["cycles"]


@pytest.mark.parametrize("given", ["run", "run/final_model", "run/cycle_1_kept.jsonl", "link", "link/README.md"])
def test_fresh_is_refused_if_it_would_move_an_input(run, given):
    (run.parent / "link").symlink_to(run / "cycle_1_final")

    with pytest.raises(BadInput, match="this command reads it"):
        RunFolder(run).require_inputs_stay([run.parent / given])


def test_fresh_is_refused_if_the_way_to_an_input_passes_through_the_runs_link(run, tmp_path):
    put_files(tmp_path, "base/config.json")
    RunFolder(run).link("final_model", tmp_path / "base")

    RunFolder(run).require_inputs_stay([tmp_path / "base", run / "tasks.jsonl"])
    with pytest.raises(BadInput, match="this command reads it"):
        RunFolder(run).require_inputs_stay([run / "final_model"])


def test_the_config_file_and_every_file_that_it_names_are_inputs(run):
    with pytest.raises(BadInput, match="this command reads it"):
        resolve_config(RaftConfig, str(run / "resolved_config.yaml"), {"output_dir": str(run)}, fresh=True)

    held_out = run / "cycle_1_kept.jsonl"
    settings = {
        "output_dir": str(run),
        "evaluation": {"prompts": {"kept": str(held_out)}},
        "generation": {"system_prompt": "no path " * 100},
    }
    assert list_named_paths(RaftConfig.model_validate(settings)) == [held_out]
