"""Languages that a few lines of config define, with real tools in real sandboxes."""

from __future__ import annotations

import shutil
from contextlib import closing

import pytest

from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.records import Case, Task
from haloforge.judge.judge import Judge
from haloforge.judge.tools.built_in import BuiltInTools
from haloforge.judge.verifiers import get_verifier
from haloforge.judge.verifiers.describing import describe_judging

CASES = [{"input": "4\n", "output": "8"}, {"input": "5\n", "output": "10"}]
AWK = {"file": "main.awk", "run": "awk -f {file}"}
TASK = Task("1", "Double it.", "my", (Case("4\n", "8"),))
C_PROGRAM = 'int main() { int n; scanf("%d", &n); printf("%d", FACTOR * n); }'


def judge(language, *answers, cache=False, **row):
    with closing(Judge("auto", {"languages": {"my": language}}, cache)) as opened:
        return opened.judge_rows({"language": "my", "tests": CASES, "completion": text, **row} for text in answers)


def write_interpreter(folder):
    """Write the interpreter of a language whose programs are factors, and return its definition."""
    (folder / "lib").mkdir(parents=True)
    (folder / "lib/times.sh").write_text('read n; echo $((n * $(cat "$1")))\n')
    (folder / "times").write_text('#!/bin/sh\nexec sh "$(dirname "$0")/lib/times.sh" "$1"\n')
    (folder / "times").chmod(0o755)
    return {"file": "main.my", "run": f"{folder}/times {{file}}", "mounts": [str(folder / "lib")]}


@pytest.mark.parametrize(
    ("language", "program", "broken"),
    [
        (AWK, "{ print $1 * FACTOR }", "runtime_error"),
        (
            {"file": "a.pl", "build": "perl -c {file}", "run": "env A=0 perl {file}"},
            "print FACTOR * <>;",
            "compile_error",
        ),
        ({"file": "a.my", "build": "gcc -x c -include stdio.h {file}", "run": "./a.out"}, C_PROGRAM, "compile_error"),
    ],
    ids=["awk", "perl", "built"],
)
def test_right_wrong_and_broken_programs_get_their_verdicts(language, program, broken):
    if not shutil.which(language.get("build", language["run"]).split()[0]):
        pytest.skip("the tool is not installed")
    results = judge(language, f"```my\n{program.replace('FACTOR', '2')}\n```", program.replace("FACTOR", "3"), "{ (")
    assert [result.status for result in results] == ["passed", "wrong_answer", broken]
    assert results[0].trust == "output"


def test_an_interpreter_sees_its_mounts_and_nothing_beside_them(tmp_path):
    language = write_interpreter(tmp_path / "team")
    (tmp_path / "team/tasks.jsonl").write_text("2")
    assert judge(language, "2")[0].success

    (tmp_path / "team/lib/times.sh").write_text(f"read n; echo $((n * $(cd {tmp_path}/team; cat tasks.jsonl)))")
    with pytest.raises(MissingTool, match=r"tasks\.jsonl: No such file"):
        judge(language, "2")


def test_an_interpreter_that_only_its_owner_may_run_works(tmp_path, monkeypatch):
    monkeypatch.setattr("haloforge.judge.sandbox.copies.SHARED_CACHE", tmp_path / "copies")
    (tmp_path / "private").write_text('#!/bin/sh\nexec awk -f "$1"\n')
    (tmp_path / "private").chmod(0o700)
    assert judge(AWK | {"run": f"{tmp_path}/private {{file}}"}, "{ print $1 * 2 }")[0].success


@pytest.mark.long
def test_a_changed_command_tool_or_mount_outdates_cached_and_stored_verdicts(tmp_path, home):
    language = write_interpreter(tmp_path / "team")

    def describe():
        return describe_judging("auto", {"languages": {"my": language}}, [TASK], tmp_path / "out.jsonl")

    def append(name):
        with (tmp_path / "team" / name).open("a") as file:
            file.write("# changed\n")

    judge(language, "2", cache=True)
    assert judge(language, "2", cache=True)[0].cached
    for change in (
        lambda: append("times"),
        lambda: append("lib/times.sh"),
        lambda: language.update(run=language["run"] + " --fast"),
    ):
        before = describe()
        change()
        assert before.find_changes(describe()).details == {"packages": ["languages.my"]}
        assert not judge(language, "2", cache=True)[0].cached


def test_a_language_that_no_task_is_in_changes_no_record(tmp_path):
    with_language = describe_judging("auto", {"languages": {"other": AWK}}, [TASK], tmp_path / "out.jsonl")
    assert with_language == describe_judging("auto", {}, [TASK], tmp_path / "out.jsonl")


def test_the_same_interpreter_in_another_jobs_working_directory_is_no_change(tmp_path):
    first, second = (write_interpreter(tmp_path / f"working_dir_files/_ray_pkg_{n}/team") for n in (1, 2))

    def describe(language):
        return describe_judging("auto", {"languages": {"my": language}}, [TASK], tmp_path / "out.jsonl")

    assert describe(first) == describe(second)


