"""JavaScript and TypeScript, on Node."""

from dataclasses import replace
from functools import partial

from haloforge.judge.languages.record import (
    BLOCK_COMMENT,
    DOUBLE_QUOTED,
    LINE_COMMENT,
    NO_BODY,
    SINGLE_QUOTED,
    Grammar,
    KnownLanguage,
    KnownTool,
    Mining,
    Syntax,
)

_PLAIN_TEMPLATE = r"`(?>(?:\\.|[^`\\]){0,500})`"
_INTERPOLATION = rf"\$\{{(?>(?:[^{{}}`]|{_PLAIN_TEMPLATE}|\{{[^{{}}`]{{0,500}}+\}}){{0,500}})\}}"
"""A `${...}` in a template literal. It may contain templates or braces, but only one level deep."""
_BEFORE_A_VALUE = r"[(,=:\[!&|?{;>]"
_REGULAR_EXPRESSION = (
    rf"/(?:(?<={_BEFORE_A_VALUE}/)|(?<={_BEFORE_A_VALUE} /)|(?<=\breturn /)|(?<=\s\s/))"
    r"(?![*\s])(?>(?:\\[^\n]|\[(?>(?:\\[^\n]|[^\]\\\n]){0,200})\]|[^/\\\n\[]){1,500})/"
)
"""A regex literal. It matches only where a value can begin: elsewhere a slash divides."""
_IS_A_FUNCTION = r"(?:async\b\s*)?(?:function\b|[(<]|[\w$]+\s*=>)"
_SYNTAX = Syntax(
    (
        LINE_COMMENT,
        BLOCK_COMMENT,
        rf"`(?:\\.|{_INTERPOLATION}|[^`\\])*`?",
        DOUBLE_QUOTED,
        SINGLE_QUOTED,
        _REGULAR_EXPRESSION,
    ),
    function=rf"\bfunction\b[\s*]*([\w$]+)|\b(?:const|let|var)\s+([\w$]+)\s*(?::[^=]{{0,200}})?=\s*{_IS_A_FUNCTION}",
    method=r"^[ \t]*(?:[a-z]+ ){0,3}(?!(?:if|for|await|while|switch|catch|with)\b)([\w$]+) ?\(\)(?::[^=\n]{0,200})?\Z",
    defines=r"\b(?:function\b[\s*]*|(?:const|let|var|class)\s+|exports(?:\.|\s*=\s*\{[^{}]{0,200}\b))NAME(?![\w$])",
    header=r"import\b(?!\s*[.(])",
    lines_end_declarations=True,
    head_goes_on=r"(?:\b(?:import|export|const|let|var)|[,:|&<])\s{0,20}$",
)
_make_record = partial(
    KnownLanguage,
    is_last_choice=True,
    syntax=_SYNTAX,
    toolchains="build:TOOLCHAINS",
    assembler="assemble:assemble",
    stubbing="stubs:STUBBING",
    test_code=r"\bassert|\bthrow\b|\bprocess\.exit|\bexpect\s*\(|\.should\b",
    function_end="\n}",
    exercism_skip=r"(?<![\w$.])x(?=(?:test|it|describe)\s*[(.])",
)
PACKAGE_FOLDERS = ("/usr/local/lib/node_modules", "/usr/lib/node_modules", "/usr/share/nodejs")
"""Where npm, Fedora and Debian install packages for all users."""
_MINING = Mining(
    Grammar(
        dict.fromkeys((".js", ".mjs", ".cjs", ".jsx"), "tree_sitter_javascript:language"),
        functions=("generator_function_declaration", "method_definition", "arrow_function", "function_expression"),
        scopes=("class_declaration", "abstract_class_declaration", "class"),
        passages=(
            "export_statement", "lexical_declaration", "variable_declaration", "variable_declarator",
            "expression_statement", "assignment_expression", "object", "pair", "field_definition",
            "public_field_definition",
        ),
        values=(
            "lexical_declaration", "variable_declaration", "interface_declaration", "type_alias_declaration",
            "enum_declaration", "field_definition", "public_field_definition",
        ),
        test_calls=("it", "test"),
        conditions_have_parentheses=True,
    ),
    manifests=("package.json",),
    test_files=r"(?:[^/]*[._-](?:test|spec)|test|test-[^/]*|__tests__/.*)\.[cm]?[jt]sx?",
    other_files=r"(?:node_modules|dist|coverage|scripts|__mocks__|spec)/.*"
    r"|[^/]*\.(?:config|min|d|test-d)\.[cm]?[jt]s",
    where_tests_are="expected files named *.test.js or *.spec.ts, or a folder test/",
    environment="environment:find_environment",
    constructor="constructor",
    outer_helpers=("import",),
    runs_own_tests="environment:has_runner",
    lists_packages="environment:list_packages",
    suite="suite:NodeSuite",
    head=r"\bfunction\b[\s*]*NAME\s*[(<]|(?<![\w$])NAME\s*[=:]"
    r"|^[ \t]*(?:(?:static|async|get|set|public|private|protected|override)\s+)*(?:\* ?)?NAME\s*[(<]",
    ways_out=frozenset({"exit", "reallyExit", "stdout", "expect", "assert", "vi", "jest", "globalThis", "global"}),
    stub_bodies=(
        (NO_BODY, "", 'throw new Error("no body");'),
        ("does nothing", "", "return undefined;"),
        ("always returns true", "", "return true;"),
        ("returns its first argument", r"\(\s*([A-Za-z_$][\w$]*)", r"return \1;"),
    ),
    empty_values=(
        ('""', "|string"), ("0", "|number"), ("[]", r"|Array\b.*|\w+\[\]"), ("{}", ""), ("false", "|boolean"),
    ),
    equality="JSON.stringify({}) === JSON.stringify({})",
    surroundings=(("class _ {", "}"), ("({", "})")),
)  # fmt: skip
_TYPESCRIPT_PARSERS = {
    **dict.fromkeys((".ts", ".mts", ".cts"), "tree_sitter_typescript:language_typescript"),
    ".tsx": "tree_sitter_typescript:language_tsx",
}

