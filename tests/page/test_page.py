"""What the page says of run folders, its server, and its commands. test_browser.py looks at it."""

from __future__ import annotations

import json
import math
import re
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from types import SimpleNamespace
from urllib.error import HTTPError
from urllib.parse import urlsplit

import pytest
from typer.testing import CliRunner

from benchmarks.bench_page import PageClient, serve_quietly
from benchmarks.made_up_run import MadeUpRun
from haloforge.core.records import Case
from haloforge.judge.judge import close_judges
from haloforge.judge.tools.results import report_failure
from haloforge.page import following, samples
from haloforge.page.curves import smooth_curve
from haloforge.page.serving import serve_page
from haloforge.page.tasks import make_titles
from haloforge.page.turns import has_failed_call, list_turns
from haloforge.page.updates import make_update
from haloforge.page.watched import watch_runs
from haloforge.progress.stages import Stage
from haloforge.run.folders.output import CONFIG_FILE
from haloforge.run.folders.statistics import make_split
from haloforge.run.folders.task_excerpts import EXCERPTS_FILE, write_excerpts
from tests.support.cli import app
from tests.support.fakes import prompt
from tests.support.page_runs import COMPILER_WORDS, NASTY, play_run, start_fake_driver, store_tasks

pytestmark = pytest.mark.xdist_group("page")


@pytest.fixture(scope="module")
def finished(tmp_path_factory):
    return play_run(tmp_path_factory.mktemp("page") / "run")


@pytest.fixture
def copy(finished, tmp_path):
    return shutil.copytree(finished, tmp_path / "copy", symlinks=True)


@pytest.fixture(scope="module")
def client(finished):
    with serve_quietly(finished) as address:
        yield PageClient(address)


def look(folder):
    return make_update(watch_runs([folder]), [])["runs"][0]


def say(folder):
    return "{word}: {reason}".format(**look(folder)["summary"]["finding"])


def read_refusal(client, *arguments, **values):
    with pytest.raises(HTTPError) as caught:
        client.call(*arguments, **values)
    with caught.value as reply:
        return f"{reply.code} {reply.read().decode()}"


def test_the_sentence_is_about_the_selected_model_and_not_the_best_on_the_test_tasks(finished, tmp_path):
    assert say(finished) == (
        "Better: 75% of 12 held-out tasks are solved after cycle 2, 8% before training; "
        f"9 won and 1 lost is significant (p = {math.erfc((9 - 1 - 1) / math.sqrt(2 * 10)):.3g})."
    )
    play_run(tmp_path / "fallen", ({0}, set(range(12)), {0, 1}))
    assert "17% of 12 held-out tasks are solved after cycle 2" in say(tmp_path / "fallen")


@pytest.mark.parametrize(
    ("run", "words"),
    [
        ({"solved": (range(6), ())}, "Worse: .* 0 won and 6 lost is significant"),
        ({"solved": ((), range(5))}, "Too few tasks to tell: .* 5 won and 0 lost is not significant"),
        ({"solved": ((), range(12)), "checks": False}, "Better: 100% .* 12 won"),
        ({"cut_after": 5}, "Too early to say: nothing has been measured"),
        ({"cut_after": 40}, "Too early to say: only the starting model"),
        ({"held_out": 0}, "Not measured: this run holds no tasks out"),
    ],
)
def test_the_sentence_claims_what_is_known_also_in_a_folder_without_tasks(tmp_path, run, words):
    folder = play_run(tmp_path / "run", **run)
    assert re.match(words, say(folder))
    (folder / EXCERPTS_FILE).unlink()
    assert re.match(words, say(folder))


def test_answers_with_help_or_without_a_verdict_are_in_no_pair(copy):
    changes = {"samples": ("h/1/0", {"bare_prompt_token_ids": [1]}), "verified": ("h/2/0", {"status": "infra_error"})}
    for name, (id_, change) in changes.items():
        file = copy / f"cycle_0_eval_{name}.jsonl"
        rows = [json.loads(line) for line in file.read_text().splitlines()]
        file.write_text("".join(json.dumps(row | change if row["id"].endswith(id_) else row) + "\n" for row in rows))
    assert re.search("of 10 held-out .* 7 won and 1 lost", say(copy))