@pytest.mark.parametrize(
    ("language", "words"),
    [
        (AWK | {"run": "no-such-tool {file}"}, "language my needs no-such-tool, absent on this node"),
        (AWK | {"build": "/no/such/compiler {file}"}, "needs /no/such/compiler, absent"),
        (AWK | {"mounts": ["/no/such/folder"]}, "needs /no/such/folder, absent"),
    ],
)
def test_a_missing_tool_or_mount_is_named_and_no_reference_is_blamed(language, words):
    with pytest.raises(MissingTool, match=words):
        judge(language, "1", reference="{ print $1 * 2 }")


def test_a_tool_that_cannot_start_in_the_sandbox_is_named(tmp_path):
    language = write_interpreter(tmp_path / "team")
    (tmp_path / "team/times").write_text("#!/no/such/shell\n")
    with pytest.raises(MissingTool, match=r"times does not start in the sandbox.*languages\.my\.mounts"):
        judge(language, "2", reference="2")


READS_PROGRAM = "import sys\nnumber = int(input())\nfactor = open(sys.argv[1]).read()\n"


def write_script(folder, text, **commands):
    """Write an interpreter in Python, with a module and a table beside it that the sandbox does not see."""
    (folder / "words.py").write_text("")
    (folder / "table.txt").write_text("")
    (folder / "times.py").write_text(text)
    commands = {key: command.replace("TIMES", f"python3 {folder}/times.py") for key, command in commands.items()}
    return {"file": "main.my", "mounts": [str(folder / "times.py")], **commands}


@pytest.mark.parametrize(
    ("script", "commands", "words"),
    [
        ("import words", {"run": "TIMES {file}"}, "No module named 'words'"),
        ("import words", {"run": "sh -c 'TIMES {file} | sort'"}, "No module named 'words'"),
        ("import words", {"build": "TIMES {file}", "run": "./main"}, "No module named 'words'"),
        ("import words", {"build": "cp {file} built", "run": "TIMES built"}, "No module named 'words'"),
        (f"{READS_PROGRAM}open(sys.path[0] + '/table.txt')", {"run": "TIMES {file}"}, "No such file"),
        ("", {"run": "sh -c 'no-such-tool {file} | sort'"}, "no-such-tool: .*not found"),
        ("", {"run": "bash -c 'awk -f {file} | no-such-tool | sort'"}, "no-such-tool: .*not found"),
    ],
)
def test_a_language_in_which_no_program_can_run_is_refused(tmp_path, script, commands, words):
    with pytest.raises(MissingTool, match=rf"(?s)does not start in the sandbox.*{words}.*languages\.my\.mounts"):
        judge(write_script(tmp_path, script, **commands), "2")


@pytest.mark.parametrize(
    "script",
    [
        f"{READS_PROGRAM}print(number * int(factor))",
        f"{READS_PROGRAM}print('times 1.0', file=sys.stderr)\nprint(number * int(factor.strip() or 0))",
        f"{READS_PROGRAM}print(number * int(factor)) if factor.strip() else sys.exit('main: not found')",
    ],
)
def test_an_interpreter_may_reject_an_empty_program_or_talk(tmp_path, script):
    assert judge(write_script(tmp_path, script, run="TIMES {file}"), "2")[0].success


def test_a_passing_reference_shows_that_a_language_starts(tmp_path):
    script = "import sys\ntry: print(int(input()) * int(open(sys.argv[1]).read()))\nexcept Exception: sys.exit('error')"
    assert judge(write_script(tmp_path, script, run="TIMES {file}"), "2", reference="2")[0].success


@pytest.mark.parametrize(
    "row",
    [
        {"tests": "assert twice(4) == 8"},
        {"tests": "int main() { return 0; }"},
        {"tests": None, "tests_kind": "compile_only"},
    ],
)
def test_tests_that_are_no_cases_are_refused(row):
    with pytest.raises(BadInput, match="a task in my needs cases of input and output"):
        judge(AWK, "1", **row)


def test_a_row_in_an_unknown_language_is_told_how_to_define_it():
    with pytest.raises(BadInput, match=r"(?s)cannot judge lua.*languages:\n    lua: \{file: main\.lua, run: "):
        Judge().judge_rows([{"language": "lua", "tests": CASES, "completion": "1"}])


@pytest.mark.parametrize(
    ("name", "fields", "words"),
    [
        ("py", {}, "means Python, which is built in"),
        ("My Lang", {}, "one word in lower case"),
        ("my", {"file": "src/main.my"}, "without a folder"),
        ("my", {"run": ""}, "expected a command"),
        ("my", {"run": "awk '{file}"}, "No closing quotation"),
        ("my", {"run": "awk -f {source}"}, "the only placeholder is"),
        ("my", {"run": "awk"}, "does not name the answer's file"),
        ("my", {"run": "awk -f {file} | sort"}, "no shell runs it"),
        ("my", {"run": "A=1 awk -f {file}"}, "write env A=1"),
        ("my", {"run": "./{file}"}, "an interpreter or a compiler"),
        ("my", {"mounts": ["/"]}, "needs for itself"),
    ],
)
def test_an_invalid_definition_is_refused(name, fields, words):
    with pytest.raises(BadInput, match=words):
        get_verifier("auto", languages={name: AWK | fields})


def test_the_tool_run_runs_programs_in_the_language():
    with closing(BuiltInTools({"languages": {"my": AWK}})) as tools:
        tools.check("run", TASK)
        assert tools.bind("run", TASK)("{ print $1 + 1 }", "6") == "7"
