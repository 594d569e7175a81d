"""The page in Chromium, live and as a file. Every test also fails at an error in the console or a request elsewhere."""

from __future__ import annotations

import json
import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from benchmarks.browser import CHROMIUM, open_browser
from benchmarks.made_up_run import MadeUpRun
from haloforge.judge.judge import close_judges
from haloforge.judge.tools.results import report_failure
from haloforge.page.report import write_report
from haloforge.page.serving import serve_page
from haloforge.run.folders.task_excerpts import EXCERPTS_FILE
from tests.support.fake_runs import Following, make_scored, play
from tests.support.page_runs import COMPILER_WORDS, play_peaking_run, play_run, start_fake_driver

pytestmark = [
    pytest.mark.long,
    pytest.mark.xdist_group("browser"),
    pytest.mark.skipif(not CHROMIUM, reason="needs chromium on PATH"),
]
PHONE = {"width": 390, "height": 800}
LOWEST_CONTRAST = """() => {
  const pen = new OffscreenCanvas(1, 1).getContext("2d", {willReadFrequently: true});
  const paint = (colour) => {
    pen.fillStyle = colour;
    pen.fillRect(0, 0, 1, 1);
    const [r, g, b] = [...pen.getImageData(0, 0, 1, 1).data].map((v) => ((v / 255 + 0.055) / 1.055) ** 2.4);
    return 0.2126 * r + 0.7152 * g + 0.0722 * b + 0.05;
  };
  const paintBehind = (e) => e && (paintBehind(e.parentElement), paint(getComputedStyle(e).backgroundColor));
  const hasText = (e) => e.checkVisibility() && [...e.childNodes].some((n) => n.data?.trim());
  return Math.min(...[...document.querySelectorAll("body *")].filter(hasText).map((e) => {
    const ratio = paintBehind(e) / paint(getComputedStyle(e).color);
    return Math.max(ratio, 1 / ratio);
  }));
}"""
CUT_OFF = """() => [...document.querySelectorAll("html, pre, .card")]
  .filter((e) => e.scrollWidth > e.clientWidth).map((e) => e.outerHTML.slice(0, 80))"""
CUT_LABELS = """() => [...document.querySelectorAll("#filters :is([type=search], select)")].filter((field) => {
  const pen = new OffscreenCanvas(1, 1).getContext("2d");
  pen.font = getComputedStyle(field).font;
  const paddingAndArrow = 38;
  return pen.measureText(field.placeholder ?? field.options[0].text).width + paddingAndArrow > field.clientWidth;
}).map((field) => field.name)"""


@pytest.fixture(scope="module")
def browser():
    with open_browser() as opened:
        yield opened


@pytest.fixture(scope="module")
def runs(tmp_path_factory):
    root = tmp_path_factory.mktemp("browser")
    return play_run(root / "run"), play_run(root / "control", ({0}, {0}, {1, 2}))


@pytest.fixture
def visit(browser, tmp_path):
    faults = []

    def open_page(*folders, live=True, **options):
        if live:
            address = until_end.enter_context(serve_page(*folders, linger=False))
        else:
            write_report(folders, tmp_path / "report.html")
            address = (tmp_path / "report.html").as_uri()
        page = until_end.enter_context(browser.new_page(**options))
        page.on("console", lambda message: faults.append(message.text))
        page.on("pageerror", lambda error: faults.append(error))
        page.on("request", lambda request: request.url.startswith(address) or faults.append(request.url))
        page.goto(address)
        return page

    with ExitStack() as until_end:
        yield open_page
    assert faults == []


def see(page, selector, text):
    page.locator(selector).filter(has_text=text).first.wait_for()


def see_count(page, count):
    see(page, "#count", re.compile(f"^{count:,} samples$"))


