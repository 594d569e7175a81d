"""`haloforge improve` on a library or a language: the teacher's tasks are checked for real, and the model is a fake."""

from __future__ import annotations

import random
import re
from pathlib import Path

import pytest
from typer.testing import CliRunner

from haloforge.data.generating.from_docs import wishes
from haloforge.improve.folder import ImproveFolder
from tests.support.cli import app
from tests.support.fake_improve import write_tasks
from tests.support.own_library import make_project
from tests.support.whole_runs import PHRASES
from tests.support.written_tasks import number_tasks, write_awk_task

WORDS = sorted({*" ".join(PHRASES[1:]).split()})
SETTINGS = ["--set=raft.num_cycles=2", "--set=raft.prompts_per_update=all", "--set=raft.samples_per_prompt=2"]


@pytest.fixture(autouse=True)
def place(tmp_path, home, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(wishes, "DEFAULT_TASK_COUNT", 0)
    Path("awk.yaml").write_text('languages: {awk: {file: main.awk, run: "awk -f {file}"}}')
    Path("manual.md").write_text("".join(f"# Part{number}\n\n`print` prints {number}.\n\n" for number in range(20)))


def improve(fake, *options, exit_code=0):
    shared = [f"--model={fake.model}", f"--output={fake.folder}", "--hours=8", *SETTINGS]
    done = CliRunner().invoke(app, ["improve", *shared, *options])
    assert done.exit_code == exit_code, (done.output, done.exception)
    return " ".join(done.output.split())


def make_teacher():
    """Return a teacher whose tasks all differ."""
    chance = random.Random(0)

    def write():
        offset = chance.randrange(10_000)
        cases = [(str(given), str(given + offset)) for given in (1, 2)]
        return write_awk_task(" ".join(chance.sample(WORDS, 5)), f"{{ print $1 + {offset} }}", *cases)

    def answer(request):
        asked = re.findall(r"^\d+\. The solution uses", request["messages"][-1]["content"], re.M)
        return number_tasks(*(write() for _ in asked))

    return answer


@pytest.mark.long
def test_one_command_leads_from_docs_to_an_export_and_asks_nothing_twice(fake, service):
    service.answer = make_teacher()
    options = ["--docs=manual.md", "--language=awk", "--config=awk.yaml", "--teacher=m", f"--url={service.url}"]

    fake.fails = {"run"}
    assert "to be sent to m at" in improve(fake, *options, exit_code=3)
    asked = len(service.asked)
    fake.fails = set()
    output = improve(fake, *options)

    assert len(service.asked) == asked
    assert "with the nearest docs 0 of" in output
    assert re.search("Training beats the better prompt|Too few tasks to tell training from a prompt", output)
    assert "ollama create my-night" in output
    assert fake.called == ["run", "run", "export"]
    assert "awk" in fake.exported["config"].languages


def test_a_file_of_tasks_runs_in_the_named_environment(fake):
    make_project(Path("project").resolve())
    tasks = write_tasks(Path("tasks.jsonl"), 40, language="python")
    fake.fails = {"run"}
    improve(fake, str(tasks), "--python=project", "--docs=manual.md", exit_code=3)

    stored = ImproveFolder(fake.folder).settings.read_text()
    assert f"python: {Path('project').resolve()}" in stored
    assert "manual.md" in stored


@pytest.mark.parametrize(
    ("options", "words"),
    [
        (["--docs=manual.md"], "name the model that writes tasks"),
        (["--docs=nowhere.md", "--teacher=m"], "nowhere.md"),
        (["--docs=manual.md", "--teacher=m", "--kinds=gap"], "--kinds is for a project"),
        (["tasks.jsonl", "--language=awk"], "--language is for tasks that a teacher writes"),
    ],
)
def test_flags_that_do_not_go_together_are_refused(fake, options, words):
    assert words in improve(fake, *options, exit_code=2)
    assert not fake.called
