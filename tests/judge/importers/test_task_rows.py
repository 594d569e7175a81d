import json

import pytest
from typer.testing import CliRunner

from haloforge.core.errors import BadInput
from haloforge.core.records import Turn
from haloforge.judge.importers.columns import narrow_to_own_rows
from haloforge.judge.importers.field_use import FieldReport
from haloforge.judge.importers.spreadsheets import import_spreadsheet
from haloforge.judge.kinds import list_kinds
from haloforge.judge.kinds.record import Kind
from haloforge.judge.tasks.prompts import parse_task, read_prompts
from haloforge.judge.tasks.writing import format_prompt_row
from tests.support.cli import app
from tests.support.set_rows import FUNCTION_ROWS, PROGRAM_ROWS

CASES = [{"input": "4", "output": "8"}]
MAPPING = {"prompt": "input", "answer": "target"}


def write(path, *rows):
    path.parent.mkdir(exist_ok=True)
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))
    return path


def describe(tmp_path, *rows, **options):
    report = FieldReport()
    read_prompts(write(tmp_path / "t.jsonl", *rows), report=report, **options)
    return [line.partition("t.jsonl: ")[2] for line in report.lines()]


def test_the_report_says_which_field_became_what(tmp_path):
    first = {"question": "Double.", "unit_tests": [CASES[0] | {"why": "2 * 4"}], "author": "Ada", "note": ""}
    second = {"question": "Halve.", "unit_tests": CASES, "author": "Bo", "reference": "a", "canonical_solution": "b"}
    assert describe(tmp_path, first, second) == [
        "question → prompt, unit_tests → tests, reference (1 of 2 rows)",
        "author, tests.why (1 of 2 rows), canonical_solution (1 of 2 rows)",
    ]


def test_without_a_report_the_unread_fields_are_logged(tmp_path, caplog):
    caplog.set_level("INFO")
    read_prompts(write(tmp_path / "t.jsonl", {"prompt": "Double.", "tests": CASES, "author": "Ada"}))
    assert "t.jsonl: author" in caplog.text


def test_a_field_that_a_sets_reader_replaces_or_drops_is_unread(tmp_path):
    row = {"text": "Add.", "code": "def f(): pass", "test_list": ["assert f()"], "challenge_test_list": ["assert 0"]}
    assert describe(tmp_path, row) == [
        "text → prompt, code → solution to learn from, test_list → tests",
        "challenge_test_list",
    ]


@pytest.mark.parametrize(
    "row",
    [
        *(make([("1", "2")]) for make in PROGRAM_ROWS.values()),
        *(make("f", [([1], 2)]) for make in FUNCTION_ROWS.values()),
    ],
)
def test_every_public_format_says_where_its_tests_were(tmp_path, row):
    assert "tests" in describe(tmp_path, row)[0].replace("→ files", "→ tests")


def test_mapped_columns_give_the_task_of_the_rewritten_row():
    assert parse_task({"input": "1 + 1?", "target": "2"}, columns=MAPPING) == parse_task(
        {"prompt": "1 + 1?", "answer": "2"}
    )


def test_a_mapping_overrules_the_fields_that_would_be_guessed(tmp_path):
    row = {"prompt": "Wrong.", "input": "Right?", "answers": ["no"], "target": "yes", "language": "python"}
    task = parse_task(row, columns=MAPPING)
    assert (task.text, task.solution.answers) == ("Right?", ("yes",))
    assert describe(tmp_path, row, columns=MAPPING) == ["input → prompt, target → answer, language", "prompt, answers"]


def test_a_mapped_prompt_keeps_the_rules_of_its_set_and_mapped_tests_do_not():
    row = PROGRAM_ROWS["APPS"]([("1", "2")]) | {"short": "Short.", "mine": CASES}
    asked = parse_task(row, columns={"prompt": "short"})
    assert (asked.text, asked.graded_as) == ("Short.", "APPS")
    tested = parse_task(row, columns={"tests": "mine"})
    assert (tested.cases[0].stdin, tested.graded_as) == ("4", "")


def test_a_column_that_is_mapped_to_nothing_is_only_metadata():
    row = {
        "prompt": "Double.",
        "tests": CASES,
        "context": "The key is 8.",
        "hidden_tests": CASES * 2 + [{"input": "1"}],
    }
    task = parse_task(row, columns={"context": "", "hidden_tests": ""})
    assert (task.text, task.metadata["context"]) == ("Double.", "The key is 8.")


def test_a_reward_function_gets_a_mapped_column_under_both_names():
    task = parse_task({"input": "1 + 1?", "target": "2"}, keep_unread="all", columns=MAPPING)
    assert (task.text, task.metadata["target"], task.metadata["answer"]) == ("1 + 1?", "2", "2")


@pytest.mark.parametrize(
    ("columns", "said"),
    [({"target": "answer"}, "no field 'target'"), ({"reference": "gold"}, "no row of .* has 'gold'")],
)
def test_a_mapping_that_cannot_apply_is_refused(tmp_path, columns, said):
    with pytest.raises(BadInput, match=said):
        read_prompts(write(tmp_path / "t.jsonl", {"prompt": "1 + 1?", "answer": "2"}), columns=columns)


def test_a_file_that_needs_no_mapping_is_read_beside_one_that_does(tmp_path):
    own = write(tmp_path / "own.jsonl", {"prompt": "Double.", "tests": CASES})
    foreign = write(tmp_path / "foreign.jsonl", {"input": "1 + 1?", "target": "2"})
    assert [task.tests_kind for task in read_prompts([own, foreign], columns=MAPPING)] == ["stdio", "answers"]