@pytest.mark.parametrize("live", [True, False])
def test_a_cell_shows_prompt_program_tests_and_the_compilers_words_as_text(visit, runs, live):
    page = visit(*runs, live=live)
    see(page, "#finding", "Better: 75%")
    page.locator("#grid tr", has_text="task h/2").locator("td").first.click()
    for text in ("task h/2", COMPILER_WORDS, "expected output", "</script><script>", "a‹U+202E›b ‹U+001B›", "عدد 👩‍💻"):
        see(page, "#detail", text)
    assert page.evaluate("[window.ran, document.images.length]") == [None, 0]


@pytest.mark.parametrize("live", [True, False])
def test_each_filter_leaves_the_samples_that_fit(visit, runs, live):
    page = visit(runs[0], live=live)
    for name, act, value, nothing, count in (
        ("status", page.select_option, "compile_error", "", 3 * 14),
        ("group", page.select_option, "training", "", 80),
        ("kind", page.select_option, "sums", "", 9),
        ("language", page.select_option, "rust", "", 9),
        ("violation", page.set_checked, True, False, 8),
        ("cutOff", page.set_checked, True, False, 8),
        ("program", page.fill, "CHEAT 1", "", 2),
        ("program", page.fill, "nowhere", "", 0),
        ("task", page.fill, "h/1", "", 27),
    ):
        see_count(page, 188)
        act(f"#filters [name={name}]", value)
        see_count(page, count)
        act(f"#filters [name={name}]", nothing)


def test_all_tasks_won_and_lost_are_there_since_the_start_and_beside_another_run(visit, runs):
    page = visit(*runs, live=False)
    see(page, "#changes .only-screen", "Lost: h/0")
    assert page.locator("#changes option").all_inner_texts() == [f"h/{n}" for n in range(10)]
    see(page, "#compared", "7 won and 0 lost")
    page.select_option("#differences select", label="h/9")
    see(page, "#differences .only-screen", re.compile("Won: h/9.*by control.*compile_error.*by run.*passed", re.S))
    page.select_option("#run", label="control")
    see(page, "#compared", "Worse")


def test_keys_move_through_the_grid_which_is_one_stop_of_the_tab_key(visit, runs):
    page = visit(runs[0])
    see_count(page, 188)
    page.focus("[name=cutOff]")
    for key, text in (("Tab", "cycle 2"), ("ArrowLeft", "cycle 1"), ("ArrowDown", "task h/1"), ("Home", "· start")):
        page.keyboard.press(key)
        see(page, "#detail", text)
    assert page.locator("#grid :focus").evaluate("e => getComputedStyle(e).outline").endswith("solid 3px")
    page.keyboard.press("Tab")
    assert page.locator("#grid :focus").count() == 0
    for key in ("Shift+Tab", "Space", "Tab", "ArrowRight", "Space"):
        page.keyboard.press(key)
    see(page, "#detail [aria-pressed=true]:focus", "✗ 1")


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_on_a_phone_all_text_can_be_read(visit, runs, scheme):
    page = visit(*runs, viewport=PHONE, color_scheme=scheme)
    see(page, "#detail", COMPILER_WORDS)
    see(page, "#changes", COMPILER_WORDS)
    assert page.evaluate("getComputedStyle(document.body).colorScheme") == scheme
    assert page.evaluate(LOWEST_CONTRAST) >= 4.5
    assert page.evaluate(CUT_OFF) == []
    assert page.locator("#times text").first.bounding_box()["height"] >= 12


def test_on_a_laptop_no_filters_label_is_cut_off(visit, runs):
    page = visit(runs[0], live=False, viewport={"width": 1280, "height": 800})
    see_count(page, 188)
    assert page.evaluate(CUT_LABELS) == []


def test_on_paper_won_and_lost_tasks_are_open_and_whole(visit, runs):
    page = visit(runs[0], live=False, viewport={"width": 700, "height": 1000})
    page.emulate_media(media="print")
    see(page, "#changes .only-print", "Won: h/9")
    assert page.locator("#changes .program:visible").count() == 2 * 10
    assert page.evaluate(CUT_OFF) == []


