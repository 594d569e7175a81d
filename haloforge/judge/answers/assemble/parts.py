"""Assembly steps that languages share, such as completing a function that the prompt began.

`add_needed` is the one rule by which an answer, in any language, gets the declarations of its prompt.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

from haloforge.core.records import Task
from haloforge.judge.answers.extract import extract_code, find_fenced_blocks, remove_thoughts
from haloforge.judge.answers.lexing import (
    SYNTAX,
    Declaration,
    count_open_braces,
    find_closing_bracket,
    find_declarations,
    find_function_name,
    find_identifiers,
    find_open_scopes,
    find_scope_name,
    has_other_definition,
    mask_literals,
    replace_spans,
    shift_code,
    walk_declarations,
)
from haloforge.judge.answers.names import Declared, list_declared, list_names, list_uses, remove_spans
from haloforge.judge.profiles import get_profile

_GO_TYPE = re.compile(r"\b(?:interface|struct)\s*\{\s*\}")
_FUNC = re.compile(r"^[ \t]*func\b", re.M)
_FUNCTION_END = re.compile(r"\s*\}[ \t]*\n?")
_SIGNATURE_END = re.compile(r"\)[^\n().]*(?:\.\w[^\n().]*)*\Z")
"""The parameters' end, and a return type or the like in the same line."""
_SENTENCE_START = re.compile(r"\W*[A-Z][a-z]+:? (?:[a-zA-Z+#`]+:? )+[\w`]|.*`")
_CALLED = re.compile(r"(?<![.\w])([A-Za-z_]\w*)\s*\(")
_CALLED_ANYHOW = re.compile(r"([A-Za-z_]\w*)\s*\(")
_KEYWORDS = {
    "if", "for", "while", "switch", "return", "sizeof", "assert", "main", "Main", "func", "match", "catch", "Check",
    "candidate", "check", "vec", "new", "typeof", "string", "int", "float", "double", "float64", "foreach", "using",
}  # fmt: skip
_CALLED_UNNAMED = {"init", "__init__"}


@dataclass(frozen=True, slots=True)
class Parts:
    """The answer's part and the tests' part of a program."""

    code: str
    tests: str = ""
    checks: tuple[str, ...] = ()
    names: tuple[str, str] | None = None
    """The file names of the answer and the tests, if they are separate files."""
    one_name: str | None = None
    """The file's name where both are in one and the language's usual name does not do."""

    def files(self, source: str) -> dict[str, str]:
        if self.names:
            return {self.names[0]: self.code.rstrip("\n") + "\n", self.names[1]: self.tests}
        whole = self.code.rstrip("\n") + "\n\n" + self.tests.lstrip("\n") if self.tests else self.code
        return {self.one_name or source: whole if whole.endswith("\n") else whole + "\n"}


@dataclass(frozen=True, slots=True)
class OpenPrompt:
    """A prompt that is code and ends inside a function, or in its signature."""

    code: str
    """The code, with the function's opening brace even if the prompt lacks it."""
    scopes: list[int]
    """The positions of the unclosed braces. The function's is the last."""
    name: str
    has_brace: bool = True
    """Whether the prompt itself has that brace."""


