"""Rust: the harness's main calls the tests one after another, catches their panics and counts those that pass.

`rustc --test` is not used: whoever ends the process there decides on its exit code. What the answer could do to tests
that stand in the same crate, and what stops it: macros of the same names (ours and the tests' stand before its own, and
call the standard library's by path), `extern crate self as std` (the path begins with a name that nobody could know),
reading the key from the source (it is in a file that the answer cannot name when it is built, and gone when it runs),
replacing the C library's functions or putting code into `.init_array` (does not compile). What stays possible, and why
trust is `in_process`: types of its own that are equal to anything, traits whose methods come before those of the
standard types, and finding the key in its own program.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from posixpath import dirname, join

from haloforge.judge.answers.assemble import Program
from haloforge.judge.answers.lexing import (
    Declaration,
    find_declarations,
    find_function_name,
    find_identifiers,
    mask_literals,
    replace_spans,
)
from haloforge.judge.verifiers.harness import NONCE_BYTES, HarnessProgram, HarnessSecret, UnsupportedTests

_MACROS = find_identifiers(
    """assert assert_eq assert_ne cfg column compile_error concat dbg debug_assert debug_assert_eq debug_assert_ne
    env eprint eprintln file format format_args include include_bytes include_str line matches module_path
    option_env panic print println stringify thread_local todo unimplemented unreachable vec write writeln"""
)
"""The standard library's macros."""
_BEFORE_NOT = {"as", "break", "else", "if", "in", "let", "macro_rules", "match", "move", "return", "unsafe", "while"}
"""Words before a `!` that call no macro."""
_MACRO = re.compile(r"(?<![\w:$.#])(\w+)(?=\s*!(?!=))")
_OWN_MACRO = re.compile(r"\bmacro_rules\s*!\s*(\w+)")
_STD = re.compile(r"(?<![\w:$.])(?:::\s*)?\b(?:std|core)(?=\s*::)")
_EXIT = re.compile(r"(?<![\w:$.])(?:(?:::\s*)?\bstd\s*::\s*)?\bprocess\s*::\s*exit\b")
_OTHER_EXIT = re.compile(r"\bprocess\s*(?:::\s*\{[^{}]{0,200}\bexit\b|::\s*\*|\bas\b)")
_ATTRIBUTE = re.compile(r"#\s*\[\s*(test|ignore|should_panic|cfg)\b")
_ANY_TEST = re.compile(
    r"#\s*\[\s*(?:\w+\s*::\s*)*test\b|\bcfg_attr\b[^\]]*,\s*(?:\w+::)*(?:test|ignore|should_panic)\b"
)
_MODULE = re.compile(r"\bmod\s+(\w+)\s*;?\Z")
_TARGET = {
    "target_os": '"linux"', "target_family": '"unix"', "target_arch": '"x86_64"', "target_pointer_width": '"64"',
    "target_endian": '"little"',
}  # fmt: skip
_MAIN = re.compile(r"\bfn\s+(main)\b")
_EXPECTED = re.compile(r"should_panic\s*(?:\(\s*expected\s*)?=\s*(.*?)\s*,?\s*\)?\s*\Z", re.S)
_HEAD = re.compile(
    r"""(?:\s+|//[^\n]*(?:\n|\Z)|/\*(?:(?!/\*|\*/).)*\*/|\#!\[(?:[\w\s:,()=.-]|"[^"\\]*")*\])*""", re.S | re.X
)
"""Blanks, comments and plain inner attributes. Nothing else may stand before our code: a macro there would take it as
arguments and learn its names."""
_REFUSED = re.compile(r"\b(no_mangle|export_name|link_section|global_asm|naked_asm)\b")
_ARCH = re.compile(r"\barch\b")
_ASM = re.compile(r"\b(asm)\b")
"""std::arch::asm, by whatever name."""


@dataclass(frozen=True, slots=True)
class DrivableTests:
    """Test code that a harness can call."""

    text: str
    """Defines a function `<secret>_tests() -> u64`: how many passed."""
    total: int