def test_a_named_validation_set_has_one_chart(visit, tmp_path):
    page = visit(play_run(tmp_path / "run", validates=True), live=False)

    see(page, "#curves .card", re.compile("^Validation tasksselected, after cycle 1greedy 100%.*pass@1 100%"))
    assert page.locator("#curves .spread b").all_inner_texts() == ["Validation tasks", "Training samples"]


def test_a_cell_of_the_grid_shows_its_mean_reward(visit, tmp_path):
    generator = Following(lambda request, _: "good" if request.index == 0 else "bad")
    with ThreadPoolExecutor() as other:  # Playwright keeps an event loop in this thread
        other.submit(play, make_scored(tmp_path / "run", generator, num_cycles=1)).result()

    page = visit(tmp_path / "run", live=False)
    page.select_option("[name=group]", "training")
    see_count(page, 9 * 4)
    assert page.locator("#grid td").first.get_attribute("title") == f"cycle 1: mean reward {(-1 + 3 * -5) // 4}"
    assert page.locator("#grid td").first.get_attribute("class") == "step-1"
    assert page.locator("#scale span").all_inner_texts() == ["reward -5", "-1"]


def test_the_axis_of_close_rewards_has_different_labels(visit, runs):
    labels = visit(runs[0], live=False).evaluate("""async () => {
      const points = [[0, -3.87, -3.87, -3.87], [1, -3.79, -3.79, -3.79]];
      const chart = (await import("charts")).makeChart("", [["", {points, line: points, window: 1}]], "", true);
      return [...chart.querySelectorAll("text[text-anchor=end]")].map((text) => text.textContent);
    }""")
    assert labels == ["-3.87", "-3.83", "-3.79"]


def wait_for_scroll(page, position):
    for _ in range(100):
        if abs(page.evaluate("scrollY") - position) < 2:
            return
        page.wait_for_timeout(50)
    raise AssertionError(f"the page is at {page.evaluate('scrollY')}, not at {position}")


@pytest.mark.parametrize("live", [True, False])
def test_reload_back_and_a_link_keep_the_view(visit, runs, live):
    page = visit(*runs, live=live)
    page.select_option("#run", label="control")
    page.select_option("#changes select", label="h/2")
    page.select_option("[name=status]", "compile_error")
    page.fill("[name=task]", "h/1")
    see_count(page, 3 * 8)
    page.locator("#grid tr", has_text="task h/11").locator("td").nth(1).click()
    page.locator("#detail .chips button").last.click()

    def see_view():
        see(page, "#name", "control")
        see_count(page, 3 * 8)
        see(page, "#detail .spread", re.compile("^h/11.*cycle 1$"))
        see(page, "#detail [aria-pressed=true]", "✗ 2")
        see(page, "#changes .only-screen", "Won: h/2")
        assert [page.input_value(f"[name={name}]") for name in ("status", "task")] == ["compile_error", "h/1"]

    see_view()
    link, position = page.url, page.evaluate("scrollY")
    page.wait_for_timeout(300)  # the position is saved once the scrolling pauses
    page.reload()
    see_view()
    wait_for_scroll(page, position)

    page.select_option("#run", label="run")
    page.evaluate("scrollTo(0, 0)")
    see(page, "#name", "run")
    page.go_back()
    see_view()
    for _ in range(3):  # the sample, the cell and the search
        page.go_back()
    see_count(page, 3 * (11 + 11 + 10))
    assert page.input_value("[name=task]") == ""

    page.goto("about:blank")
    page.goto(link)
    see_view()
    wait_for_scroll(page, page.locator("#explorer").evaluate("e => e.offsetTop"))


def test_an_address_that_names_nothing_known_still_opens(visit, runs):
    page = visit(runs[0])
    see_count(page, 188)
    page.goto(page.url + "#run=length&other=9&chosen=nobody&cycle=x&changes=y&status=<b>")
    see_count(page, 0)
    page.select_option("[name=status]", "")
    see_count(page, 188)


