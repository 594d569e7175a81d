"""The plain form, in which a model without a chat template is asked. `rendering.py` shows an example."""

from __future__ import annotations

import json

PLAIN_TASK = "### Task\n"
PLAIN_ANSWER = "\n### Answer\n"
PLAIN_STOP = "\n### Task"
PLAIN_TURNS = {"system": ("", "\n\n"), "user": (PLAIN_TASK, PLAIN_ANSWER), "assistant": ("", "\n")}
"""By role: the texts before and after a message."""


def _write_template() -> str:
    template = "{% for message in messages %}"
    for role, (before, after) in PLAIN_TURNS.items():
        text = f"{json.dumps(before)} + message['content'] + {json.dumps(after)}"
        template += "{% if message['role'] == '" + role + "' %}{{ " + text + " }}{% endif %}"
    return template + "{% endfor %}"


PLAIN_TEMPLATE = _write_template()
"""The same form as a Jinja chat template, which an export gives to such a model."""


def is_plain(chat_template: object) -> bool:
    """Whether a model with this chat template, or with none, is asked in the plain form."""
    return not chat_template or str(chat_template).endswith(PLAIN_TEMPLATE)
