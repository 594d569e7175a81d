"""What a prompt shows, and what goes where it is too long."""

from __future__ import annotations

import pytest

from haloforge.data.mining.context import Context
from haloforge.data.mining.kinds import list_candidates
from haloforge.data.mining.prompts import CHARACTERS_PER_TOKEN, PromptWriter
from haloforge.data.mining.syntax import SourceFile

STEPS = "".join(f"        total += step_{n}\n" for n in range(40))
SOURCE = f'''import os
from math import (
    ceil,  # up
    floor,
)

def fee(net):
    """What the bank takes."""
    return net / 97

class Cart:
    def total(self, net):
        total = ceil(net) + fee(net)
{STEPS}        return total
'''
TESTS = "".join(
    f"class {name}:\n    def test_basic(self):\n        assert {name.lower()}\n" for name in ("Fees", "Carts")
)


def read(kind, tokens):
    file, context = SourceFile("shop.py", SOURCE, "python"), Context("python")
    functions = list(file.list_functions())
    context.add_source(file, functions)
    context.add_tests(SourceFile("shop/tests.py", "def test_basic(value):\n    return fees\n", "python"))
    context.add_tests(SourceFile("tests/test_shop.py", TESTS, "python"))
    candidate = next(one for one in list_candidates(file, functions[1], bool) if one.kind.name == kind)
    return PromptWriter("shop", context, tokens), file, candidate


def write_prompt(kind, tokens):
    writer, file, candidate = read(kind, tokens)
    return writer.write_prompt(file, candidate, ["tests/test_shop.py::Carts::test_basic[1]"])


def test_a_prompt_has_what_the_function_uses_and_its_own_test_but_no_other_body():
    text = write_prompt("function", 1024)
    for shown in ("from math import (ceil, floor)", "def fee(net): ...  # What the bank takes.", "assert carts"):
        assert shown in text
    assert "    def total(self, net):\n```" in text
    assert not any(word in text for word in ("import os", "97", "step_", "fees"))


@pytest.mark.parametrize("tokens", [150, 250])
def test_a_long_function_is_cut_around_its_gap(tokens):
    text = write_prompt("gap", tokens)
    assert len(text) <= tokens * CHARACTERS_PER_TOKEN
    assert all(shown in text for shown in ("def total(self, net):", "# MISSING", "# ..."))


def test_a_prefill_ends_where_the_wanted_code_begins():
    writer, file, function = read("function", 250)
    assert writer.write_prefill(file, function) == "```python\ndef total(self, net):"
    gap = read("gap", 250)[2]
    before = SOURCE.split("\n")[gap.lines[0] - 2].strip()
    assert writer.write_prefill(file, gap) == f"The line after `{before}` should be:\n\n```python\n"
    repair = writer.write_prefill(file, read("repair", 250)[2], "        total -= {1:\n  2}")
    assert repair == "The code `total -= {1: 2}` is wrong. It should be:\n\n```python\n"


@pytest.mark.parametrize(
    ("path", "language", "source", "shown"),
    [
        ("a.py", "python", "class A:\n    @property\n    def empty(self):\n        return 1\n    @empty.setter\n"
         "    def empty(self, to):\n        pass\n    def f(self):\n        return not self.empty\n",
         ["    @property\n    def empty(self): ..."]),
        ("a.js", "javascript", "class A {\n  picked = []\n  #n = 0\n  constructor(size) {\n    this.size = size\n  }\n"
         "  f(item) {\n    this.picked.push(item + this.#n)\n  }\n}\n",
         ["picked = []", "#n = 0", "// attributes: size", "constructor(size)"]),
        ("a.ts", "typescript", "class A {\n  private cursor: number;\n  f() {\n    return this.cursor;\n  }\n}\n",
         ["private cursor: number"]),
        ("a.py", "python", "class R:\n    def __init__(self):\n        self.cents = 1\nclass S:\n    zone: int\n"
         "class A:\n    def f(self):\n        return self.rates.cents * self.site.zone\n",
         ["class R:\n    # attributes: cents", "zone: int"]),
        ("a.go", "go", "package a\ntype R struct {\n\tcents int\n}\ntype A struct {\n\trates R\n}\n"
         "func (a A) f() int {\n\treturn a.rates.cents\n}\n", ["cents int", "rates R"]),
    ],
)  # fmt: skip
def test_a_prompt_shows_properties_and_fields_as_they_are_used(path, language, source, shown):
    file, context = SourceFile(path, source, language), Context(language)
    writer = PromptWriter("shop", context, 1024)
    functions = list(file.list_functions())
    context.add_source(file, functions)
    text = writer.write_prompt(file, next(list_candidates(file, functions[-1], bool)), [])
    assert [one for one in shown if one not in text] == [], text


def test_a_function_that_no_test_names_is_shown_with_a_test_that_notices_its_bugs():
    file = SourceFile("a.js", "function f(n) {\n  return n;\n}\n", "javascript")
    context = Context("javascript")
    writer = PromptWriter("a", context, 999)
    context.add_tests(SourceFile("t.js", 'it("runs", () => a());\nit("rejects", () => call());\n', "javascript"))
    candidate = next(list_candidates(file, next(file.list_functions()), bool))
    assert 'it("rejects"' in writer.write_prompt(file, candidate, ["t.js"], rejecting=["hooks rejects", "other"])
