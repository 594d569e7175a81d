"""Formats the tasks' references as model answers, for the SFT epochs at the start of a run."""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import takewhile
from typing import Any

from haloforge.config import RaftConfig
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.records import Task, Turn
from haloforge.judge.api.answers import find_fenced_blocks, parse_language, read_turn, shows_thought
from haloforge.judge.api.importers import (
    add_solution,
    find_source,
    parse_turns,
    read_source_rows,
    split_reference,
    split_tool_turns,
)
from haloforge.judge.api.tasks import SftRow, get_form, get_kind
from haloforge.model.checkpoint import StartPoint
from haloforge.model.rendering import load_tokenizer, render_example, render_task
from haloforge.model.tool_results import ResultEncoder
from haloforge.run.loop.sources.references import RenderedReference

log = logging.getLogger("haloforge")


@dataclass(frozen=True)
class TeacherAnswer:
    id: str
    """That of the task."""
    text: str
    tool_turns: tuple[Turn, ...]
    """The calls and results that lead to it."""


@dataclass(frozen=True)
class ReferenceAnswers:
    """The references as answers. They are tokenised on demand, because a run may use few of them."""

    texts: Mapping[str, str]
    """The answers by task id."""
    config: RaftConfig
    model_dir: str
    bare_texts: Mapping[str, str] = field(default_factory=dict)
    """The unfenced versions of the answers to which haloforge added a Markdown fence."""
    tool_turns: Mapping[str, tuple[Turn, ...]] = field(default_factory=dict)
    """The calls and results before the answers that end an episode."""
    from_teacher: Sequence[TeacherAnswer] = ()

    @cached_property
    def without_fences(self) -> ReferenceAnswers:
        return replace(self, texts={**self.texts, **self.bare_texts})

    @cached_property
    def _tokenizer(self) -> Any:
        return load_tokenizer(self.model_dir, self.config.model.trust_remote_code, self.config.model.template)

    @cached_property
    def _results(self) -> ResultEncoder:
        return ResultEncoder(self.model_dir, self.config.model)

    def render(self, task: Task) -> RenderedReference:
        """Raises BadInput if the chat template cannot render the reference's reasoning or tool calls."""
        text = self.texts[task.id]
        if get_kind(task).answers_by_calls:
            return self._render_episode(task, (read_turn(text),))
        if self.tool_turns.get(task.id):
            return self._render_episode(task, (*self.tool_turns[task.id], Turn("assistant", text)))

        system_prompt = self.config.generation.system_prompt
        row = SftRow(task.text, text, task.before, get_form(replace(task, asked_as="quoted"))).convert(task.asked_as)
        prompt_ids, answer_ids = render_example(
            self._tokenizer, task.text, row.completion, system_prompt, task.before, row.form, task.tool_use
        )
        return RenderedReference(prompt_ids, answer_ids)

    def _render_episode(self, task: Task, turns: tuple[Turn, ...]) -> RenderedReference:
        """Append turn after turn, as sampling does, so that the tokens are those that the model could have written."""
        system_prompt = self.config.generation.system_prompt
        ids: list[int] = []
        mask: list[int] = []
        for number, turn in enumerate(turns):
            if turn.role != "assistant":
                continue
            so_far = replace(task.tool_use, turns=task.tool_use.turns + turns[:number])
            _, own_ids = render_example(
                self._tokenizer, task.text, turn.text, system_prompt, task.before, None, so_far, turn.calls
            )
            results = list(takewhile(lambda later: later.role == "tool", turns[number + 1 :]))
            result_ids = self._results.encode(results) if results else []
            ids += own_ids + result_ids
            mask += [1] * len(own_ids) + [0] * len(result_ids)
        return RenderedReference(render_task(self._tokenizer, task, system_prompt), ids, tuple(mask))


