"""Tells prose from code where no fence does.

The shape of a line says where the code may begin and end, and the grammar decides among those places. The shape alone
decides for broken code, which must stay broken, and in languages whose commands read like sentences.
"""

from __future__ import annotations

import re
import textwrap
from collections.abc import Callable

from haloforge.judge.answers.detect import detect_language
from haloforge.judge.answers.lexing import LEXED_LANGUAGES, count_open_braces, mask_literals
from haloforge.judge.answers.parsing import MAX_PARSED_CHARACTERS, PARSED_LANGUAGES, parses

_STRING = re.compile(r"\"(?:\\.|[^\"\\])*\"?|(?<!\w)'(?:\\.|[^'\\])*'(?!\w)|`[^`]*`")
_REMARK = re.compile(r"(?:^|\s)(?://|/\*|#\s).*")
_COMMENT_MARKS = ("//", "/*", "*/", "<#", "#>", "#!", "#[")
_DIRECTIVE = re.compile(
    r"#[ \t]*(?:include|define|undef|if|ifdef|ifndef|elif|else|endif|pragma|error|warning|line|region|endregion"
    r"|nullable|requires|using|import)\b"
)
_MARKDOWN = re.compile(r"\*\*[^\W_]|[-=*_]{3,}$|\|.*\|$|</?[a-z]+>$|\[/?[A-Z]+\]$")
_LIST = re.compile(r"(?:[-*+•>]|\d{1,3}[.)])[ \t]+(?=\S)")
_STATEMENT = re.compile(
    r"(?:assert|async|await|break|case|class|const|continue|def|default|del|do|elif|else|enum|except|export|extern"
    r"|finally|fn|for|foreach|from|func|function|global|goto|if|impl|import|inline|int|let|match|mod|namespace"
    r"|nonlocal|package|param|pass|private|protected|pub|public|raise|return|static|struct|switch|template|throw"
    r"|trait|try|type|typedef|union|unsafe|unsigned|use|using|var|void|volatile|while|with|yield|SELECT)\b"
)
_COMMAND = re.compile(r"[A-Z][a-z]+-[A-Z][a-z]+\b|\$\w")
"""Matches a PowerShell command or variable."""
_MARKS_OF_CODE = re.compile(r"[(){}\[\]=<>;+*/%&|^\\@$_#\"\d]|::|`")
_DOES = re.compile(
    r"[\w\]]\s*\(|[=;{]|\b\w+-\w+ \S|^[ \t]*(?:(?:return|import|from|package|use)\b|//|/\*|<#|\"{3}|'{3})", re.M
)
_WORD = re.compile(r"(?<![\w.$@#&/\\<-])[^\W\d_]+(?:['’-][^\W\d_]+)*(?![\w(\[<{/\\=]|[.:]\w|::)")
_OF_CODE = {
    "in", "is", "as", "if", "for", "and", "or", "not", "with", "from", "else", "import", "new", "int", "long", "short",
    "char", "double", "float", "void", "bool", "string", "unsigned", "signed", "static", "const", "struct", "class",
    "public", "private", "protected", "internal", "def", "async", "await", "let", "mut", "pub", "fn", "func", "type",
    "var", "using", "namespace", "inline", "extern", "virtual", "override", "readonly", "abstract", "sealed",
    "partial", "raise", "yield", "lambda", "except", "template", "typename", "constexpr", "volatile", "register",
    "enum", "union", "typedef", "unsafe", "where", "out", "ref", "auto", "friend", "global", "record", "delegate",
    "event", "return", "print", "assert", "del", "use", "impl", "trait", "dyn", "move", "package", "range", "final",
}  # fmt: skip
"""Words that stand beside each other in code."""
_ALPHABETS = re.compile(r"[^\W\d_a-zA-Z]|[。！？：；、，…]")
_BINDS = re.compile(r"[\w.]+\s*(?:[-+*/%|&^]?=(?!=)|\(.*\)$)")
_CAPTION = re.compile(r"[A-Z][a-z]\w*(?:[:,] | (?=[\w(`]))|`[^`]+`(?!\.\w)")
_CALL_OR_ASSIGNMENT = re.compile(r"[*(\[]*[^\W\d][\w.:]*+(?:!?[(\[]|[^=]*=)|@\w|[rbf]?[\"']")
_NEIGHBOURS = re.compile(r"(\b\w++|[)\]\"]) (?=([^\W\d]\w*))")
_STRUCTURED_LANGUAGES = {*LEXED_LANGUAGES} - {"powershell"}


def is_prose(line: str, language: str | None = None) -> bool:
    """Whether a line is addressed to a reader, and no part of a program.

    Args:
        language: the program's language; `#` begins a comment in Python and PowerShell, else a heading.
    """
    indented = line[:1].isspace()
    line = line.strip()
    if not line or line.startswith(_COMMENT_MARKS):
        return False
    if line[0] == "#":
        return language not in (None, "python", "powershell") and not _DIRECTIVE.match(line)
    if _MARKDOWN.match(line):
        return True
    item = _LIST.match(line)
    line = _REMARK.sub("", _STRING.sub('""', line[item.end() :] if item else line)).strip()
    if not line or line[-1] in ";{}\\":
        return False
    statement = bool(_STATEMENT.match(line))
    if _ALPHABETS.search(line):
        return not (statement or _BINDS.match(line))
    if _longest_run(line) > (1 if item else 2):
        return True
    if _COMMAND.match(line):
        return False
    if line[-1] in ".!…" and (item or not line[-2:-1].isdigit()):
        return True
    if line[-1] in "?:":
        return not statement and not re.search(r"[)\]][?:]$|^[a-z_]\w*:$|^[A-Z_\d]+:$", line)
    words = line.split()
    if statement or _MARKS_OF_CODE.search(line) or indented:
        return False
    return len(words) > 2 or bool(item) or (words[0][0].isupper() and not words[0].isupper() and "-" not in words[0])


