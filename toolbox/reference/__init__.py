"""The generated pages of docs/reference/. `make reference` writes them; tests/docs/test_reference.py checks them."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from toolbox.reference.api import build_api_page
from toolbox.reference.commands import build_commands_page
from toolbox.reference.settings import build_settings_page

FOLDER = Path(__file__).parents[2] / "docs/reference"
PAGES: dict[str, Callable[[], str]] = {
    "cli.md": build_commands_page,
    "config.md": build_settings_page,
    "api.md": build_api_page,
}
