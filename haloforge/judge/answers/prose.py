"""Tells prose from code in text without fences.

Heuristics on single lines propose where the code begins and ends, and the grammar picks the proposal that parses. The
heuristics alone decide for broken code, which must stay broken, and for languages whose commands read like sentences.
"""

from __future__ import annotations

import re
import textwrap
from collections.abc import Callable
from itertools import product

from haloforge.judge.answers.detect import detect_language
from haloforge.judge.answers.lexing import LEXED_LANGUAGES, count_open_braces, mask_literals
from haloforge.judge.answers.parsing import MAX_PARSED_CHARACTERS, PARSED_LANGUAGES, parses

_STRING = re.compile(r"\"(?:\\.|[^\"\\])*\"?|(?<!\w)'(?:\\.|[^'\\])*'(?!\w)|`[^`]*`")
_TRAILING_COMMENT = re.compile(r"(?:^|\s)(?://|/\*|#\s).*")
_COMMENT_MARKS = ("//", "/*", "*/", "<#", "#>", "#!", "#[")
_DIRECTIVE = re.compile(
    r"#[ \t]*(?:include|define|undef|if|ifdef|ifndef|elif|else|endif|pragma|error|warning|line|region|endregion"
    r"|nullable|requires|using|import)\b"
)
_MARKDOWN = re.compile(r"\*\*[^\W_]|[-=*_]{3,}$|\|.*\|$|</?[a-z]+>$|\[/?[A-Z]+\]$")
"""Matches bold text, a rule, a table row, or a lone tag such as `</code>` or `[PYTHON]`."""
_LIST_MARKER = re.compile(r"(?:[-*+•>]|\d{1,3}[.)])[ \t]+(?=\S)")
_STATEMENT = re.compile(
    r"(?:assert|async|await|break|case|class|const|continue|def|default|del|do|elif|else|enum|except|export|extern"
    r"|finally|fn|for|foreach|from|func|function|global|goto|if|impl|import|inline|int|let|match|mod|namespace"
    r"|nonlocal|package|param|pass|private|protected|pub|public|raise|return|static|struct|switch|template|throw"
    r"|trait|try|type|typedef|union|unsafe|unsigned|use|using|var|void|volatile|while|with|yield|SELECT)\b"
)
_COMMAND = re.compile(r"[A-Z][a-z]+-[A-Z][a-z]+\b|\$\w")
"""Matches a PowerShell command or variable."""
_MARKS_OF_CODE = re.compile(r"[(){}\[\]=<>;+*/%&|^\\@$_#\"\d]|::|`")
_ACTION = re.compile(
    r"[\w\]]\s*\(|[=;{]|\b\w+-\w+ \S|^[ \t]*(?:(?:return|import|from|package|use)\b|//|/\*|<#|\"{3}|'{3})", re.M
)
"""Matches a call, an assignment, a brace, a PowerShell command, an import or return, or a comment."""
_WORD = re.compile(r"(?<![\w.$@#&/\\<-])[^\W\d_]+(?:['’-][^\W\d_]+)*(?![\w(\[<{/\\=]|[.:]\w|::)")
"""Matches a word that stands alone, and is not part of a path, a call, an index or a member access."""
_CODE_WORDS = {
    "in", "is", "as", "if", "for", "and", "or", "not", "with", "from", "else", "import", "new", "int", "long", "short",
    "char", "double", "float", "void", "bool", "string", "unsigned", "signed", "static", "const", "struct", "class",
    "public", "private", "protected", "internal", "def", "async", "await", "let", "mut", "pub", "fn", "func", "type",
    "var", "using", "namespace", "inline", "extern", "virtual", "override", "readonly", "abstract", "sealed",
    "partial", "raise", "yield", "lambda", "except", "template", "typename", "constexpr", "volatile", "register",
    "enum", "union", "typedef", "unsafe", "where", "out", "ref", "auto", "friend", "global", "record", "delegate",
    "event", "return", "print", "assert", "del", "use", "impl", "trait", "dyn", "move", "package", "range", "final",
}  # fmt: skip
"""Words that often follow each other in code (`unsigned long int`), and so are no sign of a sentence."""
_NON_ASCII_TEXT = re.compile(r"[^\W\d_a-zA-Z]|[。！？：；、，…]")
"""Matches letters outside a-z, and CJK punctuation."""
_ASSIGNMENT_OR_WHOLE_CALL = re.compile(r"[\w.]+\s*(?:[-+*/%|&^]?=(?!=)|\(.*\)$)")
_CAPTION = re.compile(r"[A-Z][a-z]\w*(?:[:,] | (?=[\w(`]))|`[^`]+`(?!\.\w)")
"""Matches the start of a sentence or caption: a capitalised word as in "Output: 5", or inline code in backticks."""
_CALL_OR_ASSIGNMENT = re.compile(r"[*(\[]*[^\W\d][\w.:]*+(?:!?[(\[]|[^=]*=)|@\w|[rbf]?[\"']")
_ADJACENT_WORDS = re.compile(r"(\b\w++|[)\]\"]) (?=([^\W\d]\w*))")
_STRUCTURED_LANGUAGES = {*LEXED_LANGUAGES} - {"powershell"}


