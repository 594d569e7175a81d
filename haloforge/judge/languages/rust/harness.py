"""The Rust test harness. Its main calls the tests in turn, catches their panics and counts those that pass.

`rustc --test` is not used, because there an answer could exit the process with the code for success.

Answer and tests share a crate. These attacks are prevented:

- Redefining a macro: the harness and the tests come before the answer, and call standard macros by their paths.
- `extern crate self as std`: those paths begin with a secret alias of `std`.
- Reading the key from the source: its file has a secret name, and is deleted before the program runs.
- Replacing the C library's functions, or putting code into `.init_array`: such an answer does not compile.

These remain possible, which is why trust is `in_process`: types that equal anything, traits whose methods take
precedence over those of the standard types, and searching the running program for the key.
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
from haloforge.judge.kinds.record import Layout
from haloforge.judge.verifiers.harness import NONCE_BYTES, HarnessProgram, HarnessSecret, UnsupportedTests

_STD_MACROS = find_identifiers(
    """assert assert_eq assert_ne cfg column compile_error concat dbg debug_assert debug_assert_eq debug_assert_ne
    env eprint eprintln file format format_args include include_bytes include_str line matches module_path
    option_env panic print println stringify thread_local todo unimplemented unreachable vec write writeln"""
)
"""The standard library's macros."""
_BEFORE_NOT = {"as", "break", "else", "if", "in", "let", "macro_rules", "match", "move", "return", "unsafe", "while"}
"""Keywords that may precede a `!` without being a macro call, as in `if !done`."""
_MACRO = re.compile(r"(?<![\w:$.#])(\w+)(?=\s*!(?!=))")
_MACRO_DEFINITION = re.compile(r"\bmacro_rules\s*!\s*(\w+)")
_STD = re.compile(r"(?<![\w:$.])(?:::\s*)?\b(?:std|core)(?=\s*::)")
_EXIT = re.compile(r"(?<![\w:$.])(?:(?:::\s*)?\bstd\s*::\s*)?\bprocess\s*::\s*exit\b")
_ALIASED_EXIT = re.compile(r"\bprocess\s*(?:::\s*\{[^{}]{0,200}\bexit\b|::\s*\*|\bas\b)")
"""An import by which tests could call `process::exit` under another path."""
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
_EXPECTED_PANIC = re.compile(r"should_panic\s*(?:\(\s*expected\s*)?=\s*(.*?)\s*,?\s*\)?\s*\Z", re.S)
_HEAD = re.compile(
    r"""(?:\s+|//[^\n]*(?:\n|\Z)|/\*(?:(?!/\*|\*/).)*\*/|\#!\[(?:[\w\s:,()=.-]|"[^"\\]*")*\])*""", re.S | re.X
)
"""Whitespace, comments and plain inner attributes. Nothing else of the answer may precede the harness's code,
because a macro call there could take that code as arguments and learn its secret names."""
_REFUSED = re.compile(r"\b(no_mangle|export_name|link_section|global_asm|naked_asm)\b")
_ARCH = re.compile(r"\barch\b")
_ASM = re.compile(r"\b(asm)\b")
"""Together, these two detect `std::arch::asm`, however it is imported."""


@dataclass(frozen=True, slots=True)
class DrivableTests:
    """Test code that a harness can call."""

    text: str
    """The tests' code, with a function `<secret>_tests() -> u64` that returns how many passed."""
    total: int


@dataclass(frozen=True, slots=True)
class _Attribute:
    """A #[test], #[ignore], #[should_panic] or #[cfg], with its span in the tests."""

    name: str
    text: str
    """The condition of a `cfg`, and the whole content of any other attribute."""
    start: int
    end: int


