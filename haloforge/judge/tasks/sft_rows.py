"""The record of an answer that SFT trains on. haloforge.model.rendering turns it into tokens."""

from __future__ import annotations

from dataclasses import dataclass, field, replace

from haloforge.core.records import NO_TOOL_USE, Form, ProjectForm, ToolCall, ToolUse, Turn
from haloforge.judge.answers.lexing import measure_statements, shift_code


@dataclass(frozen=True, slots=True)
class SftRow:
    """One answer to train on. Without a `prompt`, all of `completion` is plain text."""

    prompt: str | None
    completion: str
    before: tuple[Turn, ...] = ()
    """The conversation before `prompt`, including the row's own system prompt."""
    form: Form = field(default_factory=Form)
    """How the trained model will be prompted. `completion` begins with the form's prefill."""
    tool_use: ToolUse = NO_TOOL_USE
    calls: tuple[ToolCall, ...] = ()
    """The tool calls that follow the text of `completion`."""

    @property
    def turns(self) -> tuple[Turn, ...]:
        """The conversation, with the answer as its last message."""
        question = Turn("user", self.prompt or "")
        return (*self.before, question, *self.tool_use.turns, Turn("assistant", self.completion, self.calls))

    def with_schemas(self, schemas: tuple[str, ...]) -> SftRow:
        return replace(self, tool_use=replace(self.tool_use, schemas=schemas))

    @property
    def family(self) -> str:
        """A key that is equal for all rows of one question or conversation."""
        question = next((turn.text for turn in self.before if turn.role == "user"), self.prompt)
        return self.completion if question is None else question

    def convert(self, name: ProjectForm) -> SftRow:
        """Convert the row of a project's task to the named form. In a form with a gap, the answer is only the code."""
        form = self.form.convert(name, self.prompt or "", self.before)
        if form.gap is None:
            return self

        after_prefill = self.completion.removeprefix(self.form.prefill)
        code = after_prefill.partition("\n```")[0].strip("\n")

        # Indent the code to the depth of the gap.
        depth = 0
        if form.gap.is_body:
            depth = min(measure_statements(code, form.gap.language).values(), default=0)
        indent = "\t" if code.startswith("\t") else " "
        margin = form.gap.margin + indent * depth
        return replace(self, completion=shift_code(code, margin, form.gap.language), form=form)
