"""What the generators of exported models share. tests/export/test_runtimes.py runs the real runtimes."""

from __future__ import annotations

import asyncio

import pytest

from haloforge.config import RaftConfig
from haloforge.core.records import Place, Task
from haloforge.evaluation.evaluate import make_requests
from haloforge.generators.runtimes import Completion, RuntimeGenerator
from haloforge.judge.kinds.project.kind import LINE_TOKENS
from tests.support.tiny_models import build_model


class Echo(RuntimeGenerator):
    """Answers with the task's text."""

    def _complete(self, request, prompt, limit, stop):
        self.limit = limit
        return Completion(request.task.text, [1], is_cut_off=False)


@pytest.fixture(scope="module")
def echo(tmp_path_factory):
    return Echo(build_model(tmp_path_factory.mktemp("model")), RaftConfig(generation={"stop": ["END", "never"]}))


def ask(generator, task):
    (request,) = make_requests([task], max_new_tokens=1000)
    return asyncio.run(generator.sample(request)).text


def test_an_answer_ends_with_the_users_stop_string(echo):
    assert ask(echo, Task("a", "one END two END")) == "one END"
    assert ask(echo, Task("a", "one")) == "one"


def test_a_part_of_a_function_has_its_prefill_and_no_more_tokens_than_in_the_run(echo):
    place = Place("project", "a.py", "f", first=1, body=(2, 9), lines=(4, 4), prefill="```python\n")
    assert ask(echo, Task("a", "x = 1\n```\nThat is all.", "python", place=place)) == "```python\nx = 1"
    assert echo.limit == 2 * LINE_TOKENS
