"""Assembly steps that languages share, such as completing a function that the prompt began.

In every language, `add_prompt_declarations` decides which of the prompt's declarations are added to an answer.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import chain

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

_GO_EMPTY_TYPE = re.compile(r"\b(?:interface|struct)\s*\{\s*\}")
_GO_FUNC = re.compile(r"^[ \t]*func\b", re.M)
_FUNCTION_END = re.compile(r"\s*\}[ \t]*\n?")
_SIGNATURE_END = re.compile(r"\)[^\n().]*(?:\.\w[^\n().]*)*(?:\n\s*where\s+'?\w+ ?:[^{};]*)?\Z")
"""Matches the end of a signature: the `)` of the parameters, any return type on the same line, and a `where` clause."""
_CLASS_START = re.compile(r"\bclass\b[^\n{]{0,200}\{")
_PARAMETERS = re.compile(r"\([^()]*\)")
_MAX_PARAMETERS_LENGTH = 500
"""Bounds the search for a head's opening parenthesis, which is repeated at every brace."""
_SENTENCE_START = re.compile(r"\W*[A-Z][a-z]+:? (?:[a-zA-Z+#`]+:? )+[\w`]|.*`")
"""Matches a line of prose, such as "Write a function add(a, b)", or any with a backtick; not `int add(int a)`."""
_PLAIN_CALL = re.compile(r"(?<![.\w])([A-Za-z_]\w*)\s*\(")
"""Captures the name in a call such as `add(`, but not in a method call such as `x.add(`."""
_ANY_CALL = re.compile(r"([A-Za-z_]\w*)\s*\(")
_IGNORED_CALLS = {
    "if", "for", "while", "switch", "return", "sizeof", "assert", "main", "Main", "func", "match", "catch", "Check",
    "candidate", "check", "vec", "new", "typeof", "string", "int", "float", "double", "float64", "foreach", "using",
}  # fmt: skip
"""Keywords, casts and test helpers that are followed by `(`, but are never an entry point."""
_IMPLICITLY_CALLED = {"init", "__init__"}