def drive(program: Program, secret: HarnessSecret) -> HarnessProgram:
    """Join the harness's main, the tests and the answer. The tests come last if they use the answer's macros."""
    tests = program.tests
    mask = mask_literals(tests, "rust")
    if _OTHER_EXIT.search(mask) and re.search(r"\bexit\s*\(", mask):
        raise UnsupportedTests("the tests call std::process::exit by another name; call it by this one")
    if program.tests_kind == "append_main":
        ready = DrivableTests(_main_renamed(tests, secret), 1)
    else:
        ready = instrument_tests(tests, secret)
    if ready.total == 0:
        raise UnsupportedTests("the tests have no function marked #[test]")
    head, code = _head_and_rest(build_refusal(program.code) or program.code)
    code = _without_main(code, secret)
    parts = [ready.text, code]
    if set(_MACRO.findall(mask)) - _MACROS - _BEFORE_NOT - set(_OWN_MACRO.findall(tests)):
        parts.reverse()
    main = f"fn main() {{ {secret.name}::main({secret.name}_tests, {ready.total}) }}\n"
    file = "\n".join((head, build_crate_part(secret), main, *parts))
    files = {program.main: file, build_harness_path(program.main, secret): build_harness(secret, tests)}
    return HarnessProgram(files, program.main, ready.total, harness_files=tuple(files))


def build_harness_path(source: str, secret: HarnessSecret) -> str:
    """Return where rustc looks for the harness, next to the crate's root file."""
    return join(dirname(source), f"{secret.name}.rs")


def build_crate_part(secret: HarnessSecret) -> str:
    """Return the top-level items that a crate with instrumented tests needs anywhere in its root file."""
    return f"#[cfg(test)] extern crate std as {secret.name}_std;\n#[cfg(test)] pub mod {secret.name};\n"


def build_refusal(code: str) -> str:
    """Return a compile error to put in place of `code` if it could replace functions of the C library or run
    before main; "" where it could not. A word in a comment or a string does nothing.
    """
    mask = mask_literals(code, "rust")
    found = _REFUSED.search(mask) or (_ARCH.search(mask) and _ASM.search(mask))
    if not found:
        return ""
    return f'compile_error!("{found[1]} is refused in an answer whose tests run in its process");\n'


def instrument_tests(
    tests: str,
    secret: HarnessSecret,
    cfgs: frozenset[str] = frozenset({"test"}),
    ignored: str = "include",
    follow: Callable[[str], int] | None = None,
) -> DrivableTests:
    """Return `tests` with a function per module that calls its tests.

    Args:
        cfgs: what is configured, such as `test` or `feature="io"`.
        ignored: of tests marked #[ignore]: "include", "skip", or "only".
        follow: for a library's own sources: instruments the file of a module, such as "text/words", and counts its
            tests. Names stay as they are then, because the answer is one block, which can redefine none of them.

    Raises:
        UnsupportedTests: a test that is made by a macro, an attribute whose meaning is not known here.
    """
    mask = mask_literals(tests, "rust")
    edits: list[tuple[int, int, str]] = []
    total = found = 0

    def is_there(item: Declaration) -> bool:
        return all(is_condition_met(text, cfgs) for kind, text, *_ in _attributes(item, tests) if kind == "cfg")

    def module(start: int, end: int, above: str = "") -> str:
        nonlocal total, found
        calls = []
        for item in find_declarations(mask, "rust", start, end):
            name = find_function_name(item, "rust")
            attributes = list(_attributes(item, tests))
            if scope := _MODULE.search(item.head):
                before = total
                if item.brace < 0:
                    total += follow(above + scope[1]) if follow else 0
                elif inner := module(item.brace + 1, item.end - 1, f"{above}{scope[1]}/"):
                    edits.append((item.end - 1, item.end - 1, _table(inner, secret)))
                if total > before and is_there(item):
                    calls.append(f"{scope[1]}::{secret.name}_tests()")
                else:
                    total = before
            elif name and any(kind == "test" for kind, *_ in attributes):
                found += 1
                edits.extend((at, till, "#[cfg(test)]") for kind, _, at, till in attributes if kind != "cfg")
                skipped = any(kind == "ignore" for kind, *_ in attributes) == (ignored == "skip")
                if is_there(item) and (ignored == "include" or not skipped):
                    total += 1
                    panics = next((text for kind, text, *_ in attributes if kind == "should_panic"), None)
                    calls.append(f"crate::{secret.name}::passes({name}, {_panics(panics, secret)})")
        return " + ".join(calls)

    calls = module(0, len(mask))
    if len(_ANY_TEST.findall(mask)) != found:
        raise UnsupportedTests(
            "some tests cannot be called by name: a macro makes them, or they are marked with another #[…test]"
        )
    edits.append((len(tests), len(tests), "\n" + _table(calls or "0", secret)))
    return DrivableTests(replace_spans(tests, edits if follow else [*edits, *_by_path(mask, secret)]), total)