@dataclass(frozen=True, slots=True)
class Assembly:
    prompt: Task
    language: str
    names: tuple[str, ...]
    """Entry points."""
    as_it_stands: bool
    is_left_open: bool = False
    """Whether the row's tests begin with the function's closing brace, so that an answer may lack it."""

    def mask(self, code: str) -> str:
        return mask_literals(code, self.language, directives=True)

    def _flat(self, mask: str) -> str:
        """Mask Go's `interface{}` and `struct{}`, so that their braces do not count."""
        return _GO_TYPE.sub(lambda found: "_" * len(found[0]), mask) if self.language == "go" else mask

    def items(self, mask: str) -> list[Declaration]:
        return list(find_declarations(mask, self.language))

    def walk(self, code: str) -> list[tuple[Declaration, tuple[Declaration, ...]]]:
        """Return the declarations at any depth, each with the scopes around it."""
        return list(walk_declarations(self.mask(code), self.language))

    def entry_points(self) -> tuple[str, ...]:
        began = self.find_open_prompt()
        if began:
            return (began.name,)
        mask = self.mask(self.prompt.tests)
        own = {find_function_name(item, self.language) for item in self.items(mask)}
        return tuple(sorted(set(_CALLED.findall(mask)) - _KEYWORDS - {name for name in own if name}))

    def find_open_prompt(self) -> OpenPrompt | None:
        """Return the prompt's last fenced block, or else its whole text, that ends inside a function; None if none."""
        masks = [(code, self._flat(self.mask(code)).rstrip()) for code in list_prompt_codes(self.prompt)]
        for code, mask in masks:
            if mask.endswith("{") and (name := self._name_function(mask, len(mask) - 1)):
                return OpenPrompt(code, find_open_scopes(mask), name)
        return next(filter(None, (self._open_signature(code, mask) for code, mask in masks)), None)

    def _open_signature(self, code: str, mask: str) -> OpenPrompt | None:
        """Return code that ends in a signature or a prototype, with a brace behind that; None if it ends otherwise."""
        head = mask.removesuffix(";").rstrip()
        opened = f"{head} {{"
        name = self._name_function(opened, len(opened) - 1) if _SIGNATURE_END.search(head[-200:]) else None
        if name is None or name not in find_identifiers(f"{self.prompt.entry_point} {self.prompt.tests}"):
            return None

        # An example of a call, or a sentence that names the function, is no signature.
        line = head[head.rfind("\n", 0, head.rfind(name)) + 1 :].partition("\n")[0]
        has_type = SYNTAX[self.language].function or re.search(rf"[\w>*&\]]\s*\b{re.escape(name)}\s*[(<]", head)
        if not has_type or _SENTENCE_START.match(line):
            return None
        return OpenPrompt(f"{code[: len(head)]} {{{code[len(mask) :]}", find_open_scopes(opened), name, has_brace=False)

    def defines(self, code: str, name: str) -> bool:
        """Whether `code` defines a function of that name, at any depth."""
        mask = self._flat(self.mask(code))
        names = (self._name_function(mask, brace.start()) for brace in re.finditer(r"\{", mask))
        return name in names or has_other_definition(mask, [name], self.language)

    def _name_function(self, mask: str, brace: int) -> str | None:
        """Return the name of the function whose body this brace opens, or None if it opens something else."""
        start = max(mask.rfind(ch, 0, brace) for ch in ";{}") + 1
        if self.language == "go":  # its lines end declarations too
            start = max([start, *(found.start() for found in _FUNC.finditer(mask, start, brace))])
        return find_function_name(Declaration(start, brace, brace, mask[start:brace].strip(), True), self.language)

    def add_needed(self, code: str) -> str:
        """Return a whole answer with the prompt's declarations that it or the tests need."""
        began = self.find_open_prompt()
        if began is None or code.startswith(began.code):
            return code
        return add_needed(code, began.code, began.name, self.prompt.tests, self.language)

    def find_mains(self, code: str) -> list[tuple[int, int]]:
        """Return the spans of the functions at which a program would start."""
        name = "Main" if self.language == "csharp" else "main"
        free = [item for item, around in self.walk(code) if not around or "static" in item.head.split()]
        return [(item.start, item.end) for item in free if find_function_name(item, self.language) == name]

    def leave_open(self, code: str, closes: int) -> str:
        """Move the entry point's class to the end, and leave it and `closes - 1` namespaces open for the tests."""
        scopes = {item: (around, scope[0]) for item, around in self.walk(code) if (scope := find_scope_name(item))}
        spaces = {item for item, (_, kind) in scopes.items() if kind == "namespace"}
        classes = [item for item, (around, _) in scopes.items() if item not in spaces and {*around} <= spaces]

        def holds_entry_point(item: Declaration) -> bool:
            return any(self.defines(code[item.start : item.end], name) for name in self.names)

        holders = [item for item in classes if holds_entry_point(item)]
        chosen = next(iter(holders or classes), None)
        if chosen is None or not chosen.closed:
            return code
        around, _ = scopes[chosen]
        if len(around) < closes - 1:
            return code

        # The class's namespaces are taken away, and the innermost ones are opened again before it.
        braces = []
        for space in around:
            braces += [(space.start, space.brace + 1), (space.end - 1, space.end)]
        reopened = around[len(around) + 1 - closes :]
        heads = "".join(f"{code[space.start : space.brace + 1]}\n" for space in reopened)

        start = len(self.mask(code)[: chosen.start].rstrip())  # with its comment
        body = code[start : chosen.end].rstrip("; \n").removesuffix("}").strip()
        return f"{remove_spans(code, [(start, chosen.end), *braces]).strip()}\n\n{heads}{body}\n"

    def complete_answer(self, raw: str, code: str, still_open: int = 0) -> str:
        """Return `code` as a whole answer: behind the prompt's code if it only continues that, and closed.

        Args:
            raw: the text from which `code` was extracted.
            still_open: how many scopes the tests will close.
        """
        began = None if self.as_it_stands else self.find_open_prompt()
        if began is None:
            return self._close(code, still_open, int(self.is_left_open))

        if not self._is_body(code, began) and any(self.defines(code, name) for name in (began.name, *self.names)):
            # Harnesses cut a text before the stop string, which is the function's brace. A block that ends is whole.
            may_be_cut = self.is_left_open or not remove_thoughts(raw).rstrip().endswith(("```", "~~~"))
            return self._close(code, still_open, len(began.scopes)) if may_be_cut else code

        body = self._body(raw, code, began)
        if not body.strip():
            return code
        whole = began.code + ("" if began.code.endswith("\n") else "\n") + body
        return self._close(whole, still_open, len(began.scopes))

    def _is_body(self, code: str, began: OpenPrompt) -> bool:
        """Whether code can only be a function's body, even if it has a variable or a helper of the function's name."""
        mask = self.mask(code)
        if len(began.scopes) > 1:
            return False
        returns_outside = re.search(r"\breturn\b", mask[mask.rfind("}") + 1 :]) and not count_open_braces(mask)
        return count_open_braces(mask) < 0 or mask.lstrip().startswith("{") or bool(returns_outside)

    def _close(self, code: str, still_open: int, most: int) -> str:
        """Add the closing braces that `code` lacks, unless it lacks more than `most`."""
        missing = count_open_braces(self.mask(code)) - still_open if most else 0
        return code.rstrip("\n") + "\n" + "}\n" * missing if 0 < missing <= most else code

    def _body(self, raw: str, code: str, began: OpenPrompt) -> str:
        """Return the function's body: indented text as it is (a last `x + y` is not prose), else the extracted code."""
        text = remove_thoughts(raw)
        if find_fenced_blocks(text):
            return self._remove_own_brace(code, began)
        without_brace = self._remove_own_brace(text, began)
        if without_brace == text and not is_indented(text):
            return self._remove_own_brace(code, began)

        text = without_brace
        mask = self.mask(began.code + text)
        end = find_closing_bracket(mask, began.scopes[-1], len(mask)) + 1 - len(began.code)
        body = text[:end]
        rest = text[end:]
        return body + ("\n" + self._keep_needed(body, extract_code(rest).code) if rest.strip() else rest)

    def _remove_own_brace(self, body: str, began: OpenPrompt) -> str:
        """Remove the opening brace of a body that brings it. Behind the prompt's brace, one may open an inner block."""
        mask = self.mask(body)
        brace = len(mask) - len(mask.lstrip())
        if not mask.startswith("{", brace):
            return body
        is_whole_body = not mask[find_closing_bracket(mask, brace, len(mask)) + 1 :].strip()
        return body[:brace] + body[brace + 1 :] if is_whole_body or not began.has_brace else body

    def _keep_needed(self, body: str, rest: str) -> str:
        """Return what a base model wrote after the function's body, without an end that is cut off.

        Where the task's set stops at the function's end, it is kept only if the body uses something of it.
        """
        mask = self.mask(rest)
        used = find_identifiers(self.mask(body))
        declared = list_declared(rest, self.language)
        if self.language in get_profile(self.prompt.graded_as).stop and not list_names(declared) & used:
            return ""
        end = max((item.end for item in self.items(mask) if item.closed), default=0)
        used |= find_identifiers(mask[:end])
        lacks_only_braces = list_names(declaration for declaration in declared if declaration.start >= end) & used
        return rest if lacks_only_braces or not find_identifiers(mask[end:]) else rest[:end]


