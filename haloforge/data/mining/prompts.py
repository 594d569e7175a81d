"""Writes a mined task's prompt: the function, and as much of its context as fits into the token budget."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import takewhile
from textwrap import dedent, indent

from haloforge.data.mining.context import Context
from haloforge.data.mining.kinds import Candidate
from haloforge.data.mining.syntax import Declaration, Function, SourceFile
from haloforge.judge.api.answers import find_closing_bracket, get_title, mask_literals

CHARACTERS_PER_TOKEN = 3
"""A low estimate, so that the budget holds for the tokenizers of small models too."""
FUNCTION_SHARE = 0.7
"""The largest share of the budget that the function may take."""
MIN_REJECTING_TESTS = 2
"""A prompt may show a test's expected values only if at least this many tests notice a wrong answer."""
_COMMENT_OR_ATTRIBUTE = re.compile(r"\s*(?://|#\[|/\*\*|\*(?:[ /]|$))")


class PromptWriter:
    """Writes prompts of at most `tokens` tokens, and their prefills, for the project of this name."""

    def __init__(self, project: str, context: Context, tokens: int) -> None:
        self._project = project
        self._context = context
        self._language = context.language
        self._comment = context.comment
        self._budget = tokens * CHARACTERS_PER_TOKEN

    def write_prompt(
        self,
        file: SourceFile,
        candidate: Candidate,
        tests: Sequence[str],
        bug: str = "",
        failure: str = "",
        rejections: int = MIN_REJECTING_TESTS,
        rejecting: Sequence[str] = (),
    ) -> str:
        """Return the prompt, or "" if not even the place fits the budget.

        Args:
            tests: the ids of some tests that run the place.
            bug: the code of the planted bug.
            failure: the failure message of the first test.
            rejections: how many tests reject a wrong answer, besides the function's doctest. One must stay hidden.
            rejecting: the names of those tests, if `tests` are whole files.
        """
        function = candidate.function
        request = self._write_request(file, candidate)
        shows_expected = rejections >= MIN_REJECTING_TESTS

        # A prompt with a failure shows only the test that failed.
        example_tests = tests[:1] if failure else tests
        example_names = rejecting[:1] if failure else rejecting
        test_texts = self._context.list_test_texts(function, example_tests, failure)
        if not test_texts:
            test_texts = self._context.find_tests_by_title(tests, example_names)

        failure_note = ""
        if failure:
            failure_note = f"A test fails:\n\n{fence_code('', failure)}" if shows_expected else "A test fails."

        room = FUNCTION_SHARE * (self._budget - len(request) - len(failure_note))
        function_text = self._show_function(file, candidate, bug, room, rejections)
        if not function_text:
            return ""

        def assemble(extras: Sequence[Declaration | str]) -> str:
            declarations = [extra for extra in extras if isinstance(extra, Declaration)]
            uses = [extra for extra in extras if isinstance(extra, str)]
            code = self._arrange(declarations, Declaration(frozenset(), function_text, function.scopes))
            return "\n\n".join(filter(None, [fence_code(self._language, code), *uses, failure_note, request]))

        # Fill the budget greedily, with the most useful context first.
        offered: list[Declaration | str] = [
            *self._context.list_declarations(file, function, candidate.lines),
            *self._list_uses(function, test_texts, shows_expected),
            *self._context.list_declarations(file, function, (function.first, function.body[1])),
        ]
        taken: list[Declaration | str] = []
        for extra in dict.fromkeys(offered):
            if len(assemble([*taken, extra])) <= self._budget:
                taken.append(extra)

        prompt = assemble(taken)
        return prompt if len(prompt) <= self._budget else ""

    def write_prefill(
        self, file: SourceFile, candidate: Candidate, bug: str = "", rejections: int = MIN_REJECTING_TESTS
    ) -> str:
        """Return the start of the answer, which reveals nothing beyond the prompt."""
        room = FUNCTION_SHARE * (self._budget - len(self._write_request(file, candidate)))
        head = self._show_function(file, candidate, bug, room, rejections).split("\n")
        if candidate.kind.mark:
            mark = f"{self._comment} {candidate.kind.mark}"
            head = list(takewhile(lambda line: not line.endswith(mark), head))
        if any("```" in line for line in (*head, bug)):
            return ""  # it would close the prefill's fence

        non_blank_lines = [line.strip() for line in head if line.strip(" \t\"'")]
        first, last = candidate.lines
        return candidate.kind.prefill.format(
            fence=f"```{self._language}",
            head="\n".join(head).rstrip(),
            before=non_blank_lines[-1] if non_blank_lines else candidate.function.own_name,
            unit="line" if first == last else "code",
            bug=" ".join(bug.split()),
        )

    def _write_request(self, file: SourceFile, candidate: Candidate) -> str:
        return candidate.kind.request.format(
            project=self._project, function=candidate.function.name, path=file.path, language=get_title(self._language)
        )

    def _show_function(self, file: SourceFile, candidate: Candidate, bug: str, room: float, rejections: int) -> str:
        """Return the function with the place marked. To fit, cut the docstring's end first, then distant lines."""
        function = candidate.function
        body_start, body_end = function.body
        start, end = candidate.lines
        indentation = file.read_indentation(start)

        head = self._read_head(file, function)
        if not rejections:
            head = _drop_doctest_outputs(head)
        before = file.lines[body_start - 1 : start - 1]
        after = file.lines[end:body_end]

        place = []
        closing_brace = []
        if candidate.kind.mark:
            mark = f"{self._comment} {candidate.kind.mark}"
            place = [f"{line}  {mark}" for line in bug.split("\n")] if bug else [indentation + mark]
            if self._language != "python":
                closing_brace = [file.lines[body_end]]

        shown_lines = (*head, *before, *place, *after, *closing_brace)
        excess = sum(len(line) + 1 for line in shown_lines) - room

        # The first lines of the documentation stay, and so does the line that closes it.
        masked_head = mask_literals("\n".join(head), self._language).split("\n")
        doc_lines = [index for index, line in enumerate(masked_head) if not line.strip()]
        for index in reversed(doc_lines[4:-1]):
            if excess > 0:
                excess -= len(head.pop(index)) + 1

        # About twice as many lines stay before the place as after it.
        is_start_cut = False
        is_end_cut = False
        while excess > 0 and (before or after):
            if len(before) > 2 * len(after):
                dropped = before.pop(0)
                is_start_cut = True
            else:
                dropped = after.pop()
                is_end_cut = True
            excess -= len(dropped) + 1
        if excess > 0:
            return ""

        ellipsis = f"{indentation}{self._comment} ..."
        if is_start_cut:
            before.insert(0, ellipsis)
        if is_end_cut:
            after.append(ellipsis)
        return dedent("\n".join([*head, *before, *place, *after, *closing_brace]))

    def _read_head(self, file: SourceFile, function: Function) -> list[str]:
        """Return the lines before the body. Outside Python, they begin with the comments and attributes above."""
        top = function.first
        while self._language != "python" and top > 1 and _COMMENT_OR_ATTRIBUTE.match(file.lines[top - 2]):
            top -= 1
        return file.lines[top - 1 : function.body[0] - 1]

    def _list_uses(self, function: Function, texts: list[str], shows_expected: bool) -> Iterator[str]:
        """Yield usage examples: a test or only its call, and another caller if no test names the function."""
        examples = [text for text in texts if re.search(rf"\b{re.escape(function.public_name)}\b", text)]
        if not shows_expected:
            calls = [_find_call(text, function.public_name, self._language) for text in examples]
            examples = [call for call in calls if call]
            if examples:
                yield f"A test calls it:\n\n{fence_code(self._language, examples[0])}"
        elif texts:
            shortest = min(examples or texts, key=len)
            yield f"A test that runs it:\n\n{fence_code(self._language, shortest)}"

        if examples:
            return
        if call_site := self._context.find_caller(function):
            caller, line = call_site
            yield f"`{caller.name}` calls it:\n\n{fence_code(self._language, line)}"

    def _arrange(self, declarations: Sequence[Declaration], function: Declaration) -> str:
        """Lay out the code with imports first, each class once, and the function last."""
        by_scope: dict[tuple[str, ...], list[str]] = {(): []}
        for declaration in sorted(declarations, key=lambda declaration: not declaration.is_import):
            by_scope.setdefault(declaration.scopes, []).append(declaration.text)

        # Taking the function's scope out and putting it back moves it to the end.
        neighbours = by_scope.pop(function.scopes, [])
        by_scope[function.scopes] = [*neighbours, "", function.text] if neighbours else [function.text]

        pieces = []
        for scopes, texts in by_scope.items():
            text = "\n".join(texts)
            for head in reversed(scopes):
                inner = indent(text, "\t" if "\n\t" in text else "    ")
                text = f"{head}\n{inner}" if self._language == "python" else f"{head} {{\n{inner}\n}}"
            pieces.append(text)
        return "\n\n".join(filter(None, pieces))