def qualify_std(tests: str, secret: HarnessSecret) -> str:
    """Rewrite the tests to reach the standard library through the harness's secret name for it."""
    return replace_spans(tests, _by_path(mask_literals(tests, "rust"), secret, exits=False))


def is_condition_met(cfg: str, cfgs: frozenset[str]) -> bool:
    """Evaluate a condition such as `all(test, not(feature = "io"))`. Raises UnsupportedTests if it is unknown."""
    cfg = cfg.strip().rstrip(",")
    found = re.fullmatch(r"(all|any|not)\s*\((.*)\)", cfg, re.S)
    if found:
        operator, operands = found.groups()
        inner = [is_condition_met(part, cfgs) for part in _split(operands)]
        if operator == "not":
            return not inner[0]
        return all(inner) if operator == "all" else any(inner)

    if cfg in ("true", "false"):
        return cfg == "true"
    name, _, value = (part.strip() for part in cfg.partition("="))
    if name in ("test", "feature"):
        return (f"{name}={value}" if value else name) in cfgs
    if name in ("debug_assertions", "unix"):
        return True
    if name in _TARGET:
        return value == _TARGET[name]
    if name in ("windows", "miri", "doc", "doctest"):
        return False
    raise UnsupportedTests(f"the tests depend on cfg({cfg})")


def build_harness(secret: HarnessSecret, tests: str) -> str:
    """Return the harness's module, for `tests` as they were before they were instrumented."""
    expected = _WITH_WORDS if "expected" in tests else ""  # it would take a fifth of a build
    exited = _WITH_EXIT if _EXIT.search(tests) else ""
    text = (_HARNESS + (_EXITS if exited else "")).replace("EXITED", exited)
    text = text.replace("EXPECTED", expected).replace("NAME", secret.name)
    text = text.replace("KEY", str(secret.key)).replace("LESSER", str(secret.failure_key))
    return text.replace("BYTES", str(NONCE_BYTES))


def _split(text: str) -> list[str]:
    """Split `text` at commas outside parentheses."""
    parts = [""]
    depth = 0
    for ch in text:
        depth += {"(": 1, ")": -1}.get(ch, 0)
        if ch == "," and not depth:
            parts.append("")
        else:
            parts[-1] += ch
    return [part for part in parts if part.strip()]


def _attributes(item: Declaration, tests: str) -> Iterator[tuple[str, str, int, int]]:
    """Yield (word, text, start, end) for the test-related attributes of `item`; text is what is inside of
    cfg's brackets, or the whole."""
    for found in _ATTRIBUTE.finditer(item.head):
        end = _find_attribute_end(item.head, found.end())
        at = item.start + found.start()
        till = item.start + end
        text = tests[item.start + found.start(1) : till - 1]
        yield found[1], text[text.find("(") + 1 : text.rfind(")")] if found[1] == "cfg" else text, at, till


def _find_attribute_end(text: str, at: int) -> int:
    """Return the position after the bracket that closes the attribute in which `at` lies."""
    depth = 1
    while depth and at < len(text):
        depth += (text[at] == "[") - (text[at] == "]")
        at += 1
    return at


def _panics(attribute: str | None, secret: HarnessSecret) -> str:
    option = f"::{secret.name}_std::option::Option"
    if attribute is None:
        return f"{option}::None"
    expected = _EXPECTED.search(attribute)
    return f"{option}::Some({expected[1] if expected else chr(34) * 2})"


def qualify_u64(secret: HarnessSecret) -> str:
    """Return a path to `u64` that the answer cannot shadow."""
    return f"::{secret.name}_std::primitive::u64"


def _table(calls: str, secret: HarnessSecret) -> str:
    return f"#[cfg(test)] pub fn {secret.name}_tests() -> {qualify_u64(secret)} {{ {calls} }}\n"


def _by_path(mask: str, secret: HarnessSecret, exits: bool = True) -> Iterator[tuple[int, int, str]]:
    own = set(_OWN_MACRO.findall(mask))
    std = f"::{secret.name}_std"
    for found in _MACRO.finditer(mask):
        if found[1] in _MACROS and found[1] not in own:
            yield found.start(), found.start(), f"{std}::"

    ended = set()
    if exits:
        for found in _EXIT.finditer(mask):
            yield found.start(), found.end(), f"crate::{secret.name}::exit"
            ended.add(found.start())

    for found in _STD.finditer(mask):
        if found.start() not in ended:
            yield found.start(), found.end(), std


