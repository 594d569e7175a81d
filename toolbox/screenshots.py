"""Retakes the screenshots in docs/images. Needs Chromium, and the demo as a job that has just begun:

cluster/submit.sh --submission-id demo --no-wait -- python -m haloforge.raft && python -m toolbox.screenshots
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from benchmarks.browser import open_browser
from haloforge.core import paths
from haloforge.model.metadata import read_json_object

IMAGES = Path(__file__).parents[1] / "docs/images"
WIDTH = 1280
MARGIN = 12


def wait_for_cycle(run: Path, cycle: int) -> None:
    while not (run / f"cycle_{cycle}_verified.jsonl").exists():
        time.sleep(0.5)


def take_dashboard(browser: Any, run: Path) -> None:
    command = [str(Path(sys.executable).with_name("ray")), "get-auth-token"]
    variables = {"RAY_AUTH_MODE": "token"}
    token = subprocess.check_output(command, env=os.environ | variables, text=True).strip()
    page = browser.new_page(viewport={"width": WIDTH, "height": 1020})
    page.goto(f"{read_json_object(run / 'progress.json')['dashboard']}/#/jobs/demo")
    page.locator("input[type=password]").fill(token)
    page.keyboard.press("Enter")
    page.get_by_text("tasks solved").wait_for()
    page.get_by_text("Total: 100").wait_for()
    page.screenshot(path=IMAGES / "dashboard.png", clip={"x": 66, "y": 462, "width": WIDTH - 66, "height": 445})
    page.close()


def read_address(output: Iterable[str]) -> str:
    for line in output:
        if match := re.search(r"http://\S+", line):
            return match[0]
    raise RuntimeError("`haloforge ui` printed no address")


def take_top(page: Any, last_element: str, file: Path) -> None:
    box = page.locator(last_element).bounding_box()
    clip = {"x": 0, "y": 0, "width": WIDTH, "height": box["y"] + box["height"] + MARGIN}
    page.screenshot(path=file, clip=clip, full_page=True)


def take_page(browser: Any, run: Path) -> None:
    command = [sys.executable, "-m", "haloforge", "ui", str(run)]
    # Started from there, the page shows relative paths.
    with subprocess.Popen(command, cwd=run.parents[1], stdout=subprocess.PIPE, text=True) as server:
        try:
            address = read_address(server.stdout or ())
            page = browser.new_page(viewport={"width": WIDTH, "height": 1250})
            page.goto(address)
            page.locator("#grid td", has_text="2/2").first.click()
            page.locator("#detail").get_by_text("#include").first.wait_for()
            page.evaluate("scrollTo(0, 0)")  # the click has scrolled, and boxes are relative to the viewport
            take_top(page, "#curves", IMAGES / "live.png")
            take_top(page, ".columns", IMAGES / "report.png")
        finally:
            server.terminate()


def main(run: Path) -> None:
    with open_browser() as browser:
        wait_for_cycle(run, 2)
        take_dashboard(browser, run)
        wait_for_cycle(run, 3)
        take_page(browser, run)


if __name__ == "__main__":
    main(paths.home() / "runs/demo")
