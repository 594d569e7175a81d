"""`haloforge data generate --docs`: the real client and verifier, against a server on loopback or a tiny model."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
from typer.testing import CliRunner

from haloforge.core.masking.mask import SourceMask
from haloforge.core.secrecy import hide_secrets
from haloforge.data.generating.from_docs import wishes
from tests.support.cli import app
from tests.support.own_library import make_project
from tests.support.tiny_models import build_model
from tests.support.written_tasks import BAND, number_tasks, write_awk_task

AWK = ("--language=awk", "--config=awk.yaml")
MANUAL = "# Capitals\n\n`toupper` shouts.\n\n# Sizes\n\n`length` counts.\n\n# License\n\nAll rights reserved.\n"
TASKS = {
    "Capitals": write_awk_task("Shout each line.", "{ print toupper($0) }", ("a", "A"), ("b", "B")),
    "Sizes": write_awk_task("How long is each line?", "{ print length($0) }", ("a", "1"), ("bb", "2")),
}


@pytest.fixture(autouse=True)
def place(tmp_path, home, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(wishes, "DEFAULT_TASK_COUNT", 0)  # so there is one pass alone, and one combined
    Path("awk.yaml").write_text('languages: {awk: {file: main.awk, run: "awk -f {file}"}}')
    Path("manual.md").write_text(MANUAL)


def get_question(request):
    return request["messages"][-1]["content"]


def teach(tasks):
    """Return a teacher that has one text for each section."""

    def answer(request):
        titles = re.findall(r'^\d+\. The solution uses a feature of "(\w+)"', get_question(request), re.M)
        return number_tasks(*(tasks[title] for title in titles))

    return answer


def generate(service, *options):
    teacher = ("--backend=vllm", "--model=m", f"--url={service.url}", "--at-once=1")
    files = ("--docs=manual.md", "--output=out/tasks.jsonl")
    return CliRunner().invoke(app, ["data", "generate", *files, *teacher, "--quiet", *options])


def read_rows(name="tasks"):
    return [json.loads(line) for line in Path(f"out/{name}.jsonl").read_text().splitlines()]


def test_the_tasks_of_a_language_are_written_once_each_and_name_their_docs(service):
    service.answer = teach(TASKS)
    result = generate(service, *AWK)

    assert result.exit_code == 0, result.output
    assert "2 of 4 tasks kept (50%)" in result.output
    assert "not kept: 2 × nearly the same task is there already" in result.output
    assert "sections without a task: 0 of 2" in result.output
    assert [(row["sections"], row["docs"]) for row in read_rows()] == [([title], ["../manual.md"]) for title in TASKS]

    validated = CliRunner().invoke(app, ["data", "validate", "out/tasks.jsonl", "--config=awk.yaml", "--changes=0"])
    assert "2 of 2 pass their tests" in validated.output


def test_a_library_is_found_by_the_docs_import_and_its_unused_names_are_listed(service):
    make_project(Path("project").resolve())
    Path("manual.md").write_text("# Spans\n\n```python\nimport spans\nspans.between(1, 2)\n```\n")
    service.answer = lambda _: number_tasks(BAND)
    result = generate(service, "--python=project", "--limit=1")

    assert "the signatures and docstrings of 2 public names of spans" in result.output
    assert "- between(low, high)" in get_question(service.asked[0])
    assert "names that no solution uses: 1 of 2: Span" in result.output
    assert [row["library"] for row in read_rows()] == ["spans"]


def test_a_missing_library_or_tool_is_named_before_anything_is_sent(service):
    assert "--python ENV" in generate(service, "--library=spans").output
    Path("awk.yaml").write_text('languages: {awk: {file: main.awk, run: "absent-awk -f {file}"}}')
    assert "absent-awk" in generate(service, *AWK).stderr
    assert service.asked == []


def test_what_stays_uncovered_is_asked_for_once_more_and_then_printed(service):
    service.answer = teach(TASKS | {"Sizes": "Count."})
    result = generate(service, *AWK)

    assert len(service.asked) == 3
    assert re.findall(r'^\d+\. .*?"(\w+)"', get_question(service.asked[-1]), re.M) == ["Sizes"]
    assert "sections without a task: 1 of 2: Sizes" in result.output


def test_what_the_teacher_has_skipped_is_not_asked_for_again(service):
    service.answer = lambda _: "SKIP"
    result = generate(service, *AWK)
    assert (result.exit_code, len(service.asked)) == (1, 1)


def test_a_dry_run_says_what_goes_where_and_sends_nothing(service):
    lines = generate(service, *AWK, "--dry-run").output.splitlines()

    assert lines[0].startswith(f"to be sent to m at {service.url}")
    assert lines[1].startswith("  manual.md: ")
    assert "not sent, as there is nothing to ask: License" in lines
    assert lines[-1].startswith("2 requests of ")
    assert (service.asked, Path("out").exists()) == ([], False)


def test_the_announcement_comes_before_the_first_request(service):
    service.answer = lambda _: (401, "wrong key")
    result = generate(service, *AWK)
    assert result.exit_code != 0
    assert result.output.startswith("to be sent to m at ")


@pytest.mark.few(1)
@pytest.mark.parametrize("limit", [["--max-tokens=1"], ["--price=1000,1000", "--max-cost=0.1"]])
def test_a_limit_stops_the_requests_and_the_same_command_continues(service, limit):
    service.answer = teach(TASKS)
    assert "1 requests are left" in generate(service, *AWK, *limit).output
    assert (len(service.asked), len(read_rows())) == (1, 2)

    assert "are left" not in generate(service, *AWK, *limit).output
    assert len({get_question(request) for request in service.asked}) == len(service.asked) == 2


def test_no_reply_is_paid_for_twice(service):
    service.answer = teach(TASKS | {"Sizes": "Count."})
    generate(service, *AWK)
    rows = read_rows()
    service.asked.clear()

    assert "0 new" in generate(service, *AWK).output

    # As if the command had been killed before it checked the tasks.
    Path("out/tasks.jsonl").unlink()
    Path("out/tasks.rejected.jsonl").unlink()
    generate(service, *AWK)
    assert (read_rows(), service.asked) == (rows, [])


@pytest.mark.long
def test_a_request_on_which_the_service_failed_is_sent_again(service):
    service.answer = teach(TASKS)
    service.replies = [("", "content_filter")]
    assert "no reply: 1 × the service refused to answer" in generate(service, *AWK).output

    generate(service, *AWK)
    assert [request == service.asked[0] for request in service.asked] == [True, False, True]


def test_the_whole_tasks_of_a_reply_that_was_cut_off_are_kept(service):
    service.replies = [(number_tasks(*TASKS.values())[:-10], "length")]
    result = generate(service, *AWK, "--limit=2")
    assert "1 of 2 tasks kept" in result.output
    assert "1 × the reply was cut off" in result.output


def test_no_secret_is_sent_printed_or_stored(service, monkeypatch):
    secrets = ["sk-madeup1234567890", "made-up-login", "made-up-variable", "made-up-file", "made-up-default"]
    monkeypatch.setenv("SHOP_TOKEN", secrets[2])
    project = make_project(Path("project").resolve())
    with (project / "spans/__init__.py").open("a") as module:
        module.write(f'def connect(api_key: str = "{secrets[4]}"):\n    "Try {secrets[0]}."\n')
    Path("docs").mkdir()
    Path("docs/.env").write_text(f"KEY={secrets[3]}")
    Path("docs/example.py").write_text(f"import spans\n# {secrets[0]} https://me:{secrets[1]}@shop.test {secrets[2]}")

    service.answer = lambda _: "SKIP"
    result = generate(service, "--docs=docs", "--python=project")

    sent = json.dumps(service.asked)
    assert "shop.test" in sent
    assert "connect(api_key=" in sent
    everything = sent + result.output + "".join(file.read_text() for file in Path("out").iterdir())
    assert [secret for secret in secrets if secret in everything] == []


def test_another_file_is_not_written_over(service):
    Path("out").mkdir()
    Path("out/tasks.replies.jsonl").write_text("my notes\n")
    assert generate(service, *AWK).exit_code == 2
    assert (Path("out/tasks.replies.jsonl").read_text(), service.asked) == ("my notes\n", [])


@pytest.mark.long
def test_a_local_teacher_is_asked_in_our_own_engine(tmp_path):
    model = build_model(tmp_path / "model", max_position_embeddings=4096)
    teacher = ("--backend=local", f"--model={model}")
    options = ("--docs=manual.md", "--output=out/tasks.jsonl", "--limit=1", "--quiet")
    result = CliRunner().invoke(app, ["data", "generate", *AWK, *teacher, *options])

    assert "at this machine" in result.output
    assert "0 of 1 tasks kept" in result.output, "its weights are random"
    assert [bool(row["reply"]) for row in read_rows("tasks.replies")] == [True]


WITH_KEY = MANUAL.replace("counts.", 'counts, by sort_key="name".\n\nENVIRON["SHOP_API_KEY"] = "made-up-value1"')


def test_the_docs_lose_their_secret_alone_and_the_command_names_it(service, caplog):
    Path("manual.md").write_text(WITH_KEY)
    service.answer = teach(TASKS)
    generate(service, *AWK, "--limit=1")
    assert "hidden in manual.md: SHOP_API_KEY" in caplog.messages
    assert 'sort_key="name".\n\nENVIRON["SHOP_API_KEY"] = "[hidden]"' in get_question(service.asked[0])


def test_an_output_that_was_begun_under_the_earlier_masking_pays_for_no_reply_twice_and_sends_no_key(service):
    Path("manual.md").write_text(WITH_KEY)
    service.answer = teach(TASKS)
    with pytest.MonkeyPatch.context() as as_earlier:
        as_earlier.setattr(SourceMask, "hide", lambda _, text, place: hide_secrets(text))
        generate(service, *AWK, "--limit=2")
    assert "made-up-value1" in get_question(service.asked.pop())

    generate(service, *AWK, "--limit=4")
    (second_pass,) = service.asked
    assert "together with" in get_question(second_pass)
    assert "made-up-value1" not in get_question(second_pass)
