"""The page in Chromium, live and as a file. Every test also fails at an error in the console or a request elsewhere."""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from benchmarks.browser import CHROMIUM, open_browser
from benchmarks.made_up_run import MadeUpRun
from haloforge.judge.judge import close_judges
from haloforge.page.report import write_report
from haloforge.page.serving import serve_page
from tests.support.fake_runs import Following, make_scored, play
from tests.support.page_runs import COMPILER_WORDS, play_run, start_fake_driver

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


def test_on_paper_won_and_lost_tasks_are_open_and_whole(visit, runs):
    page = visit(runs[0], live=False, viewport={"width": 700, "height": 1000})
    page.emulate_media(media="print")
    see(page, "#changes .only-print", "Won: h/9")
    assert page.locator("#changes .program:visible").count() == 2 * 10
    assert page.evaluate(CUT_OFF) == []


def test_a_named_validation_set_has_one_chart(visit, tmp_path):
    page = visit(play_run(tmp_path / "run", validates=True), live=False)

    see(page, "#curves .card", re.compile("^Validation tasks.*greedy 75%.*pass@1 75%"))
    assert page.locator("#curves .spread b").all_inner_texts() == ["Validation tasks", "Training samples"]


def test_a_cell_of_the_grid_shows_its_mean_reward(visit, tmp_path):
    generator = Following(lambda request, _: "good" if request.index == 0 else "bad")
    with ThreadPoolExecutor() as other:  # Playwright keeps an event loop in this thread
        other.submit(play, make_scored(tmp_path / "run", generator, num_cycles=1)).result()

    page = visit(tmp_path / "run", live=False)
    page.select_option("[name=group]", "training")
    see_count(page, 9 * 4)
    assert page.locator("#grid td").first.get_attribute("title") == f"cycle 1: mean reward {(-1 + 3 * -5) // 4}"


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