def drive(program: Program, secret: HarnessSecret) -> HarnessProgram:
    """Join the harness's main, the tests and the answer. The tests come last if they use the answer's macros."""
    tests = program.tests
    mask = mask_literals(tests, "rust")
    if _ALIASED_EXIT.search(mask) and re.search(r"\bexit\s*\(", mask):
        raise UnsupportedTests("the tests call std::process::exit by another name; call it by this one")

    if program.layout is Layout.MAIN:
        drivable = DrivableTests(_rename_tests_main(tests, secret), 1)
    else:
        drivable = instrument_tests(tests, secret)
    if drivable.total == 0:
        raise UnsupportedTests("the tests have no function marked #[test]")

    head, code = _split_inner_attributes(build_refusal(program.code) or program.code)
    code = _disable_main(code, secret)
    parts = [drivable.text, code]
    if set(_MACRO.findall(mask)) - _STD_MACROS - _BEFORE_NOT - set(_MACRO_DEFINITION.findall(tests)):
        parts.reverse()

    main = f"fn main() {{ {secret.name}::main({secret.name}_tests, {drivable.total}) }}\n"
    source = "\n".join((head, build_crate_part(secret), main, *parts))
    files = {program.main: source, build_harness_path(program.main, secret): build_harness(secret, tests)}
    return HarnessProgram(files, program.main, drivable.total, harness_files=tuple(files))


def build_harness_path(source: str, secret: HarnessSecret) -> str:
    """Return where rustc looks for the harness, next to the crate's root file."""
    return join(dirname(source), f"{secret.name}.rs")


def build_crate_part(secret: HarnessSecret) -> str:
    """Return the top-level items that a crate with instrumented tests needs anywhere in its root file."""
    return f"#[cfg(test)] extern crate std as {secret.name}_std;\n#[cfg(test)] pub mod {secret.name};\n"


def build_refusal(code: str) -> str:
    """Return a `compile_error!` to replace `code` if it could override C library functions or run before main, else "".

    Comments and strings are ignored.
    """
    mask = mask_literals(code, "rust")
    match = _REFUSED.search(mask) or (_ARCH.search(mask) and _ASM.search(mask))
    if not match:
        return ""
    return f'compile_error!("{match[1]} is refused in an answer whose tests run in its process");\n'


def instrument_tests(
    tests: str,
    secret: HarnessSecret,
    cfgs: frozenset[str] = frozenset({"test"}),
    ignored: str = "include",
    follow: Callable[[str], int] | None = None,
) -> DrivableTests:
    """Return `tests` with a function per module that calls its tests.

    Args:
        cfgs: the enabled `cfg` values, such as `test` or `feature="io"`.
        ignored: what to do with #[ignore] tests: "include", "skip", or run "only" those.
        follow: given for a library's own sources. It instruments the file of a module, such as "text/words", and
            returns its number of tests. Standard names are then not rewritten, because the answer is a single block,
            which cannot redefine them.

    Raises:
        UnsupportedTests: a macro generates a test, or an attribute or `cfg` is not supported.
    """
    mask = mask_literals(tests, "rust")
    edits: list[tuple[int, int, str]] = []
    total = tests_seen = 0

    def instrument_module(start: int, end: int, prefix: str = "") -> str:
        """Record the edits for one module, and return the expression that runs its tests and sums the passes."""
        nonlocal total, tests_seen
        calls = []
        for item in find_declarations(mask, "rust", start, end):
            name = find_function_name(item, "rust")
            attributes = list(_find_attributes(item, tests))
            if scope := _MODULE.search(item.head):
                total_before = total
                if item.brace < 0:
                    total += follow(prefix + scope[1]) if follow else 0
                elif inner_calls := instrument_module(item.brace + 1, item.end - 1, f"{prefix}{scope[1]}/"):
                    edits.append((item.end - 1, item.end - 1, _write_tests_function(inner_calls, secret)))
                if total > total_before and _is_compiled(attributes, cfgs):
                    calls.append(f"{scope[1]}::{secret.name}_tests()")
                else:
                    total = total_before
            elif name and _read_attribute(attributes, "test") is not None:
                tests_seen += 1
                for attribute in attributes:
                    if attribute.name != "cfg":
                        edits.append((attribute.start, attribute.end, "#[cfg(test)]"))
                if _is_compiled(attributes, cfgs) and _is_selected(attributes, ignored):
                    total += 1
                    expected_panic = _write_expected_panic(_read_attribute(attributes, "should_panic"), secret)
                    calls.append(f"crate::{secret.name}::passes({name}, {expected_panic})")
        return " + ".join(calls)

    calls = instrument_module(0, len(mask))
    if len(_ANY_TEST.findall(mask)) != tests_seen:
        raise UnsupportedTests(
            "some tests cannot be called by name: a macro makes them, or they are marked with another #[…test]"
        )
    edits.append((len(tests), len(tests), "\n" + _write_tests_function(calls or "0", secret)))
    if not follow:
        edits += _list_std_edits(mask, secret)
    return DrivableTests(replace_spans(tests, edits), total)