def test_each_of_several_files_has_its_own_folder(tmp_path):
    row = {"prompt": "Which?", "database": "d.sql", "reference": "SELECT 1"}
    files = [write(tmp_path / name / "t.jsonl", row) for name in ("north", "south")]
    for file in files:
        file.with_name("d.sql").write_text(f"CREATE TABLE {file.parent.name}(a);")
    north, south = read_prompts([*files, files[0]])
    assert ("north(a)" in north.text, "south(a)" in south.text) == (True, True)


def test_one_id_in_two_files_is_refused_unless_ids_are_generated(tmp_path):
    files = [write(tmp_path / f"{n}.jsonl", {"id": 1, "prompt": f"{n} + 0?", "answer": n}) for n in (1, 2)]
    with pytest.raises(BadInput, match=r"2.jsonl, line 1: id '1' is also that of .*1.jsonl, line 1.*--column id="):
        read_prompts(files)
    assert len(read_prompts(files, columns={"id": ""})) == 2


def test_the_commands_take_several_files_and_a_mapping(tmp_path):
    files = [str(write(tmp_path / f"{n}.jsonl", {"input": f"{n} + 0?", "target": n, "by": "Ada"})) for n in (1, 2)]
    options = ["--column", "prompt=input", "--column", "answer=target"]
    stats = CliRunner().invoke(app, ["data", "stats", *files, *options]).output
    assert "fields of 2.jsonl: input → prompt, target → answer\nunread in 2.jsonl: by" in stats

    CliRunner().invoke(app, ["data", "split", *files, *options, "--held-out", "0.5"])
    assert len(read_prompts([tmp_path / "train.jsonl", tmp_path / "heldout.jsonl"])) == 2


@pytest.mark.parametrize("keep_unread", [False, "all"])
def test_the_model_sees_system_and_context_once(keep_unread):
    row = {"prompt": "Whose piano?", "system": "Be brief.", "context": "It is Ada's.", "answer": "Ada"}
    task = parse_task(row, keep_unread=keep_unread)
    assert task.conversation == (Turn("system", "Be brief."), Turn("user", "Whose piano?\n\nIt is Ada's."))
    assert parse_task(format_prompt_row(task), keep_unread=keep_unread).conversation == task.conversation


def test_a_stored_form_gives_back_the_prompt_and_the_id_without_them(tmp_path):
    bare = {"prompt": "Whose piano?", "answer": "Ada"}
    file = write(tmp_path / "t.jsonl", bare | {"system": "Be brief.", "context": "It is Ada's."})
    (task,) = read_prompts(file, hidden=["system", "context"])
    assert (task.conversation, task.id) == (parse_task(bare).conversation, parse_task(bare).id)


def test_few_shot_is_written_by_its_name_and_keeps_the_generated_id():
    task = parse_task({"prompt": "Double.", "tests": CASES, "help": "Hint."})
    assert format_prompt_row(task)["few_shot"] == [{"role": "user", "content": "Hint."}]
    assert task.id == "1dea33a564f79592"


def test_a_copy_of_tests_that_a_sets_reader_rewrites_is_no_further_test():
    tests = "}\n\nfn main() {\n    assert_eq!(f(), 1);\n}\n"
    row = {"name": "f", "language": "rs", "prompt": "fn f() -> i32 {\n", "tests": tests, "stop_tokens": ["\n}"]}
    assert parse_task(row | {"test": tests}).tests == parse_task(row).tests
    with pytest.raises(BadInput, match="no answer would be tried on"):
        parse_task(row | {"test": tests.replace("1", "2")})


@pytest.mark.parametrize("keep_unread", [False, True])
@pytest.mark.parametrize("ending", [[], [{"role": "assistant", "content": " "}]])
def test_a_reference_episode_without_an_answer_is_refused(ending, keep_unread):
    call = {"role": "assistant", "tool_calls": [{"name": "add", "arguments": {}}]}
    episode = [call, {"role": "tool", "content": "2"}, *ending]
    for reference in (episode, json.dumps(episode)):
        with pytest.raises(BadInput, match="no final answer"):
            parse_task({"prompt": "1 + 1?", "answer": "2", "reference": reference}, keep_unread=keep_unread)


def test_a_mapping_overrules_the_guesses_in_a_spreadsheet(tmp_path):
    (file := tmp_path / "q.csv").write_text(
        "Question,Asked As,SQL,Gold\nWho is it?,Name?,SELECT a FROM t,SELECT b FROM t\n"
    )
    ((_, row),) = import_spreadsheet(file, ["t"], {"prompt": "Asked As", "reference": "SQL"})
    assert (row["prompt"], row["reference"]) == ("Name?", ["SELECT a FROM t"])


def test_a_new_kind_gets_its_fields_without_a_guess(tmp_path, monkeypatch):
    class Regex(Kind):
        name, keys = "regex", ("matches",)

        def read(self, row, folder):
            return {"tests": json.dumps(row["matches"])}

        def write(self, task):
            return {"matches": json.loads(task.tests)}

    monkeypatch.setitem(list_kinds(), "regex", Regex())
    row = {"prompt": "Digits.", "tests_kind": "regex", "matches": ["12"]}
    task = parse_task(row)
    assert format_prompt_row(task) == row | {"id": task.id}
    assert task.id != parse_task(row | {"matches": ["3"]}).id
    assert describe(tmp_path, row) == ["prompt, tests_kind, matches"]


def test_what_a_mapping_hides_stays_hidden_in_a_row_that_is_written_again():
    columns = {"prompt": "input", "context": "", "id": ""}
    task = parse_task({"input": "Who?", "context": "It was Ada.", "answer": "Ada"}, columns=columns)

    again = parse_task(format_prompt_row(task), columns=narrow_to_own_rows(columns))
    assert (again, again.text) == (task, "Who?")
