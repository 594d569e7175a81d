"""Tasks as a teacher writes them from docs: the text that follows a task's heading."""


def write_task(prompt, solution, tests):
    return f"{prompt}\n\n### Solution\n```python\n{solution}\n```\n\n### Tests\n```python\n{tests}\n```"


def write_awk_task(prompt, program, *cases):
    tests = "".join(f"INPUT:\n{given}\nOUTPUT:\n{printed}\n" for given, printed in cases)
    return f"{prompt}\n\n### Solution\n```awk\n{program}\n```\n\n### Tests\n```\n{tests}```"


def number_tasks(*texts):
    return "\n\n".join(f"### Task {number}\n{text}" for number, text in enumerate(texts, 1))


BAND = write_task(
    "Write `band(low, high)`, which returns the span of prices from low to high.",
    "import spans\n\ndef band(low, high):\n    return spans.between(low, high)",
    "from spans import Span\nassert band(1, 2) == Span(1, 2)\nassert band(3, 5) == Span(3, 5)",
)
"""A good task on the library of own_library.py."""
