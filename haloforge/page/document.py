"""The page as one HTML document: static/page.html with its styles and JavaScript modules inlined."""

from __future__ import annotations

import base64
import html
import json
import secrets
from collections.abc import Sequence
from pathlib import Path
from string import Template

from haloforge.judge.api.answers import LANGUAGES
from haloforge.page.watched import WatchedRun

STATIC = Path(__file__).parent / "static"


def render_document(runs: Sequence[WatchedRun], live: bool) -> str:
    """Render the page without the packed data, which a report appends. The runs must have been refreshed."""
    # An import map lets the modules import each other inside one file, without a bundler.
    modules = {file.stem: _make_module_address(file) for file in sorted(STATIC.glob("*.js"))}
    return Template((STATIC / "page.html").read_text(encoding="utf-8")).substitute(
        nonce=secrets.token_hex(16),
        mode="live" if live else "file",
        title=html.escape(runs[0].name),
        styles="\n".join(file.read_text(encoding="utf-8") for file in sorted(STATIC.glob("*.css"))),
        modules=json.dumps({"imports": modules}),
        languages="".join(f"<option>{name}</option>" for name in LANGUAGES),
        sentences="".join(f"<p>{html.escape(run.format_sentence())}</p>" for run in runs),
    )


def _make_module_address(file: Path) -> str:
    source = file.read_bytes() + f"//# sourceURL={file.name}".encode()
    return f"data:text/javascript;base64,{base64.b64encode(source).decode()}"