def qualify_std(tests: str, secret: HarnessSecret) -> str:
    """Rewrite the tests to reach the standard library through the harness's secret name for it."""
    return replace_spans(tests, _list_std_edits(mask_literals(tests, "rust"), secret, exits=False))


def is_condition_met(cfg: str, cfgs: frozenset[str]) -> bool:
    """Evaluate a condition such as `all(test, not(feature = "io"))`. Raises UnsupportedTests if it is unknown."""
    cfg = cfg.strip().rstrip(",")
    match = re.fullmatch(r"(all|any|not)\s*\((.*)\)", cfg, re.S)
    if match:
        operator, operands = match.groups()
        results = [is_condition_met(part, cfgs) for part in _split_operands(operands)]
        if operator == "not":
            return not results[0]
        return all(results) if operator == "all" else any(results)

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
    expected = _EXPECTED_PANIC_ARM if "expected" in tests else ""  # if included, it is a fifth of the build time
    exited = _EXIT_ARM if _EXIT.search(tests) else ""
    text = (_HARNESS + (_EXIT_FUNCTION if exited else "")).replace("EXITED", exited)
    text = text.replace("EXPECTED", expected).replace("NAME", secret.name)
    text = text.replace("KEY", str(secret.key)).replace("LESSER", str(secret.failure_key))
    return text.replace("BYTES", str(NONCE_BYTES))


def _split_operands(text: str) -> list[str]:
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


def _find_attributes(item: Declaration, tests: str) -> Iterator[_Attribute]:
    for match in _ATTRIBUTE.finditer(item.head):
        name = match[1]
        start = item.start + match.start()
        end = item.start + _find_attribute_end(item.head, match.end())
        text = tests[item.start + match.start(1) : end - 1]
        if name == "cfg":
            text = text[text.find("(") + 1 : text.rfind(")")]
        yield _Attribute(name, text, start, end)


def _read_attribute(attributes: list[_Attribute], name: str) -> str | None:
    """Return the text of the first attribute of this name, if there is one."""
    return next((attribute.text for attribute in attributes if attribute.name == name), None)


def _is_compiled(attributes: list[_Attribute], cfgs: frozenset[str]) -> bool:
    return all(is_condition_met(attribute.text, cfgs) for attribute in attributes if attribute.name == "cfg")


def _is_selected(attributes: list[_Attribute], ignored: str) -> bool:
    """Whether a test runs, given what to do with #[ignore] tests: "include", "skip", or run "only" those."""
    if ignored == "include":
        return True
    is_ignored = _read_attribute(attributes, "ignore") is not None
    return not is_ignored if ignored == "skip" else is_ignored


def _find_attribute_end(text: str, at: int) -> int:
    """Return the position after the bracket that closes the attribute in which `at` lies."""
    depth = 1
    while depth and at < len(text):
        depth += (text[at] == "[") - (text[at] == "]")
        at += 1
    return at


