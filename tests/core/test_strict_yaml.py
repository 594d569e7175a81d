"""No-break spaces in YAML, as web pages and word processors leave them."""

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.strict_yaml import parse_yaml


@pytest.mark.parametrize(
    "text",
    [
        "model:\n  name:~org/base\n",
        "- id: a\n- id:~b\n  prompt: Add.\n",
        "model:\n~~name: org/base\n",
        "tools:\n  -~python\n",
        "model:\n  name: org/base~# small\n",
        "a: 1\nmodel: {name:~org/base}\n",
    ],
)
def test_one_that_stands_for_a_space_of_the_syntax_is_refused_by_its_line(text):
    with pytest.raises(BadInput, match="line 2 has a no-break space"):
        parse_yaml(text.replace("~", "\u00a0"), "config.yaml")


def test_one_is_dropped_around_an_unquoted_value_and_kept_in_a_text():
    text = "a: ~org/base~\nb: Note:~10~km\nc: '~x~'\nd: |\n  key:~x\n".replace("~", "\u00a0")
    expected = ["org/base", "Note:~10~km", "~x~", "key:~x\n"]
    assert [value.replace("\u00a0", "~") for value in parse_yaml(text, "tasks.yaml").values()] == expected
