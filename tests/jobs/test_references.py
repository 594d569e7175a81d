"""Which references a run tries, and that each is written as the model is asked."""

from __future__ import annotations

import json
from dataclasses import replace
from types import SimpleNamespace

import pytest

from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.jobs.preparation.references import collect_references
from haloforge.judge.importers.task_files import parse_prompt
from haloforge.judge.verifiers import get_verifier
from haloforge.model.rendering import load_tokenizer, render_prompt
from tests.support.in_sandboxes import needs
from tests.support.tiny_models import build_model

TASK = Task("a", "Write f.", "python", tests="assert f()", tests_kind="python", reference="def f():\r\n    return 1\n")
BODY = replace(TASK, text="// one\nfunction f() {\n", language="javascript", entry_point="f", reference="  return 1\n}")


def collect(tasks=(TASK,), base="", adapter=None, prompts="tasks.jsonl", **raft):
    config = RaftConfig.model_validate({"prompts": prompts, "raft": raft, "generation": {"system_prompt": "Be brief."}})
    return collect_references(
        config, SimpleNamespace(base_dir=base, adapter_dir=adapter), {one.id: one for one in tasks}
    )


@pytest.mark.parametrize(
    ("task", "answer"),
    [
        (TASK, "```python\ndef f():\n    return 1\n```"),
        (BODY, "```javascript\nfunction f() {\n  return 1\n}\n```"),
        (replace(TASK, reference="```py\nx = 1\n```\n"), "```py\nx = 1\n```"),
        (replace(TASK, reference="Like this:\n```py\nx = 1\n```"), "Like this:\n```py\nx = 1\n```"),
        (replace(TASK, reference="1. Set it:\n   ```py\n   x = 1\n   ```"), "1. Set it:\n   ```py\n   x = 1\n   ```"),
        (replace(TASK, language="py", reference='x = """\n```\n"""'), '```py\nx = """\n```\n"""\n```'),
        (parse_prompt({"id": "a", "prompt": "1 + 1?", "answer": "2", "reference": "It is 2."}), "It is 2."),
    ],
)
def test_only_bare_code_gets_a_fence_and_a_body_its_head(task, answer):
    assert collect([task]).texts == {"a": answer}


METHODS = {
    "python": ("class S:\n    def f(self):\n", "        return 1\n", "assert S().f() == 1"),
    "cpp": ("struct S {\n    int f() {\n", "        return 1;\n    }\n};\n", "int main() { return S().f() - 1; }"),
    "java": (
        "class S {\n    static int f() {\n",
        "        return 1;\n    }\n}",
        "class Main { public static void main(String[] a) { if (S.f() != 1) throw new Error(); } }",
    ),
}


@pytest.mark.few(1)
@pytest.mark.parametrize("language", [pytest.param(name, marks=needs(name)) for name in METHODS])
def test_the_body_of_a_method_still_passes_its_tests(language):
    row = dict(zip(("prompt", "reference", "tests"), METHODS[language], strict=True))
    task = parse_prompt({**row, "language": language, "entry_point": "f"})
    assert get_verifier("auto").verify(collect([task]).texts[task.id], task).status == "passed"


@pytest.mark.parametrize(
    "how", [{"adapter": "sft"}, {"prompts": "builtin:programs/train.jsonl"}, {"selection": "uniform"}]
)
def test_adapters_demos_and_lone_controls_try_references_only_if_asked(how):
    assert collect(**how) is None
    assert collect(**how, references=True).texts


@pytest.mark.parametrize(("solution", "is_tried"), [("def f(): return 1", True), ("", False), (3, False)])
def test_a_rows_solution_serves_as_its_reference(solution, is_tried):
    task = parse_prompt({"prompt": "Write f.", "language": "python", "tests": "assert f()", "solution": solution})
    assert bool(collect([task])) == is_tried
    assert collect([replace(task, reference="x = 1")]).texts == {task.id: "```python\nx = 1\n```"}


def test_references_without_tests_or_turned_off_are_not_tried():
    assert collect([replace(TASK, tests="", tests_kind="compile_only")]) is collect(references=False) is None


def test_a_teachers_answers_count_as_references(tmp_path):
    file, messages = (
        tmp_path / "answers.jsonl",
        [{"role": "user", "content": "?"}, {"role": "assistant", "content": "x"}],
    )
    file.write_text("".join(json.dumps({"id": id_, "messages": messages}) + "\n" for id_ in ("b", "held out")))
    assert collect([TASK, replace(TASK, id="b", reference=None)], teacher_answers=str(file)).texts["b"] == "x"
    assert collect([replace(TASK, id="b")], adapter="sft", teacher_answers=str(file)).texts == {"b": "x"}
    with pytest.raises(BadInput, match="none of its rows has the id of a training task"):
        collect(teacher_answers=str(file))


def test_a_thought_for_which_the_template_has_no_place_is_refused_before_the_run(tmp_path):
    model, task = build_model(tmp_path), replace(TASK, reference="<think>\nOne.\n</think>\n\ndef f(): return 1")
    assert collect([task], str(model)).texts == {"a": task.reference}
    template = "{% for one in messages %}{{ one.content.split('</think>')[-1] }}<|im_end|>{% endfor %}"
    (model / "chat_template.jinja").write_text(template)
    with pytest.raises(BadInput, match="no place for the thought"):
        collect([task], str(model))


def test_a_reference_has_the_tokens_of_a_sample_that_ends(tmp_path):
    references, tokenizer = collect(base=str(model := build_model(tmp_path))), load_tokenizer(model)
    prompt_ids, answer_ids, _ = references.render(TASK)
    assert prompt_ids == render_prompt(tokenizer, TASK.text, "Be brief.")
    assert tokenizer.decode(answer_ids) == f"{references.texts[TASK.id]}<|im_end|>"