def _write_expected_panic(attribute: str | None, secret: HarnessSecret) -> str:
    """Return the Rust `Option` of the message that a #[should_panic] test expects; `None` for any other test."""
    option = f"::{secret.name}_std::option::Option"
    if attribute is None:
        return f"{option}::None"
    expected = _EXPECTED_PANIC.search(attribute)
    message = expected[1] if expected else '""'
    return f"{option}::Some({message})"


def qualify_u64(secret: HarnessSecret) -> str:
    """Return a path to `u64` that the answer cannot shadow."""
    return f"::{secret.name}_std::primitive::u64"


def _write_tests_function(calls: str, secret: HarnessSecret) -> str:
    """Return a module's `<secret>_tests` function, whose body is `calls`."""
    return f"#[cfg(test)] pub fn {secret.name}_tests() -> {qualify_u64(secret)} {{ {calls} }}\n"


def _list_std_edits(mask: str, secret: HarnessSecret, exits: bool = True) -> Iterator[tuple[int, int, str]]:
    """Yield the edits that route the tests' standard macros, `std::` paths and exits through secret names."""
    defined_macros = set(_MACRO_DEFINITION.findall(mask))
    std = f"::{secret.name}_std"
    for match in _MACRO.finditer(mask):
        if match[1] in _STD_MACROS and match[1] not in defined_macros:
            yield match.start(), match.start(), f"{std}::"

    exit_starts = set()
    if exits:
        for match in _EXIT.finditer(mask):
            yield match.start(), match.end(), f"crate::{secret.name}::exit"
            exit_starts.add(match.start())

    for match in _STD.finditer(mask):
        if match.start() not in exit_starts:
            yield match.start(), match.end(), std


def _rename_tests_main(tests: str, secret: HarnessSecret) -> str:
    mask = mask_literals(tests, "rust")
    mains = [item for item in find_declarations(mask, "rust") if find_function_name(item, "rust") == "main"]
    if len(mains) != 1:
        raise UnsupportedTests(f"the tests have {len(mains)} functions called main; expected one")
    edits = [(*_find_main_span(mains[0]), f"{secret.name}_main"), *_list_std_edits(mask, secret)]
    call = f"crate::{secret.name}::passes({secret.name}_main, {_write_expected_panic(None, secret)})"
    return replace_spans(tests, edits) + "\n" + _write_tests_function(call, secret)


def _find_main_span(item: Declaration) -> tuple[int, int]:
    match = list(_MAIN.finditer(item.head))[-1]
    return item.start + match.start(1), item.start + match.end(1)


def _disable_main(code: str, secret: HarnessSecret) -> str:
    """Rename the main that an unmodified answer may have. Nothing calls it."""
    edits = []
    for item in find_declarations(mask_literals(code, "rust"), "rust"):
        if find_function_name(item, "rust") == "main":
            edits += [
                (item.start, item.start, "#[allow(dead_code)] "),
                (*_find_main_span(item), f"{secret.name}_unused"),
            ]
    return replace_spans(code, edits)


def _split_inner_attributes(code: str) -> tuple[str, str]:
    """Split the answer into its inner attributes, which must stay first in the crate, and the rest.

    Inner doc comments become plain comments and lints are relaxed, so that neither applies to the harness or the tests.
    """
    code = re.sub(r"\A#!(?!\s*\[)[^\n]*", "", code.removeprefix("\ufeff"))
    match = _HEAD.match(code)
    end = match.end() if match else 0
    head = re.sub(r"^([ \t]*)(//|/\*)!", r"\1\2 ", code[:end], flags=re.M)
    head = re.sub(r"\b(?:deny|forbid|warn)(?=\s*\()", "allow", head)
    return head, code[end:]


_EXPECTED_PANIC_ARM = """
        (Err(said), Some(part)) => match (said.downcast_ref::<&str>(), said.downcast_ref::<std::string::String>()) {
            (Some(said), _) => said.contains(part),
            (_, Some(said)) => said.contains(part),
            _ => false,
        },
"""
_EXIT_ARM = """
        (Err(said), None) => said.is::<Exited>(),
"""
_EXIT_FUNCTION = """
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
