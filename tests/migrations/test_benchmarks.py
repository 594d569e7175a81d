"""Results and samples that earlier releases wrote open, resume, and compare with new ones."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest
from typer.testing import CliRunner

from haloforge import migrations
from haloforge.benchmark import local
from haloforge.benchmark.comparing import compare_results, list_differing_settings
from haloforge.benchmark.results import read_result
from haloforge.benchmark.samples_folder import SamplesFolder
from haloforge.config import RaftConfig
from haloforge.core.differences import list_differences
from haloforge.core.errors import BadInput
from tests.support.chat_service import Raw, service  # noqa: F401
from tests.support.cli import app
from tests.support.migrations import Killed, copy_sample, fail_at_write, read_tree

pytestmark = pytest.mark.usefixtures("home")


@pytest.fixture(autouse=True)
def place(tmp_path, monkeypatch):
    monkeypatch.chdir(copy_sample("benchmark", tmp_path / "place"))


@pytest.fixture
def measure(service):  # noqa: F811
    """Return a function that runs `benchmark run` with the model that gave the stored answers."""
    rows = map(json.loads, Path("a5ceab7a/result.samples/samples.jsonl").read_text().splitlines())
    answers = {row["prompt_id"]: row["completion"] for row in rows}
    service.routes["/v1/models"] = lambda _: Raw(200, {"data": [{"id": "m", "created": 1}]})
    service.answer = lambda request: next((text for id_, text in answers.items() if id_ in str(request)), "Hello")

    def run(folder, *options):
        service.asked.clear()
        words = [f"--url={service.url}", "--model=m", "--tasks=tasks.jsonl", f"--output={folder}/result.json"]
        done = CliRunner().invoke(app, ["benchmark", "run", *words, *options], catch_exceptions=False)
        assert done.exit_code == 0, done.output
        return read_result(Path(folder, "result.json")), json.dumps(service.asked)

    return run


@pytest.mark.parametrize(("release", "limit"), [("fac92fa6", 1024), ("a5ceab7a", 16_384)])
def test_a_served_result_resumes_with_its_answers_prompts_and_limit(measure, release, limit):
    old = read_result(Path(release, "result.json"))
    samples = Path(release, "result.samples/samples.jsonl").read_text()

    new, asked = measure(release)
    assert Path(release, "result.samples/samples.jsonl").read_text() == samples
    assert "Write the answer in" not in asked
    assert (new["greedy"], new["settings"]["max_new_tokens"]) == (old["greedy"], limit)
    assert list_differing_settings(old, new) == ["judge"]


def test_a_comparison_notices_that_new_prompts_name_the_language(measure):
    old = read_result(Path("a5ceab7a/result.json"))
    new, asked = measure("new")
    assert "Write the answer in Python" in asked
    assert list_differing_settings(old, new) == ["prompts", "judge"]
    assert compare_results(old, new).tasks == 3


def test_a_continued_benchmark_has_its_tasks_when_their_file_is_gone(measure):
    first, _ = measure("new", "--limit=1")
    os.remove("tasks.jsonl")
    second, asked = measure("new", "--limit=1", "--samples=1")
    assert second["settings"]["tasks"] == first["settings"]["tasks"]
    assert (second["total"], asked.count("double")) == (1, 1)


def test_samples_of_the_own_engine_were_asked_as_they_would_be_today():
    stored = SamplesFolder(Path("63819a1/result.json")).read_provenance().prompt_form
    config = RaftConfig(
        model={"chat_template_date": "2026-12-23"},
        generation={"max_new_tokens": 64, "project_form": "quoted", "stop_repetition": False},
    )
    assert (stored["inherits_format"], stored["ends_on_token"]) == (False, False)
    assert list_differences(stored, local._describe_prompt_form(config, stored)) == []


def test_a_migration_survives_a_kill_and_keeps_the_rows():
    folder = Path("fac92fa6/result.samples")
    before = read_tree(folder)
    with pytest.raises(Killed), fail_at_write(1):
        migrations.BENCHMARK_SAMPLES.migrate(folder / "identity.json")

    record, _ = migrations.BENCHMARK_SAMPLES.migrate(folder / "identity.json")
    assert record["former_identity"] == json.loads(before.pop("identity.json"))
    assert before.items() < read_tree(folder).items()


def test_newer_formats_are_refused_by_name():
    for file in map(Path, ("a5ceab7a/result.json", "a5ceab7a/result.samples/identity.json")):
        file.write_text(json.dumps(json.loads(file.read_text()) | {"schema": 99}))
    with pytest.raises(BadInput, match="a benchmark result in format 99"):
        read_result(Path("a5ceab7a/result.json"))
    with pytest.raises(BadInput, match="the samples of a benchmark in format 99"):
        SamplesFolder(Path("a5ceab7a/result.json")).read_provenance()