@dataclass(frozen=True, slots=True)
class Parts:
    """The answer's part and the tests' part of a program."""

    code: str
    tests: str = ""
    checks: tuple[str, ...] = ()
    names: tuple[str, str] | None = None
    """The file names of the answer and the tests, if they are separate files."""
    one_name: str | None = None
    """Overrides the language's default file name when the answer and the tests share one file."""
    arranged: dict[str, str] | None = None
    """All files, the main one first, if the assembler has arranged them itself."""

    def files(self, source: str) -> dict[str, str]:
        if self.arranged:
            return self.arranged
        if self.names:
            return {self.names[0]: self.code.rstrip("\n") + "\n", self.names[1]: self.tests}
        joined = self.code.rstrip("\n") + "\n\n" + self.tests.lstrip("\n") if self.tests else self.code
        return {self.one_name or source: joined if joined.endswith("\n") else joined + "\n"}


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
    """A task and its language, with the steps that an assembler uses to join an answer and the tests."""

    task: Task
    language: str
    names: tuple[str, ...]
    """Entry points."""
    as_it_stands: bool
    """Whether the answer is finished code, which is not completed with the prompt's code."""
    is_left_open: bool = False
    """Whether the row's tests begin with the function's closing brace, so that an answer may lack it."""

    def mask(self, code: str) -> str:
        return mask_literals(code, self.language, directives=True)

    def _mask_go_empty_types(self, mask: str) -> str:
        """Mask Go's `interface{}` and `struct{}`, so that their braces do not count."""
        if self.language != "go":
            return mask
        return _GO_EMPTY_TYPE.sub(lambda match: "_" * len(match[0]), mask)

    def items(self, mask: str) -> list[Declaration]:
        return list(find_declarations(mask, self.language))

    def walk(self, code: str) -> list[tuple[Declaration, tuple[Declaration, ...]]]:
        """Return the declarations at any depth, each with the scopes around it."""
        return list(walk_declarations(self.mask(code), self.language))

    def entry_points(self) -> tuple[str, ...]:
        """Return the name of the prompt's unfinished function, or else the names that the tests call."""
        open_prompt = self.find_open_prompt()
        if open_prompt:
            return (open_prompt.name,)

        mask = self.mask(self.task.tests)
        test_functions = {find_function_name(item, self.language) for item in self.items(mask)}
        called = set(_PLAIN_CALL.findall(mask)) - _IGNORED_CALLS
        return tuple(sorted(called.difference(test_functions)))

    def find_open_prompt(self) -> OpenPrompt | None:
        """Find the prompt's code that ends in an unfinished function, or return None.

        The fenced blocks are tried first, from last to first, and then the prompt's whole text.
        """
        masks = [(code, self._mask_go_empty_types(self.mask(code)).rstrip()) for code in list_prompt_codes(self.task)]
        for code, mask in masks:
            name = self._find_function_of_brace(mask, len(mask) - 1) if mask.endswith("{") else None
            if name:
                return OpenPrompt(code, find_open_scopes(mask), name)

        # No code ends in a function's opening brace, so look for a signature without one.
        return next(filter(None, (self._open_signature(code, mask) for code, mask in masks)), None)

    def _open_signature(self, code: str, mask: str) -> OpenPrompt | None:
        """If `code` ends in the signature or prototype of a tested function, return it with `{` appended."""
        head = mask.removesuffix(";").rstrip()
        if not _SIGNATURE_END.search(head[-200:]):
            return None
        with_brace = f"{head} {{"
        name = self._find_function_of_brace(with_brace, len(with_brace) - 1)
        if name is None or name not in find_identifiers(f"{self.task.entry_point} {self.task.tests}"):
            return None

        # Reject an example call, which has no return type before the name, and a sentence that names the function.
        line_start = head.rfind("\n", 0, head.rfind(name)) + 1
        line = head[line_start:].partition("\n")[0]
        looks_declared = SYNTAX[self.language].function or re.search(rf"[\w>*&\]]\s*\b{re.escape(name)}\s*[(<]", head)
        if not looks_declared or _SENTENCE_START.match(line):
            return None

        opened_code = code[: len(head)] + " {" + code[len(mask) :]
        return OpenPrompt(opened_code, find_open_scopes(with_brace), name, has_brace=False)

    def defines(self, code: str, name: str) -> bool:
        """Whether `code` defines a function of that name, at any depth."""
        mask = self._mask_go_empty_types(self.mask(code))
        names = (self._find_function_of_brace(mask, brace.start()) for brace in re.finditer(r"\{", mask))
        return name in names or has_other_definition(mask, [name], self.language)

    def _find_function_of_brace(self, mask: str, brace: int) -> str | None:
        """Return the name of the function whose body this brace opens, or None if it opens something else."""
        start, head = _read_head(mask, brace)
        if self.language == "go":  # Go needs no semicolons, so start at the last `func`
            head = head[max((match.start() for match in _GO_FUNC.finditer(head)), default=0) :]
        name = find_function_name(Declaration(start, brace, brace, head.strip(), True), self.language)

        # Outside of a class, what looks like a method's head is a call.
        method_pattern = SYNTAX[self.language].method
        if name or not method_pattern:
            return name
        method = re.search(method_pattern, _PARAMETERS.sub("()", head).rstrip(), re.M)
        return method[1] if method and _CLASS_START.search(mask, 0, brace) else None

    def add_prompt_declarations(self, code: str) -> str:
        """Return a complete answer, extended by those of the prompt's declarations that it or the tests need."""
        open_prompt = self.find_open_prompt()
        if open_prompt is None or code.startswith(open_prompt.code):
            return code
        return add_prompt_declarations(code, open_prompt.code, open_prompt.name, self.task.tests, self.language)

    def find_mains(self, code: str) -> list[tuple[int, int]]:
        """Return the spans of the main functions, which are at the top level or static."""
        name = "Main" if self.language == "csharp" else "main"
        spans = []
        for item, enclosing in self.walk(code):
            may_be_main = not enclosing or "static" in item.head.split()
            if may_be_main and find_function_name(item, self.language) == name:
                spans.append((item.start, item.end))
        return spans

    def leave_open(self, code: str, closes: int) -> str:
        """Move the entry point's class to the end, and leave it and `closes - 1` namespaces open for the tests.

        Args:
            closes: the number of scopes that the tests close.
        """
        namespaces = set()
        scopes_around_class = {}
        for item, enclosing in self.walk(code):
            scope = find_scope_name(item)
            if scope and scope[0] == "namespace":
                namespaces.add(item)
            elif scope:
                scopes_around_class[item] = enclosing
        classes = [item for item, enclosing in scopes_around_class.items() if namespaces.issuperset(enclosing)]

        def holds_entry_point(item: Declaration) -> bool:
            return any(self.defines(code[item.start : item.end], name) for name in self.names)

        entry_classes = [item for item in classes if holds_entry_point(item)]
        target_class = next(iter(entry_classes or classes), None)
        if target_class is None or not target_class.closed:
            return code
        enclosing = scopes_around_class[target_class]
        if len(enclosing) < closes - 1:
            return code

        # Unwrap the class from all its namespaces, and reopen the innermost `closes - 1` of them before it.
        braces = []
        for namespace in enclosing:
            braces += [(namespace.start, namespace.brace + 1), (namespace.end - 1, namespace.end)]
        reopened = enclosing[len(enclosing) + 1 - closes :]
        heads = "".join(f"{code[namespace.start : namespace.brace + 1]}\n" for namespace in reopened)

        start = len(self.mask(code)[: target_class.start].rstrip())  # include the comment above the class
        body = code[start : target_class.end].rstrip("; \n").removesuffix("}").strip()
        return f"{remove_spans(code, [(start, target_class.end), *braces]).strip()}\n\n{heads}{body}\n"

    def complete_answer(self, raw: str, code: str, still_open: int = 0) -> str:
        """Return `code` as a complete answer: prepend the prompt's code if it is only a body, and add missing braces.

        Args:
            raw: the text from which `code` was extracted.
            still_open: how many scopes the tests will close.
        """
        open_prompt = None if self.as_it_stands else self.find_open_prompt()
        if open_prompt is None:
            return self._close(code, still_open, int(self.is_left_open))

        names = (open_prompt.name, *self.names)
        if not self._is_body(code, open_prompt) and any(self.defines(code, name) for name in names):
            # The answer defines the function itself. Its last brace may be missing, because evaluation harnesses cut
            # the text before that stop string. A closed Markdown fence shows that the text was not cut.
            may_be_truncated = self.is_left_open or not remove_thoughts(raw).rstrip().endswith(("```", "~~~"))
            return self._close(code, still_open, len(open_prompt.scopes)) if may_be_truncated else code

        body = self._body(raw, code, open_prompt)
        if not body.strip():
            return code
        completed = open_prompt.code + ("" if open_prompt.code.endswith("\n") else "\n") + body
        return self._close(completed, still_open, len(open_prompt.scopes))

    def _is_body(self, code: str, open_prompt: OpenPrompt) -> bool:
        """Whether code can only be a function's body, even if it has a variable or a helper of the function's name."""
        mask = self.mask(code)
        if len(open_prompt.scopes) > 1:
            return False
        returns_at_top_level = re.search(r"\breturn\b", mask[mask.rfind("}") + 1 :]) and not count_open_braces(mask)
        return count_open_braces(mask) < 0 or mask.lstrip().startswith("{") or bool(returns_at_top_level)

    def _close(self, code: str, still_open: int, max_missing: int) -> str:
        """Add the closing braces that `code` lacks, apart from `still_open`, unless more than `max_missing` lack."""
        missing = count_open_braces(self.mask(code)) - still_open if max_missing else 0
        return code.rstrip("\n") + "\n" + "}\n" * missing if 0 < missing <= max_missing else code

    def _body(self, raw: str, code: str, open_prompt: OpenPrompt) -> str:
        """Return the part of the answer that continues the prompt's function.

        Indented text without fences is taken as it is, because extraction could mistake a last line like `x + y` for
        prose. Otherwise the extracted `code` is used.
        """
        text = remove_thoughts(raw)
        if find_fenced_blocks(text):
            return self._remove_opening_brace(code, open_prompt)
        without_brace = self._remove_opening_brace(text, open_prompt)
        if without_brace == text and not is_indented(text):
            return self._remove_opening_brace(code, open_prompt)

        # Split the text at the brace that closes the prompt's function.
        text = without_brace
        mask = self.mask(open_prompt.code + text)
        end = find_closing_bracket(mask, open_prompt.scopes[-1], len(mask)) + 1 - len(open_prompt.code)
        body = text[:end]
        rest = text[end:]
        if not rest.strip():
            return text
        return body + "\n" + self._trim_trailing_code(body, extract_code(rest).code)

    def _remove_opening_brace(self, body: str, open_prompt: OpenPrompt) -> str:
        """Remove the function's opening brace if the body starts with it.

        If the prompt already has that brace, a leading `{` may open an inner block. It is then removed only if it
        encloses the whole body.
        """
        mask = self.mask(body)
        brace = len(mask) - len(mask.lstrip())
        if not mask.startswith("{", brace):
            return body
        is_whole_body = not mask[find_closing_bracket(mask, brace, len(mask)) + 1 :].strip()
        if is_whole_body or not open_prompt.has_brace:
            return body[:brace] + body[brace + 1 :]
        return body

    def _trim_trailing_code(self, body: str, rest: str) -> str:
        """Return the code that a base model wrote after the function's body, without a truncated last declaration.

        If the task's benchmark stops generation at the function's end, that code is kept only if the body uses it.
        """
        mask = self.mask(rest)
        used = find_identifiers(self.mask(body))
        declared = list_declared(rest, self.language)
        if self.language in get_profile(self.task.graded_as).stop and not list_names(declared) & used:
            return ""

        # An unclosed last declaration is kept if other code uses it, since it may lack only its closing braces.
        end = max((item.end for item in self.items(mask) if item.closed), default=0)
        used |= find_identifiers(mask[:end])
        used_unclosed_names = list_names(declaration for declaration in declared if declaration.start >= end) & used
        return rest if used_unclosed_names or not find_identifiers(mask[end:]) else rest[:end]


