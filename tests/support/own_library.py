"""A user's library `spans`, in a flat project with its own environment, and with secrets beside it."""

import venv

SPANS = """
import clamping

LONGEST = 99

class Span:
    def __init__(self, low, high):
        self.low, self.high = clamping.order(low, high)

    def __eq__(self, other):
        return isinstance(other, Span) and (self.low, self.high) == (other.low, other.high)

    def __contains__(self, number):
        return self.low <= number <= self.high

    def __or__(self, other):
        return Span(min(self.low, other.low), max(self.high, other.high))

class _Nothing:
    def __new__(cls):
        if "_instance" not in vars(cls):
            cls._instance = super().__new__(cls)
        return cls._instance

def _compiled_late():
    _compiled_late.__code__ = (lambda: None).__code__

def between(low, high):
    span = Span(low, high)
    span.made_by = "between"
    return span
"""
BAND = {
    "prompt": "Using spans, write band(low, high).",
    "reference": "import spans\ndef band(low, high): return spans.Span(low, high)",
    "tests": "import spans\nassert band(1, 2) == spans.Span(1, 2)\nassert spans.Span(3, 5) == band(3, 5)",
}


def make_project(folder, is_installed=True):
    venv.create(folder / ".venv", symlinks=True)
    (site,) = folder.glob(".venv/lib/python3*/site-packages")
    (site / "clamping.py").write_text("def order(a, b): return sorted((a, b))")
    if is_installed:
        (site / "_spans.pth").write_text(f"{folder}\n")

    files = {
        "spans/__init__.py": SPANS,
        "spans/.env": "KEY=secret",
        ".gitignore": ".env\n",
        ".env": "KEY=secret",
        "settings.py": "KEY = 'secret'",
        "tests/__init__.py": "secret",
        "tasks/__init__.py": "secret",
        "tasks.jsonl": "secret",
    }
    for name, text in files.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)
    return folder