def collect_references(
    config: RaftConfig, start: StartPoint, tasks: Mapping[str, Task], stored_answers: Sequence[TeacherAnswer] = ()
) -> ReferenceAnswers | None:
    """Collect the references for SFT, or return None if the run uses none. Raises BadInput if they are unusable.

    Args:
        stored_answers: the teacher's answers, if the run has imported them before.
    """
    raft = config.raft
    is_demo = str(config.prompts).startswith(paths.BUILTIN_PREFIX)
    is_lone_control = raft.selection == "uniform" and not raft.control_of
    is_off_by_default = is_lone_control or ((start.adapter_dir or is_demo) and not raft.teacher_answers)
    uses_references = not is_off_by_default if raft.references == "auto" else raft.references
    if not uses_references:
        if raft.teacher_answers:
            log.warning("raft.teacher_answers has no effect here, unless you set raft.references to true")
        return None

    # A teacher's answer takes precedence over the task's own reference.
    usable = {id_: add_solution(task) for id_, task in tasks.items() if _can_pass(task) and not task.images}
    from_teacher = {answer.id: answer for answer in stored_answers}
    if raft.teacher_answers and not from_teacher:
        from_teacher = _read_teacher_answers(raft.teacher_answers, usable)
    with_reference = {id_: task for id_, task in usable.items() if task.reference and id_ not in from_teacher}
    texts = {id_: _write_answer(task, has_fence=True) for id_, task in with_reference.items()}
    tool_turns = {id_: task.reference_turns for id_, task in with_reference.items()}
    for id_, answer in from_teacher.items():
        texts[id_] = answer.text
        tool_turns[id_] = answer.tool_turns
    bare_texts = {id_: _write_answer(task, has_fence=False) for id_, task in with_reference.items()}
    if not texts and raft.references is True:
        log.warning("raft.references has no effect, because no training task has both tests and a reference")

    references = ReferenceAnswers(texts, config, start.base_dir, bare_texts, tool_turns, list(from_teacher.values()))

    # Fail early if the chat template cannot render reasoning or tool calls.
    reasoning_id = next((id_ for id_, text in texts.items() if shows_thought(text)), None)
    episode_id = next((id_ for id_, turns in tool_turns.items() if turns), None)
    calling_ids = [id_ for id_ in texts if get_kind(tasks[id_]).answers_by_calls]
    most_calls_id = max(calling_ids, key=lambda id_: len(read_turn(texts[id_]).calls), default=None)
    for id_ in filter(None, (reasoning_id, episode_id, most_calls_id)):
        references.render(tasks[id_])
    return references if texts else None


def _can_pass(task: Task) -> bool:
    """Whether the task has checks to pass. A reference is trained on only if it passes them."""
    return task.has_checks and not get_kind(task).is_scored


def _write_answer(task: Task, has_fence: bool) -> str:
    """Format the reference as an answer. A bare function body gets the signature that ends the prompt."""
    kind = get_kind(task)
    if answer := kind.write_reference(replace(task, asked_as="quoted")):
        return answer

    code = str(task.reference).replace("\r\n", "\n").strip("\n").rstrip()
    if (
        not kind.is_code
        or task.reference_turns
        or shows_thought(code)
        or find_fenced_blocks(code, parse_language(task.language))
    ):
        return code  # a worked solution in words, or a whole answer already

    last_line = task.text.rstrip().rpartition("\n")[2]
    is_signature = task.entry_point and task.entry_point in last_line and last_line.endswith(("{", ":"))
    # an indented signature is a method's, which needs its class
    if is_signature and code[:1].isspace() and not last_line[0].isspace():
        code = f"{last_line}\n{code}"

    language = task.language if task.names_language else ""
    return f"```{language}\n{code}\n```" if has_fence else code


def _read_teacher_answers(name: str, tasks: Mapping[str, Task]) -> dict[str, TeacherAnswer]:
    answers = {}
    for place, row in read_source_rows(find_source(name, "raft.teacher_answers"), "raft.teacher_answers"):
        if not (row.get("id") and row.get("messages")):
            raise BadInput(f"{name}, {place}: expected a row of `haloforge data answer`, with id and messages")
        id_ = str(row["id"])
        if id_ in tasks:
            *earlier, answer = parse_turns(row["messages"], "messages")
            _, tool_turns = split_tool_turns(earlier)
            own_turns = tool_turns[len(tasks[id_].tool_use.turns) :]
            answers[id_] = TeacherAnswer(id_, *split_reference([*own_turns, answer]))
    if not answers:
        raise BadInput(f"raft.teacher_answers is {name}, but none of its rows has the id of a training task")
    return answers