def remove_function_end(task: Task, language: str) -> tuple[Task, bool]:
    """Remove the brace with which a task's tests close the answer's function. Return the task and whether it had one.

    A complete answer has that brace itself, and `Assembly.complete_answer` adds it to any other.
    """
    end = _FUNCTION_END.match(task.tests)
    if end is None:
        return task, task.graded_as == "MultiPL-E"  # MultiPL-E's reader has already removed the brace

    assembly = Assembly(task, language, names=(), as_it_stands=False)
    open_prompt = assembly.find_open_prompt()
    if open_prompt and -count_open_braces(assembly.mask(task.tests)) < len(open_prompt.scopes):
        return task, False  # the tests close only the class
    return replace(task, tests=task.tests[end.end() :]), True


def _read_head(mask: str, brace: int) -> tuple[int, str]:
    """Return where the statement before this brace starts, and its text. Parameters with braces are left out."""

    def find_start(end: int) -> int:
        return max(mask.rfind(char, 0, end) for char in ";{}") + 1

    start = find_start(brace)
    head = mask[start:brace]
    if head.count(")") <= head.count("(") or mask[start - 1 : start] != "}":
        return start, head

    # The last `}` lies within the parameters, as in `area({w, h})`, so go back to their opening parenthesis.
    closing = mask.rindex(")", start, brace)
    depth = 0
    for index in range(closing, max(0, closing - _MAX_PARAMETERS_LENGTH), -1):
        depth += (mask[index] == ")") - (mask[index] == "(")
        if not depth:
            start = find_start(index)
            return start, mask[start : index + 1] + mask[closing:brace]
    return start, head