RECORDS = (
    _make_record(
        "javascript",
        "JavaScript",
        "main.js",
        called="node node.js nodejs",
        also="js mjs cjs",
        named_by=r"(?i)\bjavascript\b|\bnode\.?js\b|\bjs\b",
        marks=(
            (8, r"\bconsole\.(?:log|error|assert)\s*\(|\bmodule\.exports\b|\brequire\s*\([\"']|\bprocess\.(?:stdin"
                r"|stdout|exit|argv)"),
            (6, r"^[ \t]*(?:const|let|var)\s+[\w{\[][^=:;]*=|\bfunction\s*\w*\s*\([^)\n]{0,200}\)\s*\{"),
            (5, r"=>\s*[{(\w]|===|!==|^[ \t]*(?:import|export)\s+(?:default\s|\{|\*|\w+\s+from)"),
        ),
        rank=9,
        tools=(
            KnownTool("node", "nodejs", "nodejs", "https://nodejs.org/en/download", locator="tools:locate_node"),
            KnownTool("lodash", "node-lodash", page="npm install --global --prefix /usr/local lodash",
                      files=tuple(f"{folder}/lodash" for folder in PACKAGE_FOLDERS)),
        ),
        library_folders=PACKAGE_FOLDERS,
        library_variable="NODE_PATH",
        twice='console.log(FACTOR * Number(require("fs").readFileSync(0, "utf8")));\n',
        out_of_memory="JavaScript heap out of memory|Array buffer allocation failed",
        traceback=r"\A\S+:\d+\n.*\n[ \t]*\^*\n\s*(?=\S)",
        main=r"\bconsole\.|=>\s*\{|^const\s|^(?:let|var)\s[^\n]{0,200}\brequire\(|^import\s[^\n]{0,200}\sfrom\s+['\"]",
        tests_to_ask_for='`const assert = require("node:assert");` and calls of it, without the solution',
        humaneval_x={"tests_kind": "append_main"},
        multipl_e={"tests_kind": "append_main"},
        mining=_MINING,
    ),
    _make_record(
        "typescript",
        "TypeScript",
        "main.ts",
        also="ts mts cts",
        named_by=r"(?i)\btypescript\b",
        rank=10,
        family="javascript",
        tools=(
            KnownTool("tsc", "node-typescript", "typescript", "https://www.typescriptlang.org/download",
                      locator="tools:locate_tsc", version_reader="tools:read_tsc_version"),
        ),
        twice='const n: number = Number(require("fs").readFileSync(0, "utf8"));\nconsole.log(FACTOR * n);\n',
        tests_to_ask_for='`import assert from "node:assert";` and calls of it, without the solution',
        multipl_e={"tests_kind": "append_main", "cflags": "--noEmitOnError"},  # MultiPL-E's own grader checks types
        mining=replace(_MINING, grammar=replace(_MINING.grammar, parsers=_TYPESCRIPT_PARSERS)),
    ),
)  # fmt: skip