def is_sentence(line: str, language: str | None) -> bool:
    """Return whether a line is prose even if the grammar accepts it, as Python's does `Complexity: O(n)`."""
    if language not in PARSED_LANGUAGES:
        return is_prose(line, language)
    if _CAPTION.match(line) and " = " not in _STRING.sub("", line) and "=>" not in line:
        return True
    is_statement = _STATEMENT.match(line.lstrip()) or _CALL_OR_ASSIGNMENT.match(line.lstrip())
    return is_prose(line, language) and not (is_statement and parses(line, language))


def may_be_prose(line: str, language: str | None = None) -> bool:
    """Return whether a line is prose, or stands at the margin without the shape of a statement."""
    if is_sentence(line, language):
        return True
    if (language and language not in _STRUCTURED_LANGUAGES) or _COMMAND.match(line):
        return False
    if line.startswith((*_COMMENT_MARKS, *" \t#<.)]}", "```", "else")):
        return False
    code = _REMARK.sub("", _STRING.sub('""', line)).rstrip()
    if not code or code[-1] in ";{}([&|=\\":
        return False
    if any(not any(map(is_keyword, pair)) for pair in _NEIGHBOURS.findall(code)):
        return True
    return bool(_CAPTION.match(line)) or not (is_keyword(code.split()[0]) or _CALL_OR_ASSIGNMENT.match(code))


def is_keyword(word: str) -> bool:
    return word in _OF_CODE or bool(_STATEMENT.match(word))


def is_well_formed(code: str, language: str | None) -> bool:
    """Return whether the code parses. Without a grammar, it must begin and end as declarations do."""
    if language == "python" or (language in PARSED_LANGUAGES and len(code) < MAX_PARSED_CHARACTERS):
        return parses(code, language)
    if language not in _STRUCTURED_LANGUAGES:
        return not all(may_be_prose(line, language) for line in code.split("\n") if line.strip())
    first, second, *_ = f"{code}\n".split("\n", 2)
    stands_apart = not second.strip() or second[0] in "#/" or _STATEMENT.match(second) or may_be_prose(second)
    if stands_apart and may_be_prose(first, language) and first[0] != "[":
        return False
    mask = mask_literals(code, language, directives=True).strip()
    return mask[:1] != "{" and mask[-1:] in ";}" and count_open_braces(mask) >= 0


def _longest_run(line: str) -> int:
    """Return the length of the longest run of natural words with single spaces between them, which code lacks."""
    longest = run = 0
    end = 0
    for word in _WORD.finditer(line):
        natural = (
            word[0] not in _OF_CODE
            and not (word[0].isupper() and word[0] != "I")
            and (len(word[0]) > 1 or word[0] == "a")
        )
        if not natural:
            run = 0
        elif line[end : word.start()] == " ":
            run += 1
        else:
            run = 1
        longest = max(longest, run)
        end = word.end()
    return longest


def is_code(line: str) -> bool:
    """Return whether a line, already known not to be prose, shows any sign of code."""
    line = line.strip()
    return bool(_STATEMENT.match(line) or _COMMAND.match(line) or _MARKS_OF_CODE.search(line))


def does_something(text: str) -> bool:
    """Return whether the text calls, assigns or declares something, as any program does and output seldom does."""
    return bool(_DOES.search(text))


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
    behind_words = any(line.strip() for line in lines[:first])
    return textwrap.dedent(code) if behind_words and code[:1].isspace() else code


def _find_code_lines(lines: list[str], language: str | None) -> tuple[int, int]:
    def trim(is_text: Callable[[str, str | None], bool]) -> tuple[int, int]:
        first = 0
        last = len(lines)
        while first < last and (not lines[first].strip() or is_text(lines[first], language)):
            first += 1
        while first < last and (not lines[last - 1].strip() or is_text(lines[last - 1], language)):
            last -= 1
        return first, last

    whole = trim(lambda *_: False)
    if trim(may_be_prose) == whole:
        return whole
    by_shape = trim(is_prose)
    if not language and (guess := detect_language("\n".join(lines[slice(*trim(may_be_prose))]))) in PARSED_LANGUAGES:
        language = guess  # only a grammar can confirm a guess
    if language not in _STRUCTURED_LANGUAGES:
        return by_shape
    found = [(first, last) for first, last in (trim(is_sentence), trim(may_be_prose)) if first < last]
    spans = dict.fromkeys((first, last) for first, _ in found for _, last in found)
    return next((span for span in spans if is_well_formed("\n".join(lines[slice(*span)]), language)), by_shape)