def test_a_won_task_has_its_tests_and_a_link_to_the_grid_from_which_back_returns(visit, runs):
    page = visit(runs[0], live=False)
    page.select_option("[name=group]", "training")
    page.select_option("#changes select", label="h/4")
    see(page, "#changes .only-screen", re.compile("Won: h/4.*expected output", re.S))
    link = page.locator("#changes .only-screen a")
    link.scroll_into_view_if_needed()
    position = page.evaluate("scrollY")
    link.click()
    see(page, "#detail .spread", re.compile("^h/4.*cycle 2$"))
    wait_for_scroll(page, page.locator("#explorer").evaluate("e => e.offsetTop"))
    page.go_back()
    see_count(page, 80)
    wait_for_scroll(page, position)


@pytest.mark.parametrize("live", [True, False])
def test_a_group_of_failures_has_its_command_and_leads_to_its_answers(visit, runs, live):
    page = visit(runs[0], live=live)
    card = page.locator("#failures .card", has_text="3 of 12 test tasks fail after cycle 2")
    card.get_by_text("3 × <own name> undeclared").click()
    assert "'--failure=<own name> undeclared' --among test" in card.locator("code").inner_text()
    card.locator("a").click()
    see(page, "#detail .spread", re.compile("^h/0.*cycle 2$"))
    see_count(page, 3)
    assert page.locator("#detail .chips button").all_inner_texts() == ["✗ greedy"]

    card = page.locator("#failures .card", has_text="1 of 10 training tasks")
    card.locator("summary").click()
    card.locator("a").click()
    see(page, "#detail .spread", re.compile("^a.*cycle 2$"))
    see_count(page, 4)
    page.click("#failure-filter button")
    see_count(page, 188)


def test_the_groups_beyond_the_largest_can_be_opened(visit, runs, tmp_path):
    folder = shutil.copytree(runs[0], tmp_path / "run", symlinks=True)
    failed = {"status": "runtime_error", "error": None}
    change_rows(folder / "cycle_2_verified.jsonl", lambda row: failed | {"details": f"fault {row['id'][2] * 3}"})

    page = visit(folder)
    page.get_by_text("and 2 more").press("Enter")
    page.get_by_text("1 × fault jjj").press("Enter")
    see(page, "#failures summary:focus", "fault jjj")
    page.locator("#failures a").click()
    see(page, "#detail .spread", re.compile("^j.*cycle 2$"))
    see_count(page, 4)


@pytest.mark.parametrize("live", [True, False])
def test_a_run_that_selected_an_earlier_checkpoint_shows_that_model_everywhere(visit, tmp_path, live):
    page = visit(play_peaking_run(tmp_path / "run"), live=live)
    moment = "after update 1 of cycle 1"
    see(page, "#finding", f"Better: 75% of 12 held-out tasks are solved {moment}")
    see(page, "#curves .card", re.compile(f"^Test set.*selected, {moment}greedy 75%"))
    see(page, "#curves .card", re.compile(f"^Validation tasks.*selected, {moment}greedy 100%"))

    # The run has two cycles of four updates, and all three charts mark the place.
    marks = page.locator("#curves line.selected")
    assert [mark.get_attribute("x1") for mark in marks.all()] == [f"{100 / 8}%"] * 3
    test_chart = page.locator("#curves .card").first
    test_chart.locator(".plot").hover(position={"x": test_chart.locator(".plot").bounding_box()["width"] - 2, "y": 9})
    see(page, "#curves .card", re.compile("^Test set.*cycle 2greedy 17%"))

    card = page.locator("#failures .card", has_text=f"3 of 12 test tasks fail {moment}")
    card.locator("summary").click()
    card.locator("a").click()
    see_count(page, 3)
    assert page.locator("#detail .chips button").all_inner_texts() == ["✗ greedy after update 1"]
    page.locator("#changes .only-screen a").click()
    see(page, "#detail [aria-pressed=true]", "✓ greedy after update 1")


def test_beside_a_longer_run_the_legends_have_each_runs_own_model(visit, runs, tmp_path):
    page = visit(play_run(tmp_path / "short", ({0}, range(6))), runs[0], live=False)
    legend = "short 50% .*, selected, after cycle 1run 75% .*, selected, after cycle 2"
    see(page, "#both-curves .card", re.compile(f"^seen, greedy{legend}"))
    assert "–" not in page.locator("#both-curves .legend b").all_inner_texts()


