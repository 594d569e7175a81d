"""A library's public names, as the sandbox finds them in the user's environment."""

from __future__ import annotations

import pytest

from haloforge.core.errors import BadInput
from haloforge.data.docs.names import infer_library, list_public_names
from haloforge.data.docs.reading import Section
from tests.support.own_library import make_project

SHAPES = '''
from os.path import join

class Base:
    def grow(self, by=1, *, units=frozenset("abc"), missing=object()):
        """Make it
        larger."""

    def _hidden(self): ...

class Circle(Base):
    @property
    def area(self): ...

class Square(Base): ...
'''


def list_names(folder, files, docs=""):
    project = make_project(folder)
    for name, text in files.items():
        (project / "spans" / name).write_text(text)
    return list_public_names("spans", [Section("Usage", docs, "README.md")], {"python": str(project)})


def test_own_names_are_listed_and_an_inherited_member_with_the_class_that_the_docs_mention(tmp_path):
    names = list_names(tmp_path, {"__init__.py": SHAPES}, docs="Make a `Circle`.")
    assert list(map(str, names)) == [
        "- Base()",
        "- Circle()",
        "- Circle.area",
        "- Circle.grow(by=1, *, units=..., missing=...): Make it larger.",
        "- Square()",
    ]


def test_all_decides_what_is_public(tmp_path):
    module = "__all__ = ['LOW', 'MIN', 'f']\nLOW = MIN = 0\ndef f(): ...\ndef g(): ..."
    assert [name.path for name in list_names(tmp_path, {"__init__.py": module})] == ["LOW", "MIN", "f"]


def test_a_package_without_names_has_those_of_its_modules(tmp_path):
    files = {"__init__.py": "", "good.py": "def f(): ...", "broken.py": "import absent", "_own.py": "def g(): ..."}
    assert [name.path for name in list_names(tmp_path, files)] == ["good.f"]


def test_the_library_is_the_one_that_the_examples_import_most():
    def infer(text):
        return infer_library([Section("Usage", text, "README.md")])

    assert infer(">>> import os\n>>> import spans as S\n>>> from spans.more import x\n>>> import numpy") == "spans"
    with pytest.raises(BadInput, match="import spans, numpy"):
        infer("import spans\nimport numpy")