def _find_call(test: str, name: str, language: str) -> str:
    """Return the first call of a function in a test's body, with its arguments; "" if there is none."""
    mask = mask_literals(test, language)
    body_start = mask.find("\n") + 1
    call = re.compile(rf"(?:[\w$]+(?:\.|::))*(?<![\w$]){re.escape(name)}\(").search(mask, body_start)
    if call is None:
        return ""

    end = find_closing_bracket(mask, call.end() - 1, len(mask))
    return "" if end == len(mask) else test[call.start() : end + 1]


def _drop_doctest_outputs(head: list[str]) -> list[str]:
    kept = []
    is_example = False
    for line in head:
        is_input = line.lstrip().startswith((">>> ", "... "))
        is_example = is_input or (is_example and bool(line.strip()))
        if is_input or not is_example:
            kept.append(line)
        elif closing := re.fullmatch(r"(?P<margin>\s*).*(?P<quotes>\"{3}|'{3})\s*", line):
            kept.append(closing["margin"] + closing["quotes"])  # the docstring ends on an output's line
    return kept


def fence_code(language: str, code: str) -> str:
    """Wrap code in a fence that is longer than any inside it."""
    longest_inside = max(map(len, re.findall("`{3,}", code)), default=0)
    marks = "`" * max(3, longest_inside + 1)
    return f"{marks}{language}\n{code}\n{marks}"