def is_prose(line: str, language: str | None = None) -> bool:
    """Whether a line is natural language, and not part of a program.

    Args:
        language: the program's language. A `#` begins a comment in Python and PowerShell, and otherwise a heading.
    """
    is_indented = line[:1].isspace()
    line = line.strip()
    if not line or line.startswith(_COMMENT_MARKS):
        return False
    if line[0] == "#":
        return language not in (None, "python", "powershell") and not _DIRECTIVE.match(line)
    if _MARKDOWN.match(line):
        return True

    # Judge the rest without its list marker, strings and comment.
    list_marker = _LIST_MARKER.match(line)
    if list_marker:
        line = line[list_marker.end() :]
    line = _remove_strings_and_comment(line).strip()
    if not line or line[-1] in ";{}\\":
        return False
    is_statement = bool(_STATEMENT.match(line))
    if _NON_ASCII_TEXT.search(line):
        return not (is_statement or _ASSIGNMENT_OR_WHOLE_CALL.match(line))
    if _has_run(line, 2 if list_marker else 3):
        return True
    if _COMMAND.match(line):
        return False

    # Prose ends in punctuation, but so do the float `1.`, a label `done:` and `if (x):`.
    may_be_float = line[-2:-1].isdigit() and not list_marker
    if line[-1] in ".!…" and not may_be_float:
        return True
    if line[-1] in "?:":
        return not is_statement and not re.search(r"[)\]][?:]$|^[a-z_]\w*:$|^[A-Z_\d]+:$", line)

    # Only bare words are left. Prose has several, is a list item, or begins with a capitalised word.
    words = line.split()
    if is_statement or _MARKS_OF_CODE.search(line) or is_indented:
        return False
    first_word = words[0]
    is_capitalised = first_word[0].isupper() and not first_word.isupper() and "-" not in first_word
    return len(words) > 2 or bool(list_marker) or is_capitalised


def _remove_strings_and_comment(line: str) -> str:
    return _TRAILING_COMMENT.sub("", _STRING.sub('""', line))


def is_sentence(line: str, language: str | None) -> bool:
    """Return whether a line is prose even if the grammar accepts it, as Python's does `Complexity: O(n)`."""
    if language not in PARSED_LANGUAGES:
        return is_prose(line, language)
    if _CAPTION.match(line) and " = " not in _STRING.sub("", line) and "=>" not in line:
        return True
    is_statement = _STATEMENT.match(line.lstrip()) or _CALL_OR_ASSIGNMENT.match(line.lstrip())
    return is_prose(line, language) and not (is_statement and parses(line, language))


def may_be_prose(line: str, language: str | None = None) -> bool:
    """A looser `is_sentence`, which also accepts an unindented line that does not look like a statement."""
    if is_sentence(line, language):
        return True
    if (language and language not in _STRUCTURED_LANGUAGES) or _COMMAND.match(line):
        return False
    if line.startswith((*_COMMENT_MARKS, *" \t#<.)]}", "```", "else")):
        return False

    code = _remove_strings_and_comment(line).rstrip()
    if not code or code[-1] in ";{}([&|=\\":
        return False
    # Two adjacent words without a keyword, such as "this returns", are rare in code.
    for first, second in _ADJACENT_WORDS.findall(code):
        if not is_keyword(first) and not is_keyword(second):
            return True

    if _CAPTION.match(line):
        return True
    is_statement = is_keyword(code.split()[0]) or _CALL_OR_ASSIGNMENT.match(code)
    return not is_statement


