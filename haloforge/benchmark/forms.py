"""The prompt formats of the public benchmarks, so that results are comparable with published ones.

Chat models get the prompts of EvalPlus (Apache-2.0) and LiveCodeBench (MIT); base models continue the code. Benchmarks
that QUESTION_BUILDERS does not list use the task's own prompt.
Also here are two baselines: few-shot prompts, which show what a model can do without training, and blank images.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from pathlib import Path

from haloforge.benchmark.own_answers import read_own_answers
from haloforge.core.errors import BadInput
from haloforge.core.records import Form, Task, Turn
from haloforge.data.retrieval import (
    add_nearest_examples,
    drop_near_duplicates,
    select_examples,
    write_answer,
    write_reference,
)
from haloforge.judge.api.answers import get_title
from haloforge.judge.api.tasks import (
    FUNCTION_ENDS,
    PYTHON_STOP,
    get_form,
    make_white_image,
)
from haloforge.migrations.fixed_examples import NEAREST_EXAMPLES, add_fixed_examples

Question = tuple[Task, Form]
"""A task with its final prompt text, and its format (prefill, stop strings, whether the text is continued)."""

_INSTRUCTION = (
    "Please provide a self-contained {language} script that solves the following problem in a markdown code block:"
)
_ANSWER = (
    "Below is a {language} script with a self-contained function that solves the problem and passes corresponding "
    "tests:"
)
"""The prefill with which a chat model's answer begins."""


def _build_chat_question(task: Task, problem: str) -> Question:
    """EvalPlus's chat format: the problem in a code block, and a prefill that opens the answer's code block."""
    language = task.language or "python"
    name = get_title(language)
    text = f"{_INSTRUCTION.format(language=name)}\n```\n{problem.strip()}\n```"
    prefill = f"{_ANSWER.format(language=name)}\n```{language}\n"
    return replace(task, text=text), Form(prefill=prefill, stop=("\n```\n",))


def _code(task: Task, chat: bool) -> Question:
    """HumanEval and MultiPL-E: the prompt is the beginning of the program."""
    if chat:
        return _build_chat_question(task, task.text)
    function_end = FUNCTION_ENDS.get(task.language or "")
    return task, Form(continues=True, stop=function_end or PYTHON_STOP, keeps_stop=function_end is not None)


def _mbpp(task: Task, chat: bool) -> Question:
    """MBPP: the prompt is the question and the first test, written as a docstring."""
    question = task.text.partition("\n\n```")[0]
    test = next((line for line in task.tests.splitlines() if line.startswith("assert")), "")
    problem = f'"""\n{question}\n{test}\n"""\n'
    if chat:
        return _build_chat_question(task, problem)
    return replace(task, text=problem), Form(continues=True, stop=('\n"""', "\nassert", "\n```"))


def _live_code_bench(task: Task, chat: bool) -> Question:
    question, _, starter = task.text.partition("\n\n```python\n")
    format_instruction = (
        "You will use the following starter code to write the solution to the problem and enclose your code within "
        "delimiters."
        if starter
        else "Read the inputs from stdin solve the problem and write the answer to stdout (do not directly test on the "
        "sample inputs). Enclose your code within delimiters as follows. Ensure that when the python program runs, it "
        "reads the inputs, runs the algorithm and writes output to STDOUT."
    )
    code = starter.rpartition("\n```")[0] or "# YOUR CODE HERE"
    text = (
        f"### Question:\n{question}\n\n### Format: {format_instruction}\n```python\n{code}\n```\n\n"
        "### Answer: (use the provided format with backticks)\n\n"
    )
    system = (
        "You are an expert Python programmer. You will be given a question (problem specification) and will generate a "
        "correct Python program that matches the specification and passes all tests."
    )
    return replace(task, text=text, before=(Turn("system", system),)), Form()


QUESTION_BUILDERS: Mapping[str, Callable[[Task, bool], Question]] = {
    "humaneval": _code,
    "humaneval_plus": _code,
    "multipl_e": _code,
    "mbpp": _mbpp,
    "mbpp_plus": _mbpp,
    "livecodebench": _live_code_bench,
}


def end_on_token(question: Question, encode: Callable[[str], list[int]]) -> Question:
    """Drop a prompt's trailing line break if the tokenizer would merge it with the next line's indentation.

    Such a model has never seen an indented line after a lone line-break token, so it would end the function there.
    """
    task, form = question
    last_line = task.text.rstrip().rpartition("\n")[2]
    expects_indentation = last_line[:1].isspace() or last_line.endswith((":", "{"))
    if not (form.continues and expects_indentation):
        return question

    ids = encode(task.text)
    joins_line_break = encode(f"{task.text}    x")[: len(ids)] != ids
    return (replace(task, text=task.text.rstrip()), form) if joins_line_break else question


def build_question(name: str, task: Task, chat: bool) -> Question:
    """Format a task as its benchmark's own harness does.

    Args:
        name: the benchmark's name.
        chat: whether the model has a chat template.
    """
    builder = QUESTION_BUILDERS.get(name)
    return builder(task, chat) if builder else (task, get_form(task))


def add_examples(tasks: Mapping[str, Task], solved: Iterable[Task], hidden: Collection[str] = ()) -> dict[str, Task]:
    """Put the nearest solved examples before each task. Raises BadInput if none is usable.

    Args:
        hidden: what the prompts of a continued benchmark do not show.
    """
    examples = select_examples(solved, tasks.values())
    if NEAREST_EXAMPLES not in hidden:
        examples = drop_near_duplicates(examples, tasks.values())
    if not examples:
        raise BadInput('--few-shot needs tasks with a "reference", and other ones than are measured, or a run')

    add = add_fixed_examples if NEAREST_EXAMPLES in hidden else add_nearest_examples
    return add(tasks, examples, write_reference)


def add_own_answers(tasks: Mapping[str, Task], run: Path, hidden: Collection[str] = ()) -> dict[str, Task]:
    """Like `add_examples`, but the examples are tasks that this run solved, with the model's own answers."""
    add = add_fixed_examples if NEAREST_EXAMPLES in hidden else add_nearest_examples
    return add(tasks, read_own_answers(run, tasks.values()), write_answer)


def blank_images(asked: Mapping[str, Question]) -> dict[str, Question]:
    """Return the questions that have images, with each image replaced by a white one of the same size.

    This is a no-image baseline: many questions can be answered from their text alone.
    """
    blanked = {}
    for id_, (prompt, form) in asked.items():
        if prompt.images:
            white_images = tuple(map(make_white_image, prompt.images))
            blanked[id_] = (replace(prompt, images=white_images), form)
    return blanked