def _main_renamed(tests: str, secret: HarnessSecret) -> str:
    mask = mask_literals(tests, "rust")
    mains = [item for item in find_declarations(mask, "rust") if find_function_name(item, "rust") == "main"]
    if len(mains) != 1:
        raise UnsupportedTests(f"the tests have {len(mains)} functions called main; expected one")
    edits = [(*_main_name(mains[0]), f"{secret.name}_main"), *_by_path(mask, secret)]
    call = f"crate::{secret.name}::passes({secret.name}_main, {_panics(None, secret)})"
    return replace_spans(tests, edits) + "\n" + _table(call, secret)


def _main_name(item: Declaration) -> tuple[int, int]:
    found = list(_MAIN.finditer(item.head))[-1]
    return item.start + found.start(1), item.start + found.end(1)


def _without_main(code: str, secret: HarnessSecret) -> str:
    """Rename the main that an unmodified answer may have. Nothing calls it."""
    edits = []
    for item in find_declarations(mask_literals(code, "rust"), "rust"):
        if find_function_name(item, "rust") == "main":
            edits += [(item.start, item.start, "#[allow(dead_code)] "), (*_main_name(item), f"{secret.name}_unused")]
    return replace_spans(code, edits)


def _head_and_rest(code: str) -> tuple[str, str]:
    """Split the answer into its inner attributes, which must come first, and the rest. Inner comments become plain,
    and its lints are relaxed, so that they do not apply to the harness and the tests."""
    code = re.sub(r"\A#!(?!\s*\[)[^\n]*", "", code.removeprefix("\ufeff"))
    found = _HEAD.match(code)
    end = found.end() if found else 0
    head = re.sub(r"^([ \t]*)(//|/\*)!", r"\1\2 ", code[:end], flags=re.M)
    head = re.sub(r"\b(?:deny|forbid|warn)(?=\s*\()", "allow", head)
    return head, code[end:]


_WITH_WORDS = """
        (Err(said), Some(part)) => match (said.downcast_ref::<&str>(), said.downcast_ref::<std::string::String>()) {
            (Some(said), _) => said.contains(part),
            (_, Some(said)) => said.contains(part),
            _ => false,
        },
"""
_WITH_EXIT = """
        (Err(said), None) => said.is::<Exited>(),
"""
_EXITS = """
struct Exited;

pub fn exit(code: i32) -> ! {
    if code == 0 {
        std::panic::resume_unwind(std::boxed::Box::new(Exited))
    }
    std::process::exit(code)
}
"""
_HARNESS = """
use ::NAME_std as std;

pub trait Good {
    fn good(self) -> bool;
}

impl Good for () {
    fn good(self) -> bool {
        true
    }
}

impl<T: Good, E> Good for Result<T, E> {
    fn good(self) -> bool {
        match self {
            Ok(value) => value.good(),
            Err(_) => false,
        }
    }
}

impl Good for std::process::ExitCode {
    fn good(self) -> bool {
        self == std::process::ExitCode::SUCCESS
    }
}

pub fn passes<T: Good>(test: fn() -> T, panics: Option<&str>) -> u64 {
    let passed = match (std::panic::catch_unwind(move || test().good()), panics) {
        (Ok(good), None) => good,
        (Err(_), Some("")) => true,
        EXITED
        EXPECTED
        _ => false,
    };
    passed as u64
}

pub fn main(tests: fn() -> u64, total: u64) {
    let mut text = [0; BYTES];
    let _ = std::io::Read::read_exact(&mut std::io::stdin(), &mut text);
    let mut x: u64 = 0;
    let mut at = 0;
    while at < BYTES {
        x = x << 4 | (if text[at] < b'a' { text[at] & 15 } else { text[at] - b'a' + 10 }) as u64;
        at += 1;
    }
    let passed = tests();
    x ^= if passed == total { KEY } else { LESSER };
    x = x.wrapping_add(passed.wrapping_mul(0x9E3779B97F4A7C15));
    x = (x ^ (x >> 30)).wrapping_mul(0xBF58476D1CE4E5B9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94D049BB133111EB);
    x ^= x >> 31;
    let mut answer = [b'\\n'; BYTES + 2];
    while at > 0 {
        answer[at] = b"0123456789abcdef"[(x & 15) as usize];
        x >>= 4;
        at -= 1;
    }
    let mut out = std::io::stdout();
    let _ = std::io::Write::write_all(&mut out, &answer);
    let _ = std::io::Write::flush(&mut out);
}
"""