def is_keyword(word: str) -> bool:
    return word in _CODE_WORDS or bool(_STATEMENT.match(word))


def is_well_formed(code: str, language: str | None) -> bool:
    """Return whether the code parses. Without a grammar, it must begin and end as declarations do."""
    if language == "python" or (language in PARSED_LANGUAGES and len(code) < MAX_PARSED_CHARACTERS):
        return parses(code, language)
    if language not in _STRUCTURED_LANGUAGES:
        return not all(may_be_prose(line, language) for line in code.split("\n") if line.strip())

    # No parser is available, so check the first line and the braces.
    first, second, *_ = f"{code}\n".split("\n", 2)
    second_has_no_code = not second.strip() or second[0] in "#/"
    first_stands_apart = second_has_no_code or _STATEMENT.match(second) or may_be_prose(second)
    if first_stands_apart and may_be_prose(first, language) and first[0] != "[":
        return False
    mask = mask_literals(code, language, directives=True).strip()
    looks_like_declarations = mask[:1] != "{" and mask[-1:] in ";}"
    return looks_like_declarations and count_open_braces(mask) >= 0


def _is_natural_word(word: str) -> bool:
    if len(word) == 1:
        return word == "a"
    return word not in _CODE_WORDS and not word.isupper()


def _has_run(line: str, length: int) -> bool:
    """Whether this many natural words follow each other with single spaces between them, as they do not in code."""
    run = 0
    previous_end = 0
    for word in _WORD.finditer(line):
        if not _is_natural_word(word[0]):
            run = 0
        elif line[previous_end : word.start()] == " ":
            run += 1
        else:
            run = 1
        if run == length:
            return True
        previous_end = word.end()
    return False


def is_code(line: str) -> bool:
    """Return whether a line, already known not to be prose, shows any sign of code."""
    line = line.strip()
    return bool(_STATEMENT.match(line) or _COMMAND.match(line) or _MARKS_OF_CODE.search(line))


def does_something(text: str) -> bool:
    """Return whether the text calls, assigns or declares something, as any program does and output seldom does."""
    return bool(_ACTION.search(text))


def remove_prose(text: str, language: str | None = None) -> str:
    """Remove the prose before and after the program in `text`. Return "" if no line looks like code.

    A program that follows prose is dedented, because Markdown may indent all of it.
    """
    lines = text.split("\n")
    first, last = _find_code_lines(lines, language)
    if not any(is_code(line) for line in lines[first:last]):
        return ""
    if not any(line.strip() for line in (*lines[:first], *lines[last:])):
        return text

    code = "\n".join(lines[first:last]) + ("\n" if last < len(lines) else "")
    follows_prose = any(line.strip() for line in lines[:first])
    return textwrap.dedent(code) if follows_prose and code[:1].isspace() else code


def _find_code_lines(lines: list[str], language: str | None) -> tuple[int, int]:
    """Return the range of `lines` that is the program, without the prose before and after it."""

    def trim(is_text: Callable[[str, str | None], bool]) -> tuple[int, int]:
        def is_trimmed(line: str) -> bool:
            return not line.strip() or is_text(line, language)

        first = 0
        last = len(lines)
        while first < last and is_trimmed(lines[first]):
            first += 1
        while first < last and is_trimmed(lines[last - 1]):
            last -= 1
        return first, last

    def join(span: tuple[int, int]) -> str:
        first, last = span
        return "\n".join(lines[first:last])

    all_lines = trim(lambda *_: False)
    loose_span = trim(may_be_prose)
    if loose_span == all_lines:
        return all_lines

    heuristic_span = trim(is_prose)
    if not language:
        guess = detect_language(join(loose_span))
        if guess in PARSED_LANGUAGES:  # only a grammar can confirm a guess
            language = guess
    if language not in _STRUCTURED_LANGUAGES:
        return heuristic_span

    # Combine the starts and ends of a strict and a loose trim, and take the first span that is well formed.
    trimmed_spans = [(first, last) for first, last in (trim(is_sentence), trim(may_be_prose)) if first < last]
    starts = [first for first, _ in trimmed_spans]
    ends = [last for _, last in trimmed_spans]
    for span in dict.fromkeys(product(starts, ends)):
        if is_well_formed(join(span), language):
            return span
    return heuristic_span
