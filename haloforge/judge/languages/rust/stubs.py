"""Stubs in Rust."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from haloforge.judge.answers.lexing import find_closing_bracket
from haloforge.judge.answers.stubs import find_signatures, walk_functions
from haloforge.judge.languages.record import Function, Stubbing

_RESULT = r"\s*->\s*[&\w:' ]*?(?:[\w:]+(?:<[^\n]{1,80}>)?(?![\w:'])|\([^()]*\)|\[[^\]]*\])"
_NUMBER = r"[iuf](?:\d+|size)"
_DEFAULT = "Default::default()"
_NO_BODY = "unimplemented!()"


def _find_functions(code: str) -> Iterator[Function]:
    for name, head, body in walk_functions(code, "rust"):
        parameters = re.search(rf"\bfn {name}\b.*?\(", head)
        if parameters and "#[test]" not in head:
            end = find_closing_bracket(head, parameters.end() - 1, len(head))
            returns = re.split(r"\bwhere\b", head[end + 1 :])[0].replace("->", "", 1).strip()
            yield Function(name, returns, body, "if true { {}; }")


def _declare(names: Sequence[str], prompt: str, tests: str) -> str:
    heads = find_signatures(names, prompt, guess="NAME()", before="", after=_RESULT)
    return "".join(f"pub fn {head} {{ {_NO_BODY} }}\n" for head in heads)


STUBBING = Stubbing(
    returns=(
        ("", ("return",)),
        ("bool", ("return false", "return true")),
        (_NUMBER, ("return 0 as TYPE", "return 1 as TYPE")),
        (r"String|&(?:'\w+ )?str", ('return "".into()', 'return "x".into()')),
        (f"Vec<{_NUMBER}>", ("return Vec::new()", "return vec![0 as _]", "return vec![1 as _]")),
        ("Vec<.*", ("return Vec::new()", f"return vec![{_DEFAULT}]")),
        ("Option<.*", (f"return Some({_DEFAULT})", "return None")),
        (r"[\w:]*Result\b.*", (f"return Ok({_DEFAULT})", f"return Err({_DEFAULT})")),
        (r"Self|[A-Z]\w*|&.*|impl .*|Box<.*", ()),  # these seldom have a default
        (".+", (f"return {_DEFAULT}",)),
    ),
    find_functions=_find_functions,
    declare=_declare,
    no_body=_NO_BODY,
    crash=r"index out of bounds|out of range for|attempt to \w+",
    ways_to_fail=r"assert|panic|\b(?:unreachable|unimplemented|todo|unwrap\w*|expect\w*|abort|Err|ExitCode)\b|\?[;.)]"
    r"|\bexit\s*\((?!\s*0\s*\))",
)