def list_prompt_codes(task: Task) -> list[str]:
    """Return the candidates for a prompt's code: its fenced blocks from last to first, and then its whole text."""
    text = task.text.replace("\r\n", "\n")
    return [*(block.code for block in reversed(find_fenced_blocks(text))), text]


def is_indented(text: str) -> bool:
    """Whether the first line that is not blank is indented."""
    return bool(re.match(r"\s*\n[ \t]+\S|[ \t]+\S", text))


def find_called_names(task: Task) -> tuple[str, ...]:
    """Return the names that a project's files call.

    With these as entry points, extraction prefers the answer's module to a usage example that has a `main`.
    """
    return tuple(list_called_names("\n".join(task.files.values()))[:500])


def list_called_names(code: str) -> list[str]:
    """Return the names of the functions and methods that code calls, sorted."""
    return sorted(set(_ANY_CALL.findall(code)) - _IGNORED_CALLS)


def add_prompt_declarations(code: str, prompt: str, name: str, tests: str, language: str) -> str:
    """Return the answer `code`, extended by those of the prompt's declarations that it or the tests need.

    Each declaration goes into the matching scope of the answer, and the prompt's order is kept. If the prompt declares
    A and then B, and the answer redefines only A, then B is inserted after the answer's A.

    Args:
        prompt: the prompt's code.
        name: the function in which the prompt's code ends.
    """
    answer_decls = list_declared(code, language)
    test_decls = list_declared(tests, language)
    prompt_top_level = list_declared(prompt, language, skips_prose=True)
    prompt_scopes = [scope[:index] for scope, index in _find_scopes(prompt_top_level, name)]
    answer_scopes = _find_scopes(answer_decls, name) or [(answer_decls, 0)]

    other_answer_decls: list[Declared] = []
    for scope, index in answer_scopes:
        other_answer_decls += [*scope[:index], *scope[index + 1 :]]
    used = list_uses(answer_decls) | (list_uses(test_decls) - list_names(test_decls))
    prompt_decls = [declaration for declaration in chain(*prompt_scopes) if not declaration.is_idle]
    needed = choose_needed(prompt_decls, used, other_answer_decls, name, "main", "Main")

    additions = []
    for depth, scope_decls in enumerate(prompt_scopes if answer_decls else ()):
        # The top levels belong together. The other scopes are paired from the function outwards.
        answer_depth = max(0, depth + len(answer_scopes) - len(prompt_scopes)) if depth else 0
        scope, function_index = answer_scopes[answer_depth]
        # skip includes and other nameless declarations
        index = next((index for index in range(function_index) if scope[index].names), function_index)
        for declaration in scope_decls:
            if declaration in needed:
                indent = scope[index].text.removesuffix(scope[index].text.lstrip())
                text = shift_code(declaration.text, indent, language)
                additions.append((scope[index].start, scope[index].start, f"{text}\n"))
            after_redefinitions = [
                position + 1 for position in range(function_index) if _is_redefinition(declaration, scope[position])
            ]
            index = max([index, *after_redefinitions])
    return replace_spans(code, additions)


