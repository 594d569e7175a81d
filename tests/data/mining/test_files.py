"""What of a project is copied, and what never is."""

from __future__ import annotations

import subprocess

import pytest

from haloforge.core.errors import BadInput
from haloforge.judge.kinds.project import files
from haloforge.judge.kinds.project.files import list_project_files


def write(folder, *names, text="x"):
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def git(folder, *words):
    subprocess.run(["git", "-C", folder, *words], check=True, capture_output=True)


@pytest.mark.parametrize("repository", ["none", "its own", "above", "ignores all of it"])
def test_nothing_that_git_ignores_is_copied(repository, tmp_path):
    project = tmp_path / "calc"
    write(project, "calc.py", "tests/table.dat", "secrets.yaml", "conf/local_settings.py", "htmlcov/a.html", ".env")
    write(project, ".gitignore", text="secrets.yaml\r\nhtmlcov/\n")
    write(project, "conf/.gitignore", text="local_*\n")
    if repository != "none":
        git(project if repository == "its own" else tmp_path, "init")
    if repository == "ignores all of it":
        write(tmp_path, ".gitignore", text="calc/\n")
    assert list_project_files(project).copied == [".gitignore", "calc.py", "conf/.gitignore", "tests/table.dat"]


def test_a_repository_inside_keeps_its_own_rules(tmp_path):
    write(tmp_path, "inner/a.py", "inner/key.json")
    git(tmp_path, "init")
    git(tmp_path / "inner", "init")
    write(tmp_path, "inner/.git/info/exclude", text="key.json\n")
    assert list_project_files(tmp_path).copied == ["inner/a.py"]


def test_only_links_to_what_is_copied_are_kept(tmp_path):
    project = tmp_path / "calc"
    write(tmp_path, "outside/key.json", "calc/data/a.json", "calc/secret.json")
    write(project, ".gitignore", text="secret.json\n")
    links = {"file": "../outside/key.json", "folder": "../outside", "ignored": "secret.json", "loop": "loop"}
    for name, target in {**links, "inner": "data/a.json"}.items():
        (project / name).symlink_to(target)
    assert list_project_files(project).copied == [".gitignore", "data/a.json", "inner"]


def test_a_tracked_folder_that_became_a_link_is_not_followed(tmp_path):
    project = tmp_path / "calc"
    write(project, "a.py", "conf/key.json")
    git(project, "init")
    git(project, "add", ".")
    (project / "conf").rename(tmp_path / "conf")
    (project / "conf").symlink_to(tmp_path / "conf")
    assert list_project_files(project).copied == ["a.py"]


def test_environments_builds_and_earlier_tasks_stay_out_without_being_ignored(tmp_path):
    write(tmp_path, "a.py", "py/pyvenv.cfg", "py/lib/b.py", "build/lib/a.py", "tool/build/__init__.py", "rows.jsonl")
    write(tmp_path, "train.jsonl", text='{"prompt": "", "tests_kind": "project"}\n')
    assert list_project_files(tmp_path).copied == ["a.py", "rows.jsonl", "tool/build/__init__.py"]


def test_key_files_stay_out_unless_git_tracks_them(tmp_path):
    write(tmp_path, "secrets.py", "tokens.json", "ca.pem", "credentials.json", "deploy/id_rsa", "conf/tls.key")
    write(tmp_path, "server.pem", "tests/client.pem", text="-----BEGIN PRIVATE KEY-----")
    git(tmp_path, "init")
    git(tmp_path, "add", "tests")
    assert list_project_files(tmp_path).copied == ["ca.pem", "secrets.py", "tests/client.pem", "tokens.json"]


def test_a_project_past_the_limit_is_refused_with_its_largest_folders(tmp_path, monkeypatch):
    monkeypatch.setattr(files, "MAX_PROJECT_BYTES", 1000)
    write(tmp_path, "videos/a", "videos/b", text="x" * 900)
    write(tmp_path, "a.py", text="x" * 200)
    with pytest.raises(BadInput, match=r"most is in videos \(90%\), a.py \(10%\)"):
        list_project_files(tmp_path)
