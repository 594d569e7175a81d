"""The C# test harness. The tests' Main gets a secret name, by which the harness's own Main finds and calls it.

A guard member is inserted between the answer and the tests, so that a construct which the answer leaves unfinished
cannot extend to the tests. The guard also lists the framework types and extension methods that the tests use, and the
run fails if the answer defines one of them.

`a.Equals(b)` in the tests compares the contents of collections, also within tuples.

Not detected: an answer that returns a type of its own with a rigged comparison.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from haloforge.judge.answers.assemble import Program
from haloforge.judge.answers.lexing import count_open_braces, find_closing_bracket, mask_literals, replace_spans
from haloforge.judge.verifiers.harness import NONCE_BYTES, HarnessProgram, HarnessSecret, UnsupportedTests

MAIN_PATTERN = re.compile(r"\bstatic\b[^;{}()=]{0,200}?\b(Main)\s*\(")
_ASSERT = re.compile(
    r"(?<![\w.])(?:(?:global\s*::\s*)?System\s*\.\s*Diagnostics\s*\.\s*)?(?:Debug|Trace)\s*\.\s*Assert\b"
)
_EXIT = re.compile(r"(?<![\w.])(?:(?:global\s*::\s*)?System\s*\.\s*)?Environment\s*\.\s*Exit\s*\(")
_EQUALS = re.compile(r"(?<!\bbase)\.\s*(Equals)\s*\(")
_BRACKETED = re.compile(r"\([^()]*\)|\{[^{}]*\}|\[[^\[\]]*\]|<[^<>()]*>")
_FRAMEWORK_TYPES = {
    **{rf"{name}\s*\.": name for name in ("Array", "Convert", "Enumerable", "Environment", "Math", "String", "Tuple")},
    r"new\s+Exception\s*\(": "Exception",
    r"BigInteger\b": "BigInteger",
    r"List\s*<": "List<>",
    **{rf"{name}\s*<[^<>,]+,[^,]+>": f"{name}<,>" for name in ("Dictionary", "KeyValuePair", "Tuple")},
}
"""Framework types that no task asks an answer to define: a pattern of their use → their spelling in `typeof`."""
_EXTENSIONS = re.compile(
    r"\.\s*((?:Sequence)?Equal|All|Any|Contains|Count|Distinct|Except|First|Intersect|Last|Max|Min|OrderBy|Select|Single|"
    r"Skip|Sum|Take|ToArray|ToDictionary|ToHashSet|ToList|Where|Zip)\s*[<(]"
)
"""Calls of the framework's extension methods, which an answer could shadow with its own."""
_QUALIFIED_NAME = re.compile(r"(?<![\w.])System(?:\s*\.\s*[A-Z]\w*)+")


def drive(program: Program, secret: HarnessSecret) -> HarnessProgram:
    """Join the answer, a guard member and the tests, and add the harness's file. Raises UnsupportedTests."""
    tests = program.tests
    mask = mask_literals(tests, "csharp", directives=True)
    mains = list(MAIN_PATTERN.finditer(mask))
    if len(mains) != 1:
        raise UnsupportedTests(f"the tests have {len(mains)} static methods called Main; expected one")
    start, end = mains[0].span(1)
    tests = tests[:start] + secret.name + tests[end:]
    mask = mask[:start] + secret.name + mask[end:]

    # Route the tests' asserts and exits through the harness.
    edits = [(*match.span(), "Assert") for match in _ASSERT.finditer(mask)]
    # Exit takes a key, so an answer that finds the method by reflection cannot use it to report a pass.
    edits += [(*match.span(), f"Exit({secret.failure_key}UL, ") for match in _EXIT.finditer(mask)]
    edits = [(start, end, f"global::{secret.name}.{ours}") for start, end, ours in edits]
    edits += [(*call.span(1), f"{secret.name}equals") for call in _find_equals_calls(mask)]
    tests = replace_spans(tests, edits)

    # The tests may begin by closing the answer's last method. The guard then goes after that brace.
    leading_brace = re.match(r"\s*\}", mask) if count_open_braces(mask) < -1 else None
    guard_at = leading_brace.end() if leading_brace else 0
    guard = _write_guard_member(mask, secret, in_class=count_open_braces(mask) < 0)
    source = program.code.rstrip("\n") + "\n" + tests[:guard_at] + "\n" + guard + "\n" + tests[guard_at:]

    ours = f"{secret.name}.cs"
    harness_source = _HARNESS
    values = {"NAME": secret.name, "BYTES": NONCE_BYTES, "GIVEN": secret.failure_key, "KEY": secret.key}
    for placeholder, value in values.items():
        harness_source = harness_source.replace(placeholder, str(value))
    return HarnessProgram({program.main: source, ours: harness_source}, ours, 1, harness_files=(program.main, ours))


def _find_equals_calls(mask: str) -> Iterator[re.Match[str]]:
    """Yield the calls `a.Equals(b)`. For two collections, that compares their identity, so no answer could pass."""
    for call in _EQUALS.finditer(mask):
        arguments = mask[call.end() : find_closing_bracket(mask, call.end() - 1, len(mask))]
        while (outermost := _BRACKETED.sub("", arguments)) != arguments:
            arguments = outermost
        if "," not in arguments:
            yield call


def _write_guard_member(mask: str, secret: HarnessSecret, in_class: bool) -> str:
    """Return C# code that lists the types and extension methods which the masked tests use."""
    simple = [spelling for pattern, spelling in _FRAMEWORK_TYPES.items() if re.search(rf"(?<![\w.]){pattern}", mask)]
    qualified = {re.sub(r"\s", "", match[0]) for match in _QUALIFIED_NAME.finditer(mask)}
    types = [f"typeof({name})" for name in simple + sorted(qualified & _KNOWN)]
    extensions = [f'"{name}"' for name in sorted(set(_EXTENSIONS.findall(mask)))]

    elements = ", ".join(types + extensions)
    method = f"static object[] {secret.name}types() {{ return new object[] {{ {elements} }}; }}"
    return method if in_class else f"static class {secret.name}between {{ internal {method} }}"


