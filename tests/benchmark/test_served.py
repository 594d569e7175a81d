"""`benchmark run --url`: the real client and verifier against a fake server on loopback, and against llama.cpp's."""

from __future__ import annotations

import asyncio
import json
import os
import shlex
import shutil
import socket
import subprocess
import sys
import time
from html.parser import HTMLParser
from pathlib import Path

import pytest
from typer.testing import CliRunner

from haloforge.benchmark.comparing import compare_results
from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.core.records import Place, SampleRequest, Task
from haloforge.generators.asking import CHAT_TOKENS, Asker
from haloforge.model.server.address import parse_address
from haloforge.model.server.client import Client
from tests.support.chat_service import SILENT, Raw, make_completion
from tests.support.cli import app
from tests.support.shop import write_database
from tests.support.small_project import write_files
from tests.support.tool_models import CALL, QUESTION, RESULT, SCHEMA

pytestmark = pytest.mark.usefixtures("home")

BODIES = {"double": "2 * n", "square": "n * n", "negate": "-n"}


@pytest.fixture
def tasks(tmp_path):
    rows = [
        {"id": name, "prompt": f"Write {name}(n).", "language": "python", "tests": f"assert {name}(3) == {value}"}
        for name, value in zip(BODIES, (6, 9, -3), strict=True)
    ]
    (tmp_path / "tasks.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    return tmp_path / "tasks.jsonl"


@pytest.fixture(autouse=True)
def listing(service):
    """What the server says of its models. With a time of creation, no answer is needed to recognise one."""
    models = [{"id": name, "created": 1700000000} for name in ("m", "other")]
    service.routes["/v1/models"] = lambda _: Raw(200, {"data": models})
    return models


def name_task(request):
    return next((name for name in BODIES if name in json.dumps(request)), None)


def list_asked(service):
    """The requests for tasks, without those that load the model."""
    return [*filter(name_task, service.asked)]


def solve(request, **wrong):
    name = name_task(request)
    return f"```python\ndef {name}(n):\n    return {(BODIES | wrong).get(name)}\n```"


def run(url, tasks, *options, name="result", model="m", exit_code=0):
    """The result, and what was printed."""
    file = tasks.with_name(f"{name}.json")
    words = ["benchmark", "run", f"--url={url}", f"--model={model}", f"--prompts={tasks}", f"--output={file}", *options]
    done = CliRunner().invoke(app, words, catch_exceptions=False)
    assert done.exit_code == exit_code, done.output
    return json.loads(file.read_text()) if file.exists() else None, " ".join(done.output.split())


def test_a_result_has_its_costs_and_the_same_command_asks_only_for_what_is_missing(service, tasks):
    service.answer = lambda request: solve(request, negate="n")
    result, printed = run(service.url, tasks)
    assert {id: one["greedy"] for id, one in result["problems"].items()} == {"double": 1, "square": 1, "negate": 0}
    assert result["cost"]["tokens_out_per_solved"] == 3 * 50 / 2
    assert result["cost"]["seconds_per_solved"] == result["cost"]["seconds"] / 2
    assert "tokens" in printed
    assert run(service.url, tasks)[0]["cost"] == result["cost"]
    assert run(f"{service.url}/v1", tasks, "--samples=1")[0]["pass_at_k"] == {"1": pytest.approx(2 / 3)}
    assert [asked["temperature"] for asked in list_asked(service)] == [0] * 3 + [0.7] * 3
    run(service.url, tasks, model="other")
    assert len(list_asked(service)) == 9


@pytest.mark.long
@pytest.mark.parametrize(
    "failure",
    [500, make_completion(None, None, 0), make_completion("def", "error"), make_completion("def", "length", 9)],
)
def test_a_servers_failure_is_in_no_figure_and_is_asked_again(service, tasks, failure):
    service.answer = lambda request: failure if name_task(request) == "square" else solve(request)
    result, printed = run(service.url, tasks)
    assert (result["tasks"], result["greedy"], [*result["unanswered"]]) == (2, 1.0, ["square/0"])
    assert "no answer to 1 requests" in printed
    service.answer, service.asked = solve, []
    result, _ = run(service.url, tasks)
    assert (result["tasks"], "unanswered" in result, len(list_asked(service))) == (3, False, 1)


@pytest.mark.long
def test_a_server_that_fails_ends_the_command_and_no_key_is_written_anywhere(service, tasks, monkeypatch, caplog):
    monkeypatch.setenv("HALOFORGE_API_KEY", "sk-secret-key")
    said = "for sk-secret-key and secret-query"
    service.replies = ["Hello", solve("double"), (400, f"too long {said}")]
    service.answer = lambda request: (400, f"too long {said}") if name_task(request) == "square" else (401, said)
    url = f"{service.url}/v1?key=secret-query"
    result, failed = run(url, tasks, "--debug", exit_code=3)
    assert (result, service.keys[0]) == (None, "Bearer sk-secret-key")
    service.answer, service.asked = solve, []
    result, printed = run(url, tasks)
    assert (result["greedy"], [*map(name_task, list_asked(service))]) == (1.0, ["square", "negate"])
    written = [file.read_text(errors="replace") for file in tasks.parent.rglob("*") if file.is_file()]
    assert not any("secret" in text for text in (*written, failed, printed, caplog.text))


def test_half_a_character_in_a_reply_is_no_reason_to_stop(service, tasks):
    service.answer = lambda request: make_completion(f"{solve(request)}\n\ud83d", reasoning="\ud83d")
    assert run(service.url, tasks, "--limit=1")[0]["greedy"] == 1


@pytest.mark.long
def test_a_chat_gets_room_unless_a_limit_is_set(service, tasks):
    def think(request):
        limit = request["max_tokens"]
        if limit < 2000 or name_task(request) == "negate":
            return make_completion(None, "length", limit, reasoning_content=solve(request))
        return make_completion(solve(request), tokens=2000, reasoning_content="Hm.")

    service.answer = think
    result, _ = run(service.url, tasks)
    assert [asked["max_tokens"] for asked in list_asked(service)] == [CHAT_TOKENS] * 3
    assert (result["greedy"], result["cut_off"]) == pytest.approx((2 / 3, 1 / 3))
    result, printed = run(service.url, tasks, "--set=generation.max_new_tokens=100", name="short")
    assert (result["greedy"], result["cut_off"]) == (0, 1)
    assert "3 answers were cut off while the model was thinking" in printed


@pytest.mark.long
@pytest.mark.parametrize(
    ("reply", "cause"),
    [
        (make_completion(None, "length", 4000, reasoning="Hm."), "was cut off"),
        (make_completion(f"Perhaps {solve('square')} But wait,", "length", CHAT_TOKENS), "was cut off"),
        ((400, "Please try again with higher max_tokens."), "was cut off"),
        ((500, "prediction aborted, token repeat limit reached"), "was cut off"),
        (make_completion("", reasoning=solve("square")), "was empty"),
        ((500, "Failed to parse input at pos 9: this is too long"), "could not parse"),
        (make_completion(None, refusal="No."), "declined"),
        (make_completion("No.", "refusal"), "declined"),
        (SILENT, "did not end in time"),
    ],
)
def test_turning_a_wrong_answer_into_an_unfinished_one_never_raises_a_score(service, tasks, reply, cause, monkeypatch):
    if reply is SILENT:
        monkeypatch.setattr("haloforge.model.server.client.TIMEOUT_S", 2)
    service.answer = lambda request: reply if name_task(request) == "square" else solve(request)
    for _ in range(2):
        result, printed = run(service.url, tasks)
    assert (result["tasks"], result["greedy"], "unanswered" in result) == (3, pytest.approx(2 / 3), False)
    assert [(cause in why, count) for why, count in result["settings"]["unfinished"].items()] == [(True, 1)]
    assert cause in printed
    assert len(list_asked(service)) == 3 + (reply is SILENT), "it gets no second try"


def test_a_limit_that_the_server_names_is_used_and_recorded(service, tasks):
    service.answer = lambda asked: (400, "max_tokens must be <= 1000") if asked["max_tokens"] > 1000 else solve(asked)
    assert run(service.url, tasks)[0]["settings"]["servers_limit"] == service.asked[-1]["max_tokens"] == 1000


@pytest.mark.long
def test_a_result_records_who_answered_that_it_thought_and_all_tokens(service, tasks):
    def answer(request):
        reply = make_completion(solve(request))
        reply.body["usage"]["total_tokens"], reply.body["model"] = 400, "resident"
        return reply

    service.answer = answer
    fields = ["--request=reasoning_effort=none", "--request=provider.sort=price", "--request=seed=null"]
    result, printed = run(service.url, tasks, *fields, "--set=model.chat_template_kwargs={enable_thinking: false}")
    assert [*map(name_task, service.asked)] == [None, *BODIES], "the first request loads the model, and costs nothing"
    assert (result["cost"]["tokens_out"], result["settings"]["answered_by"]) == (3 * 300, ["resident"])
    assert "came from resident" in printed
    assert "thought before 3 answers in spite of chat_template_kwargs" in printed
    sent = service.asked[-1]
    assert (sent["reasoning_effort"], sent["provider"], "seed" in sent) == ("none", {"sort": "price"}, False)
    run(service.url, tasks, "--request=reasoning_effort=low")
    assert [asked["reasoning_effort"] for asked in list_asked(service)] == ["none"] * 3 + ["low"] * 3


@pytest.mark.long
def test_several_models_end_in_a_ranking_although_one_fails(service, tasks):
    answers = {
        "a/weak": lambda request: solve(request, square="0"),
        "gone": lambda _: (404, "no model"),
        "b/weak": solve,
    }
    service.answer = lambda request: answers[request["model"]](request)
    words = [f"--url={service.url}", f"--prompts={tasks}", f"--output={tasks.parent}"]
    done = CliRunner().invoke(app, ["benchmark", "run", *words, *(f"--model={name}" for name in answers)])
    assert (done.exit_code, "gone is not ranked" in done.output) == (3, True)
    for text in (done.output, tasks.with_name("compare.html").read_text()):
        assert "Ranked over 3 of 3 tasks" in text
        assert "b--weak cannot be told apart from a--weak" in text


@pytest.mark.long
def test_gaps_go_by_chat_unless_the_result_began_otherwise_and_the_warning_mends_that(service, gaps):
    filled = []
    service.answer = lambda _: "pass"
    service.routes["/infill"] = lambda request: filled.append(request) or Raw(200, {"content": "    pass"})
    assert (run(service.url, gaps, name="new")[0]["settings"]["form"], filled) == ("chat", [])
    old, _ = run(service.url, gaps, "--form=infill", name="old")
    assert "\n```" in filled[-1]["stop"]
    identity = gaps.with_name("old.samples") / "identity.json"
    record = json.loads(identity.read_text())
    released = {key: record["prompt_form"][key] for key in ("form", "generation", "chat_template_kwargs", "seed")}
    released |= {"served": record["model"]["served"], "tasks": old["settings"]["tasks"]}
    identity.write_text(json.dumps(released))
    settings = run(service.url, gaps, "--samples=1", name="old")[0]["settings"]
    assert (settings["form"], settings["max_new_tokens"]) == ("chat+infill", 1024)

    compare = ["benchmark", "compare", *(str(gaps.with_name(name)) for name in ("new.json", "old.json"))]
    above_table = CliRunner().invoke(app, compare).output.partition("greedy")[0]
    (command,) = [line for line in above_table.splitlines() if line.startswith("  haloforge")]
    assert CliRunner().invoke(app, shlex.split(command)[1:]).exit_code == 0
    assert "Warning" not in CliRunner().invoke(app, compare).output


@pytest.mark.long
def test_a_spreadsheet_of_questions_is_a_benchmark_with_a_lenient_score(service, tmp_path):
    (sheet := tmp_path / "questions.csv").write_text(
        "Who lives in oslo?,SELECT name FROM customers WHERE city = 'Oslo'"
    )
    service.answer = lambda _: "SELECT id, name FROM customers WHERE city = 'Oslo'"
    database = f"--database={write_database(tmp_path / 'shop.db')}"
    result, printed = run(service.url, sheet, database)
    assert (result["greedy"], result["lenient"], "lenient" in printed) == (0, 1, True)
    assert "Oslo" in str(service.asked[-1])
    run(service.url, sheet, database, "--no-values", "--fresh")
    assert "Oslo" not in str(service.asked[-1])


def test_llama_cpp_with_another_file_under_the_same_name_does_not_continue_a_result(service, tasks, caplog):
    def load(file):
        service.routes["/v1/models"] = lambda _: Raw(200, {"data": [{"id": file, "owned_by": "llamacpp"}]})

    service.answer = solve
    load("/models/q8.gguf")
    run(service.url, tasks, model="q4")
    assert "does not list q4; q8.gguf may answer in its place" in caplog.text
    load("/models/q4.gguf")
    run(service.url, tasks, model="q4")
    assert len(list_asked(service)) == 6


@pytest.mark.parametrize(
    "words",
    [
        ["--at-once=2"],
        ["--form=chat"],
        ["--request=a=1"],
        ["--url=localhost:1", "--request=stream=true"],
        ["--model=n", "--output=a.json"],
        ["--url=x:y"],
        ["--url=localhost:1", "--k=5"],
    ],
)
def test_bad_flags_are_refused_before_any_request(tasks, words):
    assert CliRunner().invoke(app, ["benchmark", "run", "--model=m", f"--prompts={tasks}", *words]).exit_code == 2


@pytest.mark.long
def test_eval_needs_no_heavy_package_and_lets_a_base_model_continue_the_code(service, tmp_path):
    row = {"task_id": "HumanEval/0", "prompt": "def f(n):\n", "canonical_solution": "    return 1\n"}
    row |= {"entry_point": "f", "test": "def check(candidate):\n    assert candidate(0) == 1\n"}
    (tmp_path / "set.jsonl").write_text(json.dumps(row))
    text = {"choices": [{"text": "    return 1\n\nx = [1,\nassert False\nf(", "finish_reason": "length"}]}
    service.routes["/v1/completions"] = lambda request: Raw(200, text) if request["prompt"] == row["prompt"] else 400
    absent = dict.fromkeys(("torch", "ray", "vllm", "transformers", "openai", "datasets", "jinja2"))
    code = f"import sys; sys.modules.update({absent}); from haloforge.__main__ import main; main()"
    words = ["benchmark", "eval", "--benchmark=humaneval", "--input=set.jsonl", "--form=completion", "--model=a/b:7b"]
    subprocess.run([sys.executable, "-c", code, *words, f"--url={service.url}"], cwd=tmp_path, check=True)
    result = json.loads((tmp_path / "results/b:7b-humaneval.json").read_text())
    assert (result["greedy"], result["cut_off"], result["settings"]["form"]) == (1, 0, "completion")


@pytest.mark.parametrize(("server", "route"), [("llama.cpp", "/infill"), ("ollama", "/completions"), ("neither", None)])
def test_a_gap_goes_to_the_route_that_fills_in_the_middle_and_is_cut(service, server, route):
    text = "```python\ndef f():\n    # MISSING\n    return y\n```"
    task = Task("t", text, "python", metadata={"category": "gap"}, place=Place("p", "a.py", "f", 1, (2, 3), (2, 2)))
    asked, runs_on = [], "    y = 1\n    z = 2\n    and so"

    def record(body):
        return lambda request: asked.append(request) or Raw(200, body)

    service.replies = ["by chat"]
    service.routes = {
        "/infill": record({"content": runs_on, "stop_type": "limit"}) if server == "llama.cpp" else lambda _: 501,
        "/api/show": lambda _: Raw(200, {"capabilities": ["completion", *["insert"] * (server == "ollama")]}),
        "/v1/completions": record({"choices": [{"text": runs_on, "finish_reason": "length"}]}),
    }

    async def ask():
        async with Client(parse_address(service.url), "m", None) as client:
            assert await client.find_infill_route() == route
            return await Asker(client, RaftConfig(), True, route).ask(SampleRequest("t/0", task, 0, 0, 0, 0.0, 64))

    reply = asyncio.run(ask())
    assert (reply.text, reply.error) == ("```python\n    y = 1\n```" if route else "by chat", None)
    assert not route or {"def f():\n", "\n    return y\n"} <= {*map(str, asked[-1].values())}


class Page(HTMLParser):
    def __init__(self, text):
        super().__init__()
        self.tags, self.text = [], ""
        self.feed(text)

    def handle_starttag(self, tag, attributes):
        self.tags.append((tag, dict(attributes).get("style")))

    def handle_data(self, data):
        self.text += data


@pytest.mark.long
def test_compare_writes_a_page_with_intervals_and_the_tasks_that_differ(service, tasks):
    service.answer = lambda request: solve(request, square="'</pre><script>'", negate="0")
    run(service.url, tasks, name="<img src=x>")
    service.answer = solve
    run(service.url, tasks, name="good")
    good = tasks.with_name("good.json")
    good.write_text(good.read_text().replace('"form": "chat"', '"form": "chat+infill"'))
    results = [str(tasks.with_name(name)) for name in ("<img src=x>.json", "good.json")]
    assert "asked by chat → chat+infill" in CliRunner().invoke(app, ["benchmark", "compare", *results]).output
    page = Page(tasks.with_name("compare.html").read_text())
    assert not {"script", "img"} & {tag for tag, _ in page.tags}
    assert "differ: 2 of 3" in page.text
    assert [word in page.text for word in ("Write square", "</pre><script>", "Write double")] == [True, True, False]
    assert page.text.index("good") < page.text.index("<img"), "the best comes first"
    # Wilson's interval of 3 in 3 begins at 3 / (3 + 1.96²), and the continuity correction takes off 1/6.
    assert ("i", "left: 27.2%; width: 72.8%") in page.tags
    assert CliRunner().invoke(app, ["benchmark", "compare", *results, f"--output={results[1]}"]).exit_code == 2


@pytest.fixture
def gaps(tmp_path):
    """A file with the gaps of a project."""
    source = "def total(numbers):\n    found = 0\n    for one in numbers:\n        found += one\n    return found\n"
    test = "from sums import total\n\n\ndef test_it():\n    assert total([2, 3]) == 5\n"
    folder = write_files(tmp_path / "sums", {"sums.py": source, "test_sums.py": test})
    file = folder.with_name("gaps.jsonl")
    done = CliRunner().invoke(
        app, ["data", "mine", str(folder), f"--output={file}", f"--python={sys.executable}", "--limit=3"]
    )
    assert done.exit_code == 0, done.output
    rows = [row for row in map(json.loads, file.read_text().splitlines()) if row["category"] == "gap"]
    file.write_text("".join(json.dumps(row) + "\n" for row in rows))
    return file


@pytest.fixture
def llama_server(tmp_path):
    """The address of llama.cpp's server, which has 512 tokens of context and wants a key."""
    program, model = shutil.which("llama-server"), os.environ.get("HALOFORGE_TEST_GGUF")
    if not program or not model:
        pytest.skip("needs llama-server, and in HALOFORGE_TEST_GGUF a model that chats and fills in the middle")
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    words = ["--model", model, "--host", "127.0.0.1", "--port", str(port), "--ctx-size", "512", "--parallel", "1"]
    with (tmp_path / "server.log").open("w") as log:
        server = subprocess.Popen([program, *words, "--threads", "1", "--api-key", "made-up"], stdout=log, stderr=log)
    try:
        while "listening on" not in (tmp_path / "server.log").read_text(errors="replace"):
            assert server.poll() is None, (tmp_path / "server.log").read_text(errors="replace")[-3000:]
            time.sleep(0.2)
        yield f"127.0.0.1:{port}"
    finally:
        server.terminate()
        server.wait()


@pytest.mark.long
def test_llama_cpps_own_server_is_measured_and_teaches(llama_server, tasks, gaps, monkeypatch):
    monkeypatch.setenv("HALOFORGE_API_KEY", "another")
    easy = {"id": "add", "prompt": "Write add(a, b) in Python. Only code.", "tests": "assert add(2, 3) == 5"}
    rows = [easy, {**easy, "id": "long", "prompt": "one two " * 600}]
    tasks.write_text("".join(json.dumps({**row, "language": "python"}) + "\n" for row in rows))
    assert "correct the key" in run(llama_server, tasks, exit_code=3)[1]
    monkeypatch.setenv("HALOFORGE_API_KEY", "made-up")
    result, _ = run(llama_server, tasks, "--set=generation.max_new_tokens=48")
    assert (result["tasks"], result["greedy"]) == (1, 1)
    assert "too long" in result["unanswered"]["long/0"]
    assert result["settings"]["served"]["file"] == Path(os.environ["HALOFORGE_TEST_GGUF"]).name
    assert 0 < result["cost"]["tokens_out_per_solved"] <= 48

    result, _ = run(llama_server, gaps, "--form=infill", "--set=generation.max_new_tokens=24", name="real")
    assert result["settings"]["form"] == "chat+infill"
    for row in map(json.loads, gaps.with_name("real.samples").joinpath("verified.jsonl").read_text().splitlines()):
        assert row["status"] in ("passed", "tests_failed"), "it fits the gap"
        assert "return found" not in row["completion"]

    words = ["data", "answer", str(tasks), "--backend=openai", "--model=m", f"--url={llama_server}"]
    assert "1 new rows" in CliRunner().invoke(app, words).output


def test_an_edited_reward_scores_the_stored_answers_again_and_is_not_compared_with_the_old_one(service, tasks):
    reward = tasks.with_name("graded_answers.py")
    service.answer = solve
    results = []
    for value in (1, 20):
        reward.write_text(f"def reward(completions):\n    return [{value}] * len(completions)\n")
        results.append(run(service.url, tasks, f"--verifier={reward}:reward")[0])
    assert [result["greedy"] for result in results] == [1, 20]
    assert len(list_asked(service)) == 3
    with pytest.raises(BadInput, match="different rewards"):
        compare_results(*results)


@pytest.mark.long
def test_a_model_does_not_gain_by_losing_only_its_worst_scores(service, tasks):
    reward = tasks.with_name("penalty.py")
    reward.write_text(
        "def reward(completions):\n"
        "    return [-1 if 'square' in text else None if 'unclear' in text else -5 for text in completions]\n"
    )
    options = (f"--verifier={reward}:reward", "--samples=2")
    service.answer = solve
    plain, _ = run(service.url, tasks, *options, name="plain")
    service.answer = lambda request: solve(request) if name_task(request) == "square" else "unclear"
    evasive, _ = run(service.url, tasks, *options, name="evasive")

    assert evasive["abstentions"]["counted_as"] == -1
    difference = compare_results(plain, evasive)
    assert difference.greedy.gain.mean == difference.sampled.gain.mean == 0


def test_a_model_does_not_gain_by_making_the_reward_abstain(service, tasks):
    reward = tasks.with_name("abstaining.py")
    reward.write_text(
        "def reward(completions):\n    return [1 if 'square' in text else None for text in completions]\n"
    )
    service.answer = solve
    result, output = run(service.url, tasks, f"--verifier={reward}:reward")
    assert result["greedy"] == 1 / 3
    assert "the reward abstained on 2 answers, which count as 0" in output


def test_a_server_gets_a_tasks_functions_and_its_calls_in_openais_form(service, tmp_path):
    row = {"id": "a", "prompt": [QUESTION, CALL, RESULT], "answer": "1717", "tools": [SCHEMA]}
    (tmp_path / "tasks.jsonl").write_text(json.dumps(row))
    service.answer = lambda _: "1717"
    run(service.url, tmp_path / "tasks.jsonl")
    _, call, result = service.asked[-1]["messages"]
    assert service.asked[-1]["tools"] == [SCHEMA]
    assert call["tool_calls"][0]["function"] == {"name": "count", "arguments": '{"article": "bolts"}'}
    assert result["tool_call_id"] == call["tool_calls"][0]["id"]