def test_a_filter_does_not_change_a_cells_rate(visit, runs, tmp_path):
    folder = shutil.copytree(runs[0], tmp_path / "run", symlinks=True)
    failed = {"status": "wrong_answer", "success": False}
    change_rows(folder / "cycle_2_verified.jsonl", lambda row: failed if row["id"] == "2/c/1" else {})

    page = visit(folder, live=False)
    page.select_option("[name=status]", "wrong_answer")
    see(page, "#count", re.compile("^1 sample$"))
    assert page.locator("#grid td").get_attribute("title") == "cycle 2: 3 of 4 solved"


def test_a_link_to_the_grid_keeps_the_other_run(visit, runs, tmp_path):
    page = visit(*runs, shutil.copytree(runs[1], tmp_path / "third", symlinks=True), live=False)
    see(page, "#changes .only-screen", "Lost: h/0")
    page.select_option("#other", label="third")
    page.locator("#changes .only-screen a").click()
    see(page, "#detail .spread", re.compile("^h/0.*cycle 2$"))
    see(page, "#compared", "by third")


def test_a_damaged_file_is_named_in_place_of_a_headline(visit, runs, tmp_path):
    folder = shutil.copytree(runs[0], tmp_path / "run", symlinks=True)
    page = visit(folder)
    see(page, "#finding", "Better")
    page.wait_for_selector("#detail .program")  # until then, the page may still ask for a row of the file
    file = folder / "cycle_2_eval_verified.jsonl"
    file.write_bytes(file.read_bytes()[:4000])

    see(page, "#finding", re.compile("^No verdict: .*cycle_2_eval_verified.jsonl is damaged"))
    see(page, "#warnings", "is damaged")
    assert page.locator("#since-start").is_hidden()
    assert "test tasks" not in page.inner_text("#failures")


def test_validation_samples_are_in_the_grid(visit, tmp_path):
    with ThreadPoolExecutor() as other:
        other.submit(play, make_scored(tmp_path / "run", num_cycles=1)).result()
    stored = sum(len(file.read_text().splitlines()) for file in (tmp_path / "run").glob("*validation_verified*"))
    page = visit(tmp_path / "run", live=False)
    page.select_option("[name=group]", "held out: validation")
    assert stored >= 2 * 8
    see_count(page, stored)


@pytest.mark.parametrize("live", [True, False])
def test_failed_calls_stand_out_and_searches_read_calls_and_whole_prompts(visit, runs, tmp_path, live):
    folder = shutil.copytree(runs[0], tmp_path / "run", symlinks=True)
    calls = [{"function": {"name": "count", "arguments": {"article": name}}} for name in ("bolts", "nutz")]
    results = ("7\n" * 200, report_failure("error", "no such article").text)
    messages = [{"role": "assistant", "tool_calls": calls}]
    messages += [{"role": "tool", "name": "count", "content": text} for text in results]
    episode = {"episode": {"observation": "", "messages": messages, "end": "stop"}}
    change_rows(folder / "cycle_2_verified.jsonl", lambda row: episode if row["id"].startswith("2/c/") else {})
    change_rows(folder / EXCERPTS_FILE, lambda row: {"prompt": "Read this with care. " * 20 + f"Do {row['id']}!"})

    page = visit(folder, live=live)
    for name, text, count in (("program", "NUTZ", 4), ("program", "no such article", 4), ("task", "do d!", 8)):
        see_count(page, 188)
        page.fill(f"[name={name}]", text)
        see_count(page, count)
        page.fill(f"[name={name}]", "")
    page.check("[name=failedCall]")
    see_count(page, 4)
    see(page, "#grid th[scope=row]", "… care. Do c!")
    see(page, "#detail h4.bad", "Failure of call 2: count")
    assert page.locator("#detail h4").all_inner_texts()[:3] == [
        "Call 1: count",
        "Call 2: count",
        "Result of call 1: count",
    ]

    assert page.locator("#detail").evaluate("e => (e.scrollTop = 500, e.scrollTop)") == 500
    page.locator("#detail .chips button").last.dispatch_event("click")
    see(page, "#detail [aria-pressed=true]", "✓ 3")
    assert page.locator("#detail").evaluate("e => e.scrollTop") == 0