def test_the_rates_of_an_earlier_release_get_intervals_by_its_stored_groups(copy):
    file = copy / "raft_statistics.json"
    statistics = json.loads(file.read_text())
    statistics["schema"] = 1
    statistics["run"]["split"] = make_split() | {"groups": {"seen": {f"h/{n}": n // 4 for n in range(12)}}}
    for entry in statistics["cycles"]:
        del entry["eval"]["seen"]["intervals"]
    file.write_text(json.dumps(statistics))

    # All are solved after cycle 1. Wilson's interval for 3 of 3 begins at 0.438, before the continuity correction.
    points = look(copy)["summary"]["held_out"][0]["curves"]["greedy"]["points"]
    assert points[1] == pytest.approx((1, 1, 0.438 - 1 / 6, 1), abs=1e-3)


def test_a_long_curve_is_smoothed_between_its_ends():
    curve = smooth_curve([(cycle, cycle % 2, 0, 1) for cycle in range(50)])
    assert [share for _, share, _, _ in curve["line"]] == [0, *[0.5] * 24, 1]
    assert curve["window"] == 2


def test_runs_are_compared_by_the_models_that_they_deliver_on_tasks_that_are_the_same(finished, tmp_path):
    # After cycle 1, which is the last that both have, `finished` solves all tasks, and so more than `short`.
    short = play_run(tmp_path / "short", ({0}, range(10)))
    excerpts = short / EXCERPTS_FILE
    excerpts.write_text(excerpts.read_text().replace("task h/11", "another task of that id"))
    (_, forth), (back, _) = make_update(watch_runs([finished, short]), [])["comparisons"]
    assert forth["reason"].startswith(
        "82% of 11 held-out tasks are solved by run after cycle 2, 91% by short after cycle 1; 0 won and 1 lost"
    )
    assert (len(back["won"]), len(back["lost"])) == (1, 0)


def test_a_run_that_delivers_no_model_yet_is_not_compared(finished, tmp_path):
    (_, forth), _ = make_update(watch_runs([finished, play_run(tmp_path / "early", cut_after=40)]), [])["comparisons"]
    assert (forth["word"], forth["reason"]) == ("Not measured", "early has not selected a model yet.")


def test_a_title_shows_where_a_prompt_differs_from_those_that_begin_alike():
    preamble = "Answer with one program. " * 10
    prompts = [f"{preamble}Add two numbers.", "Sort a\nlist.", f"{preamble}Add three numbers.", "Sort a list."]
    assert make_titles(prompts) == [
        "… program. Add two numbers.",
        "Sort a list.",
        "… program. Add three numbers.",
        "Sort a list.",
    ]


def test_a_title_keeps_every_word_that_tells_prompts_apart():
    preamble = "Write a C program that reads x and prints"
    close = [f"{preamble} the {word} of x and {n}" for word in ("larger", "smaller") for n in (7, 92)]
    assert make_titles(close) == [
        f"… prints the {word} of x and {n}" for word in ("larger", "smaller") for n in (7, 92)
    ]

    far = [
        f"{verb} the words of the text that follows this colon: {text}" for verb in ("Sort", "Count") for text in "ab"
    ]
    assert make_titles(far) == [f"{verb} … this colon: {text}" for verb in ("Sort", "Count") for text in "ab"]
    assert make_titles(["", "a", "a b"]) == ["", "a", "a b"]


def cut_within_a_row(lines):
    return [*lines[:20], lines[20][:30]]


DAMAGES = {
    "line 21 is no whole row": cut_within_a_row,
    "line 6 is no whole row": lambda lines: [*lines[:5], b"\0" * 40 + b"\n", *lines[6:]],
    "line 1 is no whole row": lambda lines: [b"null\n", *lines],
    "it has": lambda lines: lines[:20],
    "it has 0 of": lambda lines: [],
}


def damage(file, change):
    file.write_bytes(b"".join(change(file.read_bytes().splitlines(keepends=True))))


def run_command(*arguments):
    result = CliRunner().invoke(app, [*map(str, arguments)])
    return result.exit_code, " ".join(result.output.split())


@pytest.mark.parametrize("words", DAMAGES)
@pytest.mark.parametrize("name", ["0_eval_verified", "2_eval_verified", "2_eval_samples"])
def test_a_damaged_file_of_the_test_is_named_and_gives_no_headline(finished, copy, name, words):
    file = copy / f"cycle_{name}.jsonl"
    damage(file, DAMAGES[words])
    assert say(copy).startswith(f"No verdict: {file} is damaged: {words}")
    (_, forth), _ = make_update(watch_runs([finished, copy]), [])["comparisons"]
    assert forth["word"] == ("No verdict" if name.startswith("2") else "Too few tasks to tell")


@pytest.mark.parametrize("words", DAMAGES)
@pytest.mark.parametrize(("name", "lost_set"), [("2_verified", "training"), ("2_eval_verified", "test")])
def test_no_failures_are_counted_in_a_damaged_file(copy, name, lost_set, words):
    file = copy / f"cycle_{name}.jsonl"
    damage(file, DAMAGES[words])
    news = look(copy)
    assert news["now"]["warnings"][0].startswith(f"{file} is damaged: {words}")
    assert {failures["name"] for failures in news["failures"]} == {"training", "test"} - {lost_set}

    _, said = run_command("status", copy)
    assert f"{file} is damaged: {words}" in said
    assert f"{lost_set} tasks fail" not in said
    assert f"{lost_set} tasks had" not in said
    assert ("Better: 75%" in said) == (lost_set == "training")


def test_a_damaged_run_is_not_ranked_and_writes_no_group(finished, copy, tmp_path, home):
    damage(store_tasks(copy) / "cycle_2_eval_verified.jsonl", cut_within_a_row)
    group = ["--failure=undeclared", "--among=test", f"--output={tmp_path}/failed.jsonl"]
    for arguments in (["benchmark", "compare", finished, copy], ["status", copy, *group]):
        exit_code, said = run_command(*arguments)
        assert (exit_code, "cycle_2_eval_verified.jsonl is damaged" in said) == (2, True), said


def test_the_torn_row_of_a_stage_that_was_killed_is_no_damage(tmp_path):
    folder = play_run(tmp_path / "run", cut_after=140)
    damage(folder / "cycle_2_verified.jsonl", lambda lines: [*lines, b'{"id": "2/'])
    assert "damaged" not in str(look(folder)["now"])


def test_a_comparison_names_what_was_not_measured_alike_as_the_command_does(finished, copy):
    def compare():
        return make_update(watch_runs([finished, copy]), [])["comparisons"][0][1]["reason"]

    assert "alike" not in compare()
    config = copy / CONFIG_FILE
    config.write_text(re.sub(r"max_new_tokens: \d+", "max_new_tokens: 7", config.read_text()))
    assert compare().endswith("Not measured alike: they differ in max_new_tokens.")
    assert (
        "not measured alike. The results differ in max_new_tokens."
        in run_command("benchmark", "compare", finished, copy)[1]
    )

    excerpts = copy / EXCERPTS_FILE
    excerpts.write_text(excerpts.read_text().replace("task h/11", "another task of that id"))
    assert compare().endswith("max_new_tokens, prompts.")
    excerpts.write_text(excerpts.read_text().replace('"case_count": 1', '"case_count": 2', 1))
    assert compare().endswith("max_new_tokens, tasks.")


def make_episode(*results, **marks):
    messages = [{"role": "tool", "name": "f", "content": text} for text in results]
    return {"observation": "", "messages": messages, "end": "stop", **marks}


def test_a_call_has_failed_if_the_episode_says_so_whatever_its_text():
    episode = make_episode("{'error': 'none'}", "timed out", failed_results=[1])
    assert [step.is_failure for step in list_turns(episode)] == [False, True]
    assert not has_failed_call({"episode": make_episode("{'error': 'none'}", failed_results=[])})


def test_a_malformed_call_is_not_shown_as_one_of_a_tool():
    message = {
        "role": "assistant",
        "content": "count(",
        "tool_calls": [{"function": {"name": "unknown", "arguments": {}}}],
    }
    steps = list_turns(make_episode() | {"messages": [message]})
    assert [step[:2] for step in steps] == [
        ("The model writes", "count("),
        ("Call 1: malformed, so it names no tool", ""),
    ]


def test_in_an_episode_of_an_earlier_release_a_failure_is_known_by_its_whole_text():
    failures = [report_failure("error", reason) for reason in ("no such article", "it's gone", "'a' \"b\"\n" * 9)]
    failed = [failure.shorten(limit).text for failure in failures for limit in (2000, 20, 21, 22)]
    worked = [str({"error": "", "ok": True}), str({"error": "none", "rows": "2"}), str({"error": None})]
    steps = list_turns(make_episode(*failed, *worked))
    assert [step.is_failure for step in steps] == [True] * len(failed) + [False] * len(worked)


def test_at_the_end_the_server_waits_for_a_slow_page(finished, monkeypatch):
    monkeypatch.setattr("haloforge.page.serving.TEXTS_S", 0.2)
    monkeypatch.setattr("haloforge.page.serving.END_POLL_S", 0.02)
    with ThreadPoolExecutor() as page:
        with serve_page(finished) as address:
            client = PageClient(address)
            client.update()
            late_update = page.submit(lambda: time.sleep(0.6) or client.update())
        assert late_update.result(timeout=5)["runs"]


def test_a_killed_run_says_how_far_it_came_and_how_it_goes_on(tmp_path):
    news = look(play_run(tmp_path / "run", cut_after=120))
    assert "1 of 2 cycles complete" in news["summary"]["about"]
    assert news["now"]["headline"].startswith("stopped in cycle 2")
    assert news["now"]["command"][1].endswith(f"haloforge raft train --output {tmp_path / 'run'}")


def test_of_a_driver_elsewhere_there_are_its_stage_and_the_line_that_stops_it(copy):
    stage = Stage("generate & verify", total=40, done=10).record() | {"rate": 2.5, "eta_s": 12}
    progress = {"state": "running", "pid": 12, "host": "box.invalid", "updated_at": time.time() + 3600, "stage": stage}
    (copy / "progress.json").write_text(json.dumps(progress))
    now = look(copy)["now"]
    assert (now["state"], now["can_stop"], now["command"][1]) == ("running", False, "ssh box.invalid kill 12")
    assert re.search("10/40, ETA 0:12.* 2.5 ", now["lines"][0])


def test_the_page_stops_a_driver_on_this_machine(copy):
    with serve_quietly(copy) as address, start_fake_driver(copy) as driver:
        client = PageClient(address)
        assert client.update()["runs"][0]["now"]["can_stop"]
        client.call("stop", run=0)
        assert driver.wait() == 130
        assert read_refusal(client, "stop", run=0) == "422 the run is not running"


def test_an_update_reads_only_new_rows_and_waits_for_torn_ones(tmp_path, monkeypatch):
    run = MadeUpRun(tmp_path / "run", cycles=1, trained=3, held_out=2)
    with serve_quietly(run.folder.path) as address:
        client = PageClient(address)
        assert len(client.update()["runs"][0]["samples"]) == 3 * 4 + 2 * 2 * 2
        run.add_samples(1, range(4, 5))
        file, parsed = run.folder.rows(1, "verified").path, []
        whole = file.read_bytes()
        counting_json = SimpleNamespace(loads=lambda line: parsed.append(line) or json.loads(line))
        monkeypatch.setattr(following, "json", counting_json)
        for content, new, lines in ((whole[:-9], 2, 6), (whole[:-1], 0, 1), (whole, 1, 1), (whole, 0, 0)):
            file.write_bytes(content)
            parsed.clear()
            (news,) = client.update()["runs"]
            assert (len(news["samples"]), len(parsed), news["summary"], news["tasks"]) == (new, lines, None, [])


def test_a_folder_may_come_late_file_by_file_and_be_moved_aside(finished, tmp_path):
    folder = tmp_path / "run"
    with serve_quietly(folder) as address:
        client = PageClient(address)
        assert client.update()["runs"][0]["now"]["state"] == "waiting"
        folder.mkdir()
        for pattern, word in (("*.json", "Not measured"), ("*verified*", "Not measured"), ("*samples*", "Better")):
            for file in finished.glob(pattern):
                shutil.copy(file, folder)
            (news,) = client.update()["runs"]
            assert news["summary"]["finding"]["word"] == word
        assert len(news["samples"]) == 2 * 40 + 3 * 36
        folder.rename(tmp_path / "aside")
        (after,) = client.update()["runs"]
        assert after["known"]["reading"] != news["known"]["reading"]
        assert after["summary"]["measured"] == after["samples"] == []


def test_beyond_its_limit_the_page_has_the_newest_samples_and_says_so(finished, monkeypatch):
    monkeypatch.setattr(samples, "MAX_SAMPLES", 100)
    news = look(finished)
    assert {row.cycle for row in news["samples"]} == {0, 2}
    assert "stops reading" in news["now"]["warnings"][0]


def test_a_search_finds_programs_and_their_texts_have_the_reason(client):
    client.update()
    found = client.call("search", run=0, text="<IMG", start=0, end=1000)
    assert len(found) == 3 * (11 + 0 + 3)
    for texts in client.call("texts", run=0, kind="samples", numbers=found):
        assert (NASTY in texts["program"], texts["error"]) == (True, COMPILER_WORDS)


def test_excerpts_are_short_and_have_no_reference_solution(tmp_path):
    task = replace(prompt("a"), cases=(Case("\udcff" * 10_500, "2"),) * 50, reference="the solution")
    write_excerpts(tmp_path, {"a": task}, {})
    row = json.loads((tmp_path / EXCERPTS_FILE).read_text())
    assert (len(row["cases"]), row["case_count"]) == (20, 50)
    assert row["cases"][0] == ["\udcff" * 500 + "\n… and 10,000 more characters", "2"]
    assert "the solution" not in str(row)


def test_the_server_answers_only_its_own_page_also_through_a_tunnel(client):
    assert client.call("update", {"Host": "localhost:9", "Origin": "http://localhost:9"}, known=[])["runs"]
    for headers in ({"Host": "localhost.invalid"}, {"Origin": "http://127.0.0.1:9"}, {"Origin": "null"}):
        assert read_refusal(client, "update", headers, known=[]).startswith("403")
    for address in (client.address[:-2] + "/", client.address[:-33]):
        assert read_refusal(PageClient(address), "update", known=[]).startswith("403")
    assert read_refusal(client, "raft.log").startswith("404")
    assert read_refusal(client, "texts", run=7, kind="samples", numbers=[0]).startswith("400")
    assert re.match("413 .* use `haloforge verify`", read_refusal(client, "judge", answer="x" * 2**21))


def test_a_pasted_answer_is_judged_by_a_case_or_by_test_code(client, home, request):
    request.addfinalizer(close_judges)
    assert client.call("judge", answer="print(2 * int(input()))", stdin="4", expect="8")["status"] == "passed"
    wrong = client.call("judge", answer="def double(n):\n    return n", tests="assert double(4) == 8")
    assert (wrong["status"], wrong["solved"]) == ("tests_failed", False)
    assert read_refusal(client, "judge", answer="print(1)").startswith("422 give either")


@pytest.mark.parametrize(
    ("output", "file"), [("", "report.html"), ("new/", "new/report.html"), ("a/b.html", "a/b.html")]
)
def test_a_report_goes_into_a_folder_or_a_file_and_has_its_sentence_in_plain_text(finished, tmp_path, output, file):
    assert CliRunner().invoke(app, ["report", str(finished), "--output", f"{tmp_path}/{output}"]).exit_code == 0
    assert [path for path in tmp_path.rglob("*") if path.is_file()] == [tmp_path / file]
    assert re.search(r"<noscript>\s*<p>Better: 75%", (tmp_path / file).read_text())


def test_the_commands_refuse_in_words(finished, copy, client, tmp_path):
    (copy / "raft_statistics.json").write_text("no JSON")  # a file that is only cut short has a spare copy
    (tmp_path / "measured").mkdir()
    for name in ("identity.json", "progress.json"):
        (tmp_path / "measured" / name).write_text("{}")
    for arguments, words in (
        (["report", tmp_path / "measured"], "of a benchmark"),
        (["report", tmp_path], "is not a run folder"),
        (["report", copy], "cannot be read"),
        (["report", finished, "--output", copy / EXCERPTS_FILE / "a.html"], "choose another --output"),
        (["ui", *[finished] * 9], "up to 8"),
        (["ui", finished, "--port", urlsplit(client.address).port], "choose another --port"),
    ):
        result = CliRunner().invoke(app, [*map(str, arguments)])
        assert (result.exit_code, words in result.output) == (2, True), result.output


def test_a_training_with_ui_serves_its_folder_from_the_start(copy, monkeypatch):
    printed, names = [], []

    def fake_run(*_, **__):
        names.append(PageClient(printed[0].removeprefix("page: ")).update()["runs"][0]["name"])

    monkeypatch.setattr("haloforge.page.serving.show", lambda *lines: printed.extend(lines))
    monkeypatch.setattr("haloforge.page.serving.LINGER_S", 0)
    monkeypatch.setattr("haloforge.jobs.raft.run_job", fake_run)
    assert CliRunner().invoke(app, ["raft", "train", "--output", str(copy), "--ui"]).exit_code == 0
    assert names == ["copy"]
    assert "ssh -N -L" in printed[1]


def test_the_curves_come_before_a_long_cycle_is_read_and_the_rest_follows(copy, monkeypatch):
    for file in copy.glob("cycle_*_eval_*.jsonl"):
        file.unlink()
    verdicts = copy / "cycle_2_verified.jsonl"
    lines = verdicts.read_text().splitlines(keepends=True)
    verdicts.write_text("".join([lines[5], *lines[:5], *lines[6:]]))
    whole = look(copy)
    monkeypatch.setattr("haloforge.page.updates.FIRST_SAMPLES", 2)
    runs = watch_runs([copy])
    update = make_update(runs, [])
    assert (len(runs[0].samples.rows), update["runs"][0]["summary"]) == (2, whole["summary"])
    while update["more"]:
        update = make_update(runs, [update["runs"][0]["known"]])
    assert runs[0].samples.rows == whole["samples"]
