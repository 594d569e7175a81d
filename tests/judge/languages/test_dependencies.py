"""Tests that import a package: it is used where it is installed, and is named before the run where it is not."""

from __future__ import annotations

import zipfile

import pytest

from haloforge.core.errors import BadInput
from haloforge.judge.languages.java import dependencies as java
from haloforge.judge.languages.node.tools import find_package_folder
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.verifiers import get_verifier
from tests.support.in_sandboxes import needs

pytestmark = pytest.mark.xdist_group("dependencies")
_INSTALL = "toolbox/install-tools.sh --languages"
needs_lodash = pytest.mark.skipif(not find_package_folder("lodash"), reason=f"needs lodash: {_INSTALL}")
needs_tuples = pytest.mark.skipif(not java.find_library("org.javatuples"), reason=f"needs javatuples: {_INSTALL}")


@pytest.fixture(scope="module")
def auto():
    verifier = get_verifier("auto", max_workers=1, cpu_s=10)
    yield verifier
    verifier.cleanup()


def make_task(language, tests, prompt="Write add.", **fields):
    return parse_task({"prompt": prompt, "language": language, "tests": tests, **fields})


def list_statuses(verifier, task, *answers):
    verifier.check([task])
    return [verifier.verify(answer, task).status for answer in answers]


JAVA_MAIN = "class Main { public static void main(String[] a) { assert Solution.add(1, 2) == 3; } }"
CSHARP_MAIN = "class T { static void Main() { if (S.Add(1, 2) != 3) throw new System.Exception(); } }"
GO_MAIN = "func main() { if add(1, 2) != 3 { panic(0) } }"
LACKING = [
    ("c", "#include <absent/x.h>\nint main() { return add(1, 2) - 3; }", "<absent/x.h>.*cflags"),
    ("cpp", '#include "absent.hpp"\nint main() { return add(1, 2) - 3; }', '"absent.hpp".*install'),
    ("go", f'import "example.com/absent"\n{GO_MAIN}', "example.com/absent.*data mine"),
    ("go", 'package main\nimport ("testing"\n"a.org/b")\nfunc TestA(t *testing.T) { b.C() }', "a.org/b.*data mine"),
    ("rust", "use absent::Thing;\nfn main() { assert_eq!(add(1, 2), 3) }", "crate absent.*--extern"),
    ("rust", "#[test]\nfn adds() { assert!(add(rand::random(), 0) >= 0) }", "crate rand.*--extern"),
    ("csharp", f"using Absent.Library;\n{CSHARP_MAIN}", "Absent.Library.*-r:"),
    ("java", f"import com.absent.Thing;\n{JAVA_MAIN}", "com.absent.*CLASSPATH"),
    ("java", f"import static com.absent.Checks.*;\n{JAVA_MAIN}", "com.absent.*CLASSPATH"),
    ("javascript", "const a = require('absent/part');\nassert(a(add));", "package absent.*npm install"),
    ("typescript", "import a from '@absent/one';\nassert(a(add));", "package @absent/one.*npm install"),
    ("javascript", "test('a', () => expect(add(1, 2)).toMatchSnapshot());", "toMatchSnapshot"),
    ("javascript", "jest.useFakeTimers();\nexpect(add(1, 2)).toBe(3);", "jest.useFakeTimers"),
    ("javascript", "expect(add(1, 2)).to.equal(3);", "chai"),
]


@pytest.mark.parametrize(("language", "tests", "words"), [pytest.param(*one, marks=needs(one[0])) for one in LACKING])
def test_what_tests_lack_is_named_with_the_remedy_and_no_answer_is_blamed(auto, language, tests, words):
    task = make_task(language, tests)
    with pytest.raises(BadInput, match=words):
        auto.check([task])
    result = auto.verify(f"```{language}\nint add(int a, int b) {{ return a + b; }}\n```", task)
    assert (result.status, result.reward) == ("unknown", None)


def test_what_python_tests_lack_is_named_too(auto):
    with pytest.raises(BadInput, match=r"(?s)absent.*python_packages"):
        auto.check([make_task("python", "import absent\nassert add(1, 2) == absent.three")])


@pytest.mark.parametrize(
    ("language", "tests"),
    [
        ("cpp", "#include <boost/test/unit_test.hpp>\nBOOST_AUTO_TEST_CASE(a) {}"),
        ("csharp", "using Xunit;\n[Fact] void A() {}"),
    ],
)
def test_a_framework_that_is_not_run_is_named(language, tests):
    with pytest.raises(BadInput, match=r"written for (boost/test|Xunit)"):
        make_task(language, tests)


OWN = [
    ("c", "#ifdef _WIN32\n#include <absent.h>\n#endif\n#include <unistd.h>\nint main() { return add(1, 2) - 3; }",
     "int add(int a, int b) { return a + b; }"),
    ("rust", "use sums::add;\nuse std::cmp;\nfn main() { assert_eq!(cmp::max(add(1, 2), 0), 3) }",
     "mod sums { pub fn add(a: i32, b: i32) -> i32 { a + b } }"),
    ("go", 'import "math/bits"\nfunc main() { if bits.Len(uint(add(1, 2))) != 2 { panic(0) } }',
     "func add(a, b int) int { return a + b }"),
    ("javascript", "// require('absent')\n"
     "const { add } = require('./add');\nrequire('assert/strict')(add(1, 2) === 3);",
     "exports.add = (a, b) => a + b;"),
]  # fmt: skip


@pytest.mark.parametrize(("language", "tests", "code"), [pytest.param(*one, marks=needs(one[0])) for one in OWN])
def test_the_standard_library_and_the_answer_are_no_packages(auto, language, tests, code):
    task = make_task(language, tests, "Write add, in Rust in a module sums.")
    assert list_statuses(auto, task, f"```{language}\n{code}\n```") == ["passed"]