def choose_needed(offered: Sequence[Declared], used: set[str], own: Sequence[Declared], *kept: str) -> list[Declared]:
    """Return the offered declarations that define the `used` names, directly or transitively, in their order.

    A declaration without a plain name, such as an include or a method, is always needed, unless the answer has it too
    or it uses a name that the answer redefines.

    Args:
        offered: the prompt's declarations.
        used: the names that the answer and the tests use.
        own: the answer's declarations, which replace offered ones of the same names.
        kept: further names that count as defined by the answer.
    """
    defined_names = {*list_names(own), *kept}
    needed_names = used | _IMPLICITLY_CALLED
    redefined_names = defined_names & {*list_names(offered), *kept}

    unnamed = []
    for declaration in offered:
        has_no_plain_name = all("::" in name for name in declaration.names)
        if not has_no_plain_name or declaration.uses & redefined_names:
            continue
        if not any(_is_redefinition(declaration, other) for other in own):
            unnamed.append(declaration)

    # A needed declaration may use further names, so repeat until no name is added.
    while True:
        needed = []
        for declaration in offered:
            new_names = {name.rpartition("::")[2] for name in declaration.names - defined_names} - defined_names
            if new_names & needed_names or declaration in unnamed:
                needed.append(declaration)
        if list_uses(needed) <= needed_names:
            return needed
        needed_names |= list_uses(needed)


def _is_redefinition(first: Declared, second: Declared) -> bool:
    """Whether two declarations share a name, or have the same text apart from white space."""
    if first.names & second.names:
        return True
    return "".join(first.text.split()) == "".join(second.text.split())


def _find_scopes(scope: Sequence[Declared], name: str) -> list[tuple[Sequence[Declared], int]]:
    """Return the scopes around the function `name`, outermost first.

    Each comes with the index of its member that is the function or contains it.
    """
    for index in reversed(range(len(scope))):
        inner_scopes = _find_scopes(scope[index].members, name)
        if inner_scopes or name in scope[index].names:
            return [(scope, index), *inner_scopes]
    return []