_KNOWN = {"System.Exception", "System.Console", "System.Math", "System.Environment", "System.InvalidOperationException"}
_HARNESS = """static class NAME
{
    internal static void Assert(bool good)
    {
        if (!good) throw new global::System.Exception("assertion failed");
    }

    internal static void Assert(bool good, string message)
    {
        if (!good) throw new global::System.Exception("assertion failed: " + message);
    }

    internal static bool NAMEequals<T>(this T a, T b)
    {
        if (IsContainer(a)) return Same(a, b);
        return global::System.Collections.Generic.EqualityComparer<T>.Default.Equals(a, b);
    }

    internal static bool NAMEequals(this object a, object b) { return Same(a, b); }

    static bool IsContainer(object a)
    {
        if (a == null) throw new global::System.NullReferenceException();
        if (a is string || a.GetType().Assembly == typeof(NAME).Assembly && !(a is global::System.Array)) return false;
        return a is global::System.Collections.IEnumerable || a is global::System.Collections.IStructuralEquatable;
    }

    class Comparer : global::System.Collections.IEqualityComparer
    {
        public new bool Equals(object a, object b) { return a == null ? b == null : Same(a, b); }
        public int GetHashCode(object a) { return 0; }
    }

    static global::System.Collections.ArrayList Items(object collection)
    {
        var items = new global::System.Collections.ArrayList();
        foreach (object item in (global::System.Collections.IEnumerable)collection) items.Add(item);
        return items;
    }

    static bool Same(object a, object b)
    {
        if (!IsContainer(a) || b == null || a.GetType() != b.GetType()) return a.Equals(b);
        var comparer = new Comparer();
        if (!(a is global::System.Collections.IEnumerable))
            return ((global::System.Collections.IStructuralEquatable)a).Equals(b, comparer);
        var left = Items(a);
        var right = Items(b);
        if (left.Count != right.Count) return false;
        if (a is global::System.Collections.IDictionary)
        {
            var first = (global::System.Collections.IDictionary)a;
            var second = (global::System.Collections.IDictionary)b;
            foreach (object key in first.Keys)
                if (!second.Contains(key) || !comparer.Equals(first[key], second[key])) return false;
            return true;
        }
        bool isSet = a.GetType().Name == "HashSet`1";
        for (int i = 0; i < left.Count; i++)
            if (isSet ? !right.Contains(left[i]) : !comparer.Equals(left[i], right[i])) return false;
        return true;
    }

    static bool Extends(string name)
    {
        foreach (var type in typeof(NAME).Assembly.GetTypes())
            foreach (var method in type.GetMethods((global::System.Reflection.BindingFlags)58))
                if (method.Name == name)
                    foreach (var attribute in method.GetCustomAttributes(false))
                        if (attribute.GetType().Name == "ExtensionAttribute") return true;
        return false;
    }

    static ulong x;

    internal static void Exit(ulong given, int code)
    {
        if (code == 0 && given == GIVENUL) Answer(KEYUL);
        for (;;) global::System.Environment.Exit(code);
    }

    static void Answer(ulong key)
    {
        x = (x ^ key) + 0x9E3779B97F4A7C15UL;
        x = (x ^ (x >> 30)) * 0xBF58476D1CE4E5B9UL;
        x = (x ^ (x >> 27)) * 0x94D049BB133111EBUL;
        x ^= x >> 31;
        var line = new byte[BYTES + 2];
        line[0] = line[BYTES + 1] = (byte)'\\n';
        for (int i = 0; i < BYTES; i++) line[i + 1] = (byte)"0123456789abcdef"[(int)(x >> (60 - 4 * i)) & 15];
        var output = global::System.Console.OpenStandardOutput();
        output.Write(line, 0, line.Length);
        output.Flush();
    }

    static int Main()
    {
        var input = global::System.Console.OpenStandardInput();
        for (int i = 0; i < BYTES; i++)
        {
            int c = input.ReadByte();
            x = (x << 4) + (ulong)(c <= '9' ? c - '0' : c - 'a' + 10);
        }
        var own = typeof(NAME).Assembly;
        object result = null;
        int found = 0;
        foreach (var type in own.GetTypes())
            foreach (var method in type.GetMethods((global::System.Reflection.BindingFlags)58))
                if (method.Name == "NAMEtypes")
                {
                    found++;
                    foreach (object named in (object[])method.Invoke(null, null))
                        if (named is string ? Extends((string)named) : ((global::System.Type)named).Assembly == own)
                            return 1;
                }
        foreach (var type in own.GetTypes())
            foreach (var method in type.GetMethods((global::System.Reflection.BindingFlags)58))
                if (method.Name == "NAME")
                {
                    found++;
                    var arguments = method.GetParameters().Length == 0 ? null : new object[] { new string[0] };
                    result = method.Invoke(null, arguments);
                }
        var task = result as global::System.Threading.Tasks.Task;
        if (task != null)
        {
            task.Wait();
            var valued = task as global::System.Threading.Tasks.Task<int>;
            result = valued == null ? null : (object)valued.Result;
        }
        if (found != 2 || result != null && !(result is int && (int)result == 0)) return 1;
        if (global::System.Environment.ExitCode != 0) return 1;
        Answer(KEYUL);
        return 0;
    }
}
"""
