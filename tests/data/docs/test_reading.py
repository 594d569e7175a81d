"""Docs of each format are read as sections."""

from __future__ import annotations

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