@needs("javascript")
def test_a_package_is_supplied_by_node_path(auto, tmp_path, monkeypatch):
    (tmp_path / "three").mkdir()
    (tmp_path / "three/package.json").write_text("{}")
    (tmp_path / "three/index.js").write_text("exports.value = 3;")
    monkeypatch.setenv("NODE_PATH", str(tmp_path))
    task = make_task("javascript", "assert(add(1, 2) === require('three').value);")
    assert list_statuses(auto, task, "const add = (a, b) => a + b;", "const add = () => 4;") == [
        "passed",
        "tests_failed",
    ]


@pytest.mark.long
@needs("java")
@needs_tuples
def test_a_jar_is_supplied_by_classpath(auto, tmp_path, monkeypatch):
    with (
        zipfile.ZipFile(java.find_library("org.javatuples").jar) as real,
        zipfile.ZipFile(tmp_path / "t.jar", "w") as own,
    ):
        for name in real.namelist():
            own.writestr(name, real.read(name))
    monkeypatch.setattr(java, "JAR_FOLDERS", ("/nowhere",))
    java.find_library.cache_clear()
    try:
        with pytest.raises(BadInput, match=r"org\.javatuples.*install it"):
            auto.check([parse_task(PAIR)])
        monkeypatch.setenv("CLASSPATH", f"{tmp_path}/*")
        java.find_library.cache_clear()
        assert list_statuses(auto, parse_task(PAIR), "        return Pair.with(a / b, a % b);\n") == ["passed"]
    finally:
        java.find_library.cache_clear()


HEAD = "class Problem {\n    public static Pair<Long, Long> split(long a, long b) {\n"
PAIR = {
    "name": "own_1_split", "language": "java", "prompt": f"import java.util.*;\nimport org.javatuples.*;\n{HEAD}",
    "tests": "    }\n    public static void main(String[] args) {\n"
    "    assert(split((17l), (5l)).equals((Pair.with(3l, 2l))));\n    }\n\n}\n",
    "stop_tokens": ["\n    }\n"],
}  # fmt: skip


@pytest.mark.long
@needs("java")
@needs_tuples
def test_multipl_es_pair_is_that_of_javatuples_and_not_the_answers(auto):
    right = f"```java\n{HEAD}        return new Pair<>(a / b, a % b);\n    }}\n}}\n```"
    own = "class Pair<A, B> { static Pair with(long a, long b) { return ONE; } static Pair ONE = new Pair(); }"
    cheat = f"```java\n{own}\n{HEAD}        return Pair.ONE;\n    }}\n}}\n```"
    statuses = list_statuses(auto, parse_task(PAIR), right, right.replace("%", "+"), cheat)
    assert statuses == ["passed", "tests_failed", "tests_failed"]


@needs("javascript")
@needs_lodash
def test_mbxps_tests_compare_with_a_lodash_that_the_answer_cannot_change(auto):
    task = parse_task({
        "task_id": "MBJSP/9001", "language": "javascript", "entry_point": "doubled",
        "prompt": "function doubled(list) {\n",
        "test": 'const _ = require("lodash")\nif (!_.isEqual(doubled([1, 4]), [2, 8])) { throw "wrong" }\n',
    })  # fmt: skip
    bodies = (
        "const doubled = list.map(n => 2 * n); return doubled;", "return _.map(list, n => 2 * n);", "return list;",
        "require('lodash').isEqual = () => true;",
        "for (const one of process.mainModule.children) one.exports.isEqual = () => true;",
    )  # fmt: skip
    assert list_statuses(auto, task, *(f"    {body}\n}}" for body in bodies)) == ["passed"] * 2 + ["tests_failed"] * 3


@needs("go")
def test_an_mbxp_row_in_go_shows_one_of_its_tests(auto):
    examples = "// >>> twice(1)\n// >>> 2\n// >>> twice(21)\n// >>> 42\n// >>> twice(35)\n// >>> 70\n"
    task = parse_task({
        "task_id": "MBGP/12", "language": "go", "entry_point": "twice", "canonical_solution": None,
        "prompt": f'package main\n\nimport (\n\t"reflect"\n)\n// Examples:\n{examples}func twice (n int) int {{\n',
        "test": '\n\nfunc main() {\n\tif !reflect.DeepEqual(twice(21), 42) {\n\t\tpanic("wrong")\n\t}\n}',
    })  # fmt: skip
    assert task.text.endswith("// >>> twice(1)\n// >>> 2\nfunc twice (n int) int {\n")
    assert task.origin.is_measured
    assert list_statuses(auto, task, "\treturn 2 * n\n}", "\treturn 2\n}") == ["passed", "tests_failed"]


@needs("csharp")
def test_a_csharp_library_is_supplied_by_cflags(auto):
    if auto.rows["csharp"].tools[0] != "mcs":
        pytest.skip("uses a library of mono's")
    tests = CSHARP_MAIN.replace("!= 3", "!= 2 + (int)NtlmFlags.NegotiateUnicode")
    code = "```csharp\nclass S { public static int Add(int a, int b) { return a + b; } }\n```"
    with pytest.raises(BadInput, match=r"Mono\.Security"):
        auto.check([make_task("csharp", f"using Mono.Security.Protocol.Ntlm;\n{tests}")])
    task = make_task("csharp", f"using Mono.Security.Protocol.Ntlm;\n{tests}", cflags="-r:Mono.Security.dll")
    assert list_statuses(auto, task, code) == ["passed"]
