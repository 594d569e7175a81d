"""Docs of each format are read as sections."""

from __future__ import annotations

import subprocess

import pytest

from haloforge.data.docs import read_docs

FORMATS = {
    "a.md": "# Carts\n\nMake one.\n\n# Tax\n\nAdd it.\n",
    "a.rst": "Carts\n=====\n\nMake one.\n\nTax\n===\n\nAdd it.\n",
    "a.txt": "Carts\n" + "       Make one.\n" * 3 + "\nTax\n" + "       Add it.\n" * 3,
}


@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
@pytest.mark.parametrize("name", FORMATS)
def test_headings_are_found_with_any_line_ends(tmp_path, name, line_end):
    (tmp_path / name).write_text(FORMATS[name], newline=line_end)
    assert [section.title for section in read_docs([tmp_path])] == ["Carts", "Tax"]


def test_example_code_stays_as_it_is(tmp_path):
    code = "# A comment, and no heading\n\nimport shop"
    (tmp_path / "example.py").write_text(code)
    assert [(section.title, section.text) for section in read_docs([tmp_path])] == [("example.py", code)]


def write_examples(project, rules):
    for name in ("tax.py", "customers.sql", "local/settings.py"):
        file = project / "examples" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text("print(1)")
    (project / ".gitignore").write_text(rules)
    subprocess.run(["git", "init", "-q", project], check=True)
    return project / "examples"


@pytest.mark.parametrize("rules", ["*.sql\nlocal/", "examples/*\n!examples/tax.py", "*\n!*/\n!tax.py"])
@pytest.mark.parametrize("folder", ["examples", "."])
def test_what_git_ignores_in_a_folder_is_not_read_and_is_named(tmp_path, caplog, rules, folder):
    write_examples(tmp_path, rules)
    assert [section.title for section in read_docs([tmp_path / folder])] == ["tax.py"]
    assert "customers.sql" in caplog.text


def test_an_ignored_file_or_folder_is_read_if_it_is_named_itself(tmp_path):
    examples = write_examples(tmp_path, "*.sql\nlocal/")
    sections = read_docs([examples / "customers.sql", examples / "local"])
    assert [section.title for section in sections] == ["customers.sql", "settings.py"]


def test_a_folder_outside_any_repository_needs_no_git(tmp_path, monkeypatch):
    (tmp_path / "tax.py").write_text("print(1)")
    monkeypatch.setenv("PATH", "")
    assert len(read_docs([tmp_path])) == 1


def test_a_key_that_one_file_names_is_hidden_in_all(tmp_path):
    (tmp_path / "README.md").write_text('Client("made-up-4711")')
    (tmp_path / "example.py").write_text('API_KEY = "made-up-4711"')
    assert [section.text for section in read_docs([tmp_path])] == ['Client("[hidden]")', 'API_KEY = "[hidden]"']