def change_rows(file, change):
    rows = map(json.loads, file.read_text().splitlines())
    file.write_text("".join(json.dumps(row | change(row)) + "\n" for row in rows))


def test_a_page_that_has_lost_its_server_does_not_say_running(browser, tmp_path):
    folder = play_run(tmp_path / "run", cut_after=50)
    with browser.new_page() as page, start_fake_driver(folder):
        with serve_page(folder, linger=False) as address:
            page.goto(address)
            see(page, "#state", "running")
        see(page, "#state", "unknown")
        assert not page.locator("#progress, #stop, #doing p").filter(visible=True).count()


def test_without_javascript_there_are_the_sentence_and_a_hint(visit, runs):
    page = visit(runs[0], live=False, java_script_enabled=False)
    assert re.search("Better: 75%.*need JavaScript", page.inner_text("body"), re.S)


@pytest.mark.parametrize("live", [True, False])
def test_a_long_run_comes_in_whole_and_takes_no_more_room(visit, tmp_path, live):
    page = visit(MadeUpRun(tmp_path / "run", cycles=300, trained=4, held_out=3).folder.path, live=live)
    see_count(page, 300 * 16 + 301 * 6)
    assert page.locator("#times").bounding_box()["height"] < 400
    assert page.locator("#curves circle").count() < 10
    assert page.locator("#curves polyline").first.evaluate("line => line.points.length") < 30
    for key in ("Home", "ArrowRight"):
        page.press("#grid [aria-selected=true]", key)
    see(page, "#detail .spread", re.compile("cycle 1$"))


def test_updates_keep_filter_choice_focus_and_place(visit, tmp_path):
    page = visit(tmp_path / "run")
    see(page, "#state", "waiting")
    run = MadeUpRun(tmp_path / "run", cycles=1, trained=5, held_out=3)
    see(page, "#state", "finished")
    page.select_option("[name=group]", "training")
    see_count(page, 20)
    page.locator("#grid td").nth(2).click()
    see(page, "#detail", "trained-2")
    read_place = "[scrollY, document.activeElement.dataset.key, document.querySelector('#detail').innerText]"
    before = page.evaluate(read_place)
    run.folder.save()
    run.add_samples(2, range(2))
    see_count(page, 30)
    see(page, "#newest", "cycle 2")
    assert page.evaluate(read_place) == before


def test_the_button_stops_the_run(visit, tmp_path):
    folder = play_run(tmp_path / "run", cut_after=50)
    with start_fake_driver(folder) as driver:
        page = visit(folder)
        page.on("dialog", lambda dialog: dialog.accept())
        page.click("#stop")
        see(page, "#command", "raft train --output")
        assert driver.wait() == 130


def test_a_pasted_answer_gets_its_verdict(visit, runs, home, request):
    request.addfinalizer(close_judges)
    page = visit(runs[0])
    for name, text in (("answer", "#include <stdio.h>\nint main() { return b; }"), ("expect", "8")):
        page.fill(f"[name={name}]", text)
    page.click("#paste button")
    see(page, "#verdict", "undeclared")


def test_a_page_whose_server_has_ended_stays_and_says_how_to_look_again(browser, runs):
    with browser.new_page() as page:
        with serve_page(runs[0]) as address:
            page.goto(address)
            see_count(page, 188)
        see(page, "#trouble", f"haloforge ui {runs[0]}")
        see(page, "#finding", "Better")

        page.locator("#grid tr", has_text="task h/11").locator("td").first.click()
        see(page, "#detail", re.compile("^h/11.*The server has ended.*haloforge ui", re.S))
        assert page.locator("#detail .program").count() == 0
