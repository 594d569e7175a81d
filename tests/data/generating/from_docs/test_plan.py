"""What is asked of the teacher: all of the docs, in requests that are few and always the same."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from haloforge.core.errors import BadInput
from haloforge.data.docs.names import PublicName
from haloforge.data.docs.reading import Section
from haloforge.data.generating.from_docs.plan import plan_from_docs
from haloforge.data.generating.from_docs.questions import QuestionWriter, Subject, split_reply
from haloforge.data.generating.from_docs.wishes import LARGE, SMALL, has_features, plan_batches

AWK = {"languages": {"awk": {"file": "main.awk", "run": "/opt/tools/awk -f {file}"}}}
NAMES = [PublicName(f"call{number}", "(x)", f"Does job {number}.") for number in range(20)]


def write_text(number):
    paragraphs = (f"Paragraph {index} is about `call{number}`." + " More words." * 25 for index in range(6))
    return "\n\n".join(paragraphs)


SECTIONS = [Section(f"Topic {number}", write_text(number), "README.md") for number in range(16)]
"""About 32,000 characters, which mention all but the last four names."""


@pytest.fixture
def readme(tmp_path):
    file = tmp_path / "README.md"
    file.write_text("".join(f"# {section.title}\n\n{section.text}\n\n" for section in SECTIONS))
    return file


def list_wishes(batches):
    return [wish for batch in batches for wish in batch.wishes]


def test_every_section_and_name_is_asked_for_alone_and_what_the_docs_mention_also_combined():
    wishes = list_wishes(plan_batches(SECTIONS, NAMES, LARGE, None))
    alone = [wish for wish in wishes if not wish.partner]
    combined = [wish for wish in wishes if wish.partner]

    assert {wish.section for wish in alone} >= set(SECTIONS)
    assert {wish.name for wish in alone} >= set(NAMES)
    assert {wish.section for wish in combined} == set(SECTIONS)
    assert {wish.name for wish in combined} == {None, *NAMES[:16]}
    assert all(wish.partner != wish.section for wish in combined)


def test_the_tasks_of_a_section_are_spread_over_its_paragraphs():
    wishes = list_wishes(plan_batches(SECTIONS, [], LARGE, None))
    starts = {wish.passage[:11] for wish in wishes if wish.section == SECTIONS[3]}
    assert starts == {f"Paragraph {index}" for index in range(6)}


def test_a_readme_takes_about_eighty_requests():
    assert 70 <= len(plan_batches(SECTIONS, NAMES, LARGE, None)) <= 85


def test_a_higher_limit_only_adds_requests():
    *few, _ = plan_batches(SECTIONS, NAMES, LARGE, 205)
    many = plan_batches(SECTIONS, NAMES, LARGE, 400)
    assert many[: len(few)] == few
    assert len(list_wishes(many)) == 400


@pytest.mark.parametrize("size", [LARGE, SMALL])
def test_a_request_shows_what_it_asks_about_and_fits_its_size(size):
    writer = QuestionWriter(Subject("calls", SECTIONS, NAMES), size)
    for batch in plan_batches(SECTIONS, NAMES, size, 250):
        text = writer.write(batch).text
        assert all(section.text in text for wish in batch.wishes for section in wish.sections)
        assert all(str(wish.name) in text for wish in batch.wishes if wish.name)
        assert sum(len(section.text) for section in SECTIONS if section.text in text) <= size.characters


def test_a_small_teacher_gets_an_example_and_then_its_one_task():
    (batch,) = plan_batches(SECTIONS, NAMES, SMALL, 1)
    text = QuestionWriter(Subject("calls", SECTIONS, NAMES), SMALL).write(batch).text
    assert "import fractions" in text
    assert text.splitlines()[-1].startswith("1. The solution uses")


@pytest.mark.long
def test_another_process_words_the_same_requests(readme):
    def list_ids(hash_seed):
        script = (
            "from haloforge.data.generating.from_docs.plan import plan_from_docs\n"
            f"plan = plan_from_docs([{str(readme)!r}], {AWK}, language='awk', count=200)\n"
            "print([question.id for question in (*plan.first_pass, *plan.later_passes)])"
        )
        return subprocess.check_output([sys.executable, "-c", script], env=os.environ | {"PYTHONHASHSEED": hash_seed})

    assert list_ids("1") == list_ids("2")


def test_a_request_has_no_folder_of_this_machine(readme):
    (question,) = plan_from_docs([readme], AWK, language="awk", count=1).first_pass
    assert "`awk -f main.awk`" in question.text
    assert str(readme.parent) not in question.text


@pytest.mark.parametrize(
    ("title", "source", "is_asked"),
    [
        ("Tool > License", "README.md", False),
        ("Changelog > 1.2.0", "README.md", False),
        ("1.2.0", "docs/CHANGELOG.md", False),
        ("Checking a license", "README.md", True),
    ],
)
def test_nothing_is_asked_about_a_licence_or_a_changelog(title, source, is_asked):
    assert has_features(Section(title, "Text.", source)) == is_asked


@pytest.mark.parametrize(
    ("choice", "words"),
    [
        ({}, "--library NAME or --language NAME"),
        ({"library": "a", "language": "awk"}, "one of them"),
        ({"library": "my-library"}, "the name that follows `import`"),
        ({"language": "jq"}, "not among the config's languages"),
    ],
)
def test_an_unclear_subject_is_refused(readme, choice, words):
    with pytest.raises(BadInput, match=words):
        plan_from_docs([readme], AWK, **choice)


@pytest.mark.parametrize(
    ("reply", "texts"),
    [
        ("Sure!\n### Task 1\na\n### Task 3\nc\n### Task 4\nd", {0: "a", 2: "c"}),
        ("## **Task 1: Sums**\r\na\r\n## Task 1\r\nb", {0: "a", 1: "b"}),
        ("<think>\n### Task 1\nno\n</think>\n### Task\na", {0: "a"}),
        ("SKIP", {0: "SKIP", 1: "SKIP", 2: "SKIP"}),
        ("I cannot.", {}),
    ],
)
def test_a_reply_is_split_at_its_tasks(reply, texts):
    assert split_reply(reply, 3) == texts


@pytest.mark.parametrize("reply", ["a", "### Task 2\na\n### Task 3\nb"])
def test_the_only_task_is_found_under_any_number_or_none(reply):
    assert split_reply(reply, 1) == {0: "a"}
