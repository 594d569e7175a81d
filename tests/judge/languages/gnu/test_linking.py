"""The libraries in a row's cflags are linked, and tests that cannot be built blame no answer."""

from __future__ import annotations

import subprocess

import pytest

from haloforge.core.errors import BadInput
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.verifiers import get_verifier

RIGHT = "int postage(int grams) { return grams <= 500 ? 2 : 5; }\n"
TESTS = "#include <assert.h>\nint weigh(int);\nint main(void) { assert(postage(weigh(3)) == 5); return 0; }\n"


@pytest.fixture(scope="module")
def gcc(folder):
    (folder / "scale.c").write_text("int weigh(int parcels) { return 250 * parcels; }\n")
    build = "gcc -fPIC -c scale.c && ar rcs libscale.a scale.o && gcc -shared scale.o -o libshared.so"
    subprocess.run(build, shell=True, cwd=folder, check=True)
    verifier = get_verifier("gcc", max_workers=1, mounts=[str(folder)])
    yield verifier
    verifier.cleanup()


def make_task(tests=TESTS, **fields):
    return parse_task({"prompt": "Write postage.", "language": "c", "tests": tests, **fields})


@pytest.mark.few(2)
@pytest.mark.parametrize("flags", ["-L{0} -lscale", "-L {0} -l scale -O2", "{0}/libscale.a", "-L{0} -lshared"])
def test_a_library_in_cflags_is_linked(gcc, folder, flags):
    result = gcc.verify(RIGHT, make_task(cflags=f"-fuse-ld=bfd {flags.format(folder)}"))
    assert result.status == "passed", (result.details, result.error)


def test_a_source_file_in_cflags_is_linked_with_an_answer_of_two_files(gcc, folder):
    task = make_task(f'#include "postage.h"\n{TESTS}', code_path="postage.c", cflags=f"{folder}/scale.c")
    result = gcc.verify(f'```c\nint postage(int grams);\n```\n\n```c\n#include "postage.h"\n{RIGHT}```', task)
    assert result.status == "passed", (result.details, result.error)


@pytest.mark.parametrize("flags", ["{0}/scale.c", "-include {0}/scale.c", "-L{0} -lscale"])
def test_a_solution_in_cflags_lets_no_answer_pass(gcc, folder, flags):
    tests = "#include <assert.h>\nint weigh(int);\nint main(void) { assert(weigh(3) == 750); }\n"
    task = make_task(tests, prompt="Write weigh.", cflags=flags.format(folder))
    with pytest.raises(BadInput, match="cflags name a solution"):
        gcc.check([task])
    assert gcc.verify("int unused;", task).status == "unknown"


@pytest.mark.parametrize(
    ("tests", "fields", "words"),
    [(TESTS, {}, "undefined.*weigh"), (TESTS.replace("== 5", "== five"), {"time_limit_s": 1}, "five")],
)
def test_tests_that_do_not_build_with_the_reference_are_refused(gcc, tests, fields, words):
    task = make_task(tests, reference=RIGHT, **fields)
    with pytest.raises(BadInput, match=f"(?s)cannot be built with its reference.*{words}"):
        gcc.check([task])
    assert gcc.verify(RIGHT, task).status == "unknown"


def test_a_reference_that_is_broken_itself_is_named(gcc, folder):
    task = make_task(reference="int postage(int grams) { return absent; }", cflags=f"{folder}/libscale.a")
    with pytest.raises(BadInput, match=r"(?s)reference solution that fails.*absent"):
        gcc.check([task])


@pytest.mark.few(1)
@pytest.mark.parametrize("language", ["c", "cpp"])
def test_tests_whose_own_library_is_not_linked_are_refused_without_a_reference(auto, language):
    tests = '#include "tally.h"\nint main(void) { return differ(postage(3), 2); }\n'
    task = make_task(tests, language=language, files={"tally.h": "int differ(int, int);\n"})
    with pytest.raises(BadInput, match=r'need differ, which "tally\.h" only declares'):
        auto.check([task])
    assert auto.verify(RIGHT, task).status == "unknown"


def test_an_answer_is_blamed_for_a_function_of_the_header_that_declares_its_own(gcc):
    tests = '#include <assert.h>\n#include "mail.h"\nint main(void) { assert(postage(weigh(3)) == 5); }\n'
    task = make_task(tests, files={"mail.h": "int postage(int);\nint weigh(int);\n"})
    gcc.check([task])
    assert gcc.verify(RIGHT, task).status == "compile_error"