def remove_function_end(task: Task, language: str) -> tuple[Task, bool]:
    """Remove the brace with which a task's tests close the answer's function. Return the task and whether it had one.

    A whole answer has that brace itself, and any other gets it.
    """
    end = _FUNCTION_END.match(task.tests)
    if end is None:
        return task, task.graded_as == "MultiPL-E"  # its reader has removed the brace already

    assembly = Assembly(task, language, (), False)
    began = assembly.find_open_prompt()
    if began and -count_open_braces(assembly.mask(task.tests)) < len(began.scopes):
        return task, False  # they close only the class
    return replace(task, tests=task.tests[end.end() :]), True


def list_prompt_codes(task: Task) -> list[str]:
    """Return what may be the code that a prompt begins: its blocks from the last one on, and then its whole text."""
    text = task.text.replace("\r\n", "\n")
    return [*(block.code for block in reversed(find_fenced_blocks(text))), text]


def is_indented(text: str) -> bool:
    """Whether the first line that is not blank is indented."""
    return bool(re.match(r"\s*\n[ \t]+\S|[ \t]+\S", text))


def find_called_names(task: Task) -> tuple[str, ...]:
    """Return the names that a project's files call, so that an example with a `main` is not taken for the module."""
    called = {name for text in task.files.values() for name in _CALLED_ANYHOW.findall(text)}
    return tuple(sorted(called - _KEYWORDS)[:500])


