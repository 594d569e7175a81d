"""Text that no program is, in lengths that an answer may have: what reads it takes time in proportion to its length."""

from __future__ import annotations

import gc
import time
from contextlib import suppress

import pytest

from haloforge.core.records import Task
from haloforge.judge.answers.assemble import assemble_program
from haloforge.judge.answers.detect import detect_language, detect_main_language
from haloforge.judge.answers.extract import extract_code
from haloforge.judge.answers.final_answer import find_final_answer
from haloforge.judge.verifiers.builds import Unit
from haloforge.judge.verifiers.builds.rows import EVERY_LANGUAGE
from haloforge.judge.verifiers.harness import HarnessSecret, UnsupportedTests
from tests.hostile import attacks
from tests.support.in_sandboxes import absent

LENGTH, AT_ONCE_S = 20_000, 0.1
"""CPU time below which nobody asks how it grows."""
UNITS = (
    " ", "\n", "\t", " \n", "`", "```\n", "<", '"', "'", "/*", "//\\\n", "{", "}", "({", "{}", "\\", "#include",
    "#include <a>\n", "#define a\n", "fn ", "fn a(){", "using ", "using A;\n", "import ", "package", "operator ",
    "static ", "a,\n", "func a\n", "auto ", "std::", 'r#"', 'R"(', '$"{', "namespace a{", "class a{", "mod a{",
    "extern {", "#[", "if let ", "<think>", "int a(", 'asm"',
    "_a", "```a", "```c\n/*\n```\n", "```py\na = 1\n```\n", "~~~\n", "</s>", "</think>",
)  # fmt: skip
TEXTS = {unit: (unit * LENGTH)[:LENGTH] for unit in UNITS}
TEXTS["all of them"] = ("int a;\n" + "".join(UNITS) * LENGTH)[:LENGTH]
TESTS = {attacks.ADD[suffix][0]: attacks.ADD[suffix] for suffix in attacks.ADD}
TESTS["go, a main"] = ("go", "append_main", "func main() { if Add(1, 2) != 3 { panic(0) } }\n")
TESTS["go, one file"] = ("go", "append_go_test", "func TestA(t *testing.T) { Add(1, 2) }\n")
TESTS["rust, a main"] = ("rust", "append_main", "fn main() { assert_eq!(add(1, 2), 3) }\n")


def timed(ready, *arguments):
    """Without the collector of garbage, which looks at all that earlier tests have loaded."""
    gc.disable()
    start = time.process_time()
    try:
        ready(*arguments)
        return time.process_time() - start
    finally:
        gc.enable()


def grows_too_fast(ready, text, *others):
    """Whether four times the text takes more than eight times as long, each time that it is tried.

    A square would take sixteen times as long. Both texts end alike, because a line's end decides how it is read.
    """
    quarter = text[: text.rindex(text[-1], 0, len(text) // 4) + 1]
    for _ in range(3):
        took = timed(ready, text, *others)
        if took <= AT_ONCE_S or took <= 8 * timed(ready, quarter, *others):
            return False
    return True


def extracted(text):
    extract_code(text)
    extract_code(f"```cpp\n{text}\n```\n```\n{text}", "cpp", ("add",))


def driven(text, tests, as_it_stands):
    language, kind, code = TESTS[tests]
    task = Task("p", "p", language, tests=code, tests_kind=kind, entry_point="add")
    with suppress(UnsupportedTests):
        drive = EVERY_LANGUAGE[language].drive
        assert drive
        drive(assemble_program(text, task, as_it_stands=as_it_stands), HarnessSecret())


def built(text, language):
    row = EVERY_LANGUAGE[language]
    row.build(Unit("main", {"main": text}, link=row.has_entry(text)))


@pytest.mark.few(1)
@pytest.mark.parametrize("unit", TEXTS)
def test_nothing_takes_long_over_text_of_any_kind(unit):
    text = "int add(int a) {}\n" + TEXTS[unit]
    bad = [
        function.__name__
        for function in (extracted, detect_language, detect_main_language)
        if grows_too_fast(function, text)
    ]
    for tests, (language, *_) in TESTS.items():
        if not absent(language):
            bad += [
                f"{tests}, as it stands: {whole}"
                for whole in (True, False)
                if grows_too_fast(driven, text, tests, whole)
            ]
            bad += [f"{tests}, built"] if grows_too_fast(built, text, language) else []
    assert bad == []


@pytest.mark.parametrize(
    "unit", ["\\boxed{", "\\boxed{1} or ", "answer: ", "Question: ", "\n", " ", "#### ", "$$", "*"]
)
def test_a_final_answer_is_found_in_linear_time(unit):
    assert not grows_too_fast(find_final_answer, unit * (10 * LENGTH // len(unit)))
