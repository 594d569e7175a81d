"""Go."""

from haloforge.judge.languages.record import (
    BLOCK_COMMENT,
    DOUBLE_QUOTED,
    LINE_COMMENT,
    NO_BODY,
    Grammar,
    KnownLanguage,
    KnownTool,
    Mining,
    Syntax,
)

RECORDS = (
    KnownLanguage(
        "go",
        "Go",
        "main.go",
        called="golang",
        also="go_test.go",
        named_by=r"\bgolang\b|\b(?:in|using) Go\b|\bGo(?: [\d.]+)? CODE\b",
        marks=(
            (9, r"^[ \t]*package[ \t]+\w+[ \t]*(?://.*)?$"),
            (8, r"^func\s*(?:\([^)]*\)\s*)?\w+\s*(?:\[[^\]]*\])?\("),
            (5, r":=|\bfmt\.\w+\(|\bchan\b|\bgo\s+func\b|\bdefer\s"),
            (5, r"^[ \t]*import\s+(?:\(|\w*\s*\"[\w/.]+\")|^[ \t]*type\s+\w+\s+(?:struct|interface|func|\[|map)"),
            (3, r"\bmap\[\w+\]|\[\](?:int|string|byte|float64|rune)\b|\bfor\s+[^;{\n]{0,80}\brange\b|\binterface\{\}"),
        ),
        rank=3,
        syntax=Syntax(
            (LINE_COMMENT, BLOCK_COMMENT, r"`[^`]*`?", DOUBLE_QUOTED, r"'(?:\\.|[^'\\\n])+'?"),
            has_directives=True,
            function=r"^func\s*(?:\([^)]*\)\s*)?(\w+)",
            header=r"(?:package|import)\b",
            lines_end_declarations=True,
            head_goes_on=r"\A(?=[\s\S]*?\bfunc\b)[\s\S]*\b(?:interface|struct)\s*$",
        ),
        tools=(
            KnownTool("go", "golang", "golang", "https://go.dev/doc/install", version_flag="version",
                      usual_folders="tools:list_folders", locator="tools:locate_go"),
        ),
        toolchains="build:TOOLCHAINS",
        twice=(
            'package main\n\nimport "fmt"\n\n'
            "func main() {\n\tvar n int\n\tfmt.Scan(&n)\n\tfmt.Println(FACTOR * n)\n}\n"
        ),
        out_of_memory=r"runtime: (?:out of memory|cannot allocate memory)",
        assembler="assemble:assemble",
        stubbing="stubs:STUBBING",
        main=r"\bfunc\s+main\s*\(",
        tests_kinds=("go_test", "append_go_test"),
        tests_to_ask_for="functions `func TestXxx(t *testing.T)` without a package line and imports",
        function_end="\n}",
        humaneval_x={"tests_kind": "go_test"},
        multipl_e={"tests_kind": "append_go_test"},
        mining=Mining(
            Grammar({".go": "tree_sitter_go:language"}),
            manifests=("go.mod",),
            test_files=r"[^/]*_test\.go",
            other_files=r"[^/]*\.pb\.go",
            where_tests_are="expected files named *_test.go",
            environment="environment:find_environment",
            outer_helpers=("definition", "value"),
            lists_packages="environment:list_packages",
            suite="suite:GoSuite",
            head=r"^[ \t]*func\s*(?:\([^()]*\))?\s*NAME\s*[(\[]",
            ways_out=frozenset(
                {"Exit", "Exec", "Syscall", "RawSyscall", "Syscall6", "RawSyscall6", "Caller", "Callers", "testing"}
            ),
            equality="fmt.Sprint({}) == fmt.Sprint({})",
            stub_bodies=(
                (NO_BODY, "", "panic(0)"),
                ("returns zero values", "", "defer func() { recover() }(); panic(0)"),
                ("always returns true", r"\bbool\)?\s*$", "return true"),
                ("returns its first argument", r"\w\((\w+)", r"return \1"),
            ),
            mends_imports="imports:mend_imports",
        ),
    ),
)  # fmt: skip