def add_needed(code: str, prompt: str, name: str, tests: str, language: str) -> str:
    """Return an answer with what it or the tests need of the prompt, which ends in the function `name`.

    Each declaration keeps its scope, and stands behind the answer's versions of those that it follows in the prompt.
    """
    answer = list_declared(code, language)
    of_tests = list_declared(tests, language)
    given = [scope[:at] for scope, at in _find_scopes(list_declared(prompt, language, skips_prose=True), name)]
    scopes = _find_scopes(answer, name) or [(answer, 0)]

    own = [declaration for scope, at in scopes for declaration in (*scope[:at], *scope[at + 1 :])]
    used = list_uses(answer) | (list_uses(of_tests) - list_names(of_tests))
    offered = [declaration for scope in given for declaration in scope if not declaration.is_idle]
    needed = choose_needed(offered, used, own, name, "main", "Main")

    additions = []
    for depth, declared in enumerate(given if answer else ()):
        # The top levels belong together. The other scopes are paired from the function outwards.
        answers_depth = max(0, depth + len(scopes) - len(given)) if depth else 0
        scope, last = scopes[answers_depth]
        at = next((at for at in range(last) if scope[at].names), last)  # behind the answer's includes and the like
        for declaration in declared:
            if declaration in needed:
                indent = scope[at].text.removesuffix(scope[at].text.lstrip())
                text = shift_code(declaration.text, indent, language)
                additions.append((scope[at].start, scope[at].start, f"{text}\n"))
            behind_versions = [place + 1 for place in range(last) if _is_version(declaration, scope[place])]
            at = max([at, *behind_versions])
    return replace_spans(code, additions)


def choose_needed(offered: Sequence[Declared], used: set[str], own: Sequence[Declared], *kept: str) -> list[Declared]:
    """Return the declarations of the `used` names, with those that they use in turn, in their order.

    One without a plain name, such as an include or a method, is needed unless it uses what the answer has replaced.

    Args: own: the answer's declarations, which replace those of the same names. kept: further names that are its own.
    """
    there = {*list_names(own), *kept}
    wanted = used | _CALLED_UNNAMED
    replaced = there & {*list_names(offered), *kept}

    unnamed = []
    for declaration in offered:
        has_no_plain_name = all("::" in name for name in declaration.names)
        if not has_no_plain_name or declaration.uses & replaced:
            continue
        if not any(_is_version(declaration, other) for other in own):
            unnamed.append(declaration)

    while True:
        needed = []
        for declaration in offered:
            lacking = {name.rpartition("::")[2] for name in declaration.names - there} - there
            if lacking & wanted or declaration in unnamed:
                needed.append(declaration)
        if list_uses(needed) <= wanted:
            return needed
        wanted |= list_uses(needed)


def _is_version(first: Declared, second: Declared) -> bool:
    return bool(first.names & second.names) or "".join(first.text.split()) == "".join(second.text.split())


def _find_scopes(scope: Sequence[Declared], name: str) -> list[tuple[Sequence[Declared], int]]:
    """Return the scopes around the function `name`, outermost first, each with the place of what leads to it."""
    for at in reversed(range(len(scope))):
        if (inner := _find_scopes(scope[at].members, name)) or name in scope[at].names:
            return [(scope, at), *inner]
    return []
