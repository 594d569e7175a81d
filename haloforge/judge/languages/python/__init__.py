"""Python: programs (build.py) and the tests of projects (project/). Tests of tasks are in kinds/python/."""

from haloforge.judge.languages.record import (
    DOUBLE_QUOTED,
    NO_BODY,
    SINGLE_QUOTED,
    Grammar,
    KnownLanguage,
    Mining,
    Syntax,
)

RECORDS = (
    KnownLanguage(
        "python",
        "Python",
        "main.py",
        called="pypy",
        also="py python3 py3 pypy3",
        named_by=r"(?i)\bpython|\bpypy",
        marks=(
            (6, r"^[ \t]*(?:async[ \t]+)?def[ \t]+\w+[ \t]*\(.*\)[ \t]*(?:->[^:{;]*)?:[ \t]*(?:#.*)?(?:\S.*)?$"),
            (5, r"^[ \t]*class[ \t]+\w+[ \t]*(?:\([^()]*\))?[ \t]*:[ \t]*(?:#.*|pass|\.\.\.)?$"),
            (6, r"^(?:from[ \t]+[\w.]+[ \t]+import\b"
                r"|import[ \t]+[\w.]+(?:[ \t]+as[ \t]+\w+)?(?:[ \t]*,[ \t]*[\w. ]+)*[ \t]*$)"),
            (5, r"^[ \t]*(?:if|elif|while|for)[ \t][^{};\n]*:[ \t]*(?:#.*)?(?:[^{};\n]*)$"),
            (4, r"^[ \t]*(?:else|try|finally)[ \t]*:[ \t]*(?:#.*)?$|^[ \t]*except\b.*:[ \t]*$"
                r"|^[ \t]*with\b.*\bas\b.*:[ \t]*$"),
            (4, r"\bprint[ \t]*\([^;\n]{0,200}\)[ \t]*$|\binput\(\)|\bsys\.stdin\b|__name__"
                r"|\blambda\b[^:\n]{0,80}:|\bself\."),
            (2, r"\bNone\b|\bTrue\b|\bFalse\b|\bnot in\b|\bis not\b|\brange\(|^[ \t]*#[ \t]\w.*$|\bprint[ \t]+[\"\w]"),
            (3, r"^[ \t]*return\b[^;{}]*[^;{},]$"),
            (2, r"^[A-Za-z_][\w, ]*(?:\[.*\])?[ \t]*[+*/-]?=[ \t]*[^=;{][^;{]*$"),
        ),
        rank=1,
        syntax=Syntax((r"#[^\n]*", r"(?P<three>\"{3}|'{3})(?:\\.|[^\\])*?(?:(?P=three)|\Z)", DOUBLE_QUOTED,
                       SINGLE_QUOTED)),
        toolchains="build:TOOLCHAINS",
        twice="print(FACTOR * int(input()))\n",
        out_of_memory=r"^[\w.]*MemoryError\b",
        traceback=r"Traceback \(most recent call last\):\n(?>(?:[ \t].*\n)*)(?=\S)",
        assembler="assemble:assemble",
        stubbing="stubs:STUBBING",
        tests_kinds=("python",),
        tests_to_ask_for="plain assert statements that call the function, without a test framework",
        humaneval_x={"tests_kind": "python"},
        multipl_e={"tests_kind": "python"},
        mining=Mining(
            Grammar(
                {".py": "tree_sitter_python:language"},
                passages=("decorated_definition", "if_statement", "elif_clause", "else_clause", "try_statement",
                          "except_clause", "block"),
            ),
            manifests=("pyproject.toml", "setup.py", "setup.cfg"),
            test_files=r"test_[^/]*\.py|tests?\.py|[^/]*_tests?\.py",
            other_files=r"conftest\.py|setup\.py|noxfile\.py",
            where_tests_are="expected files named test_*.py, or a TestCase in tests/; or name a --test-command",
            environment="project.environment:find_environment",
            constructor="__init__",
            lists_packages="project.environment:list_packages",
            suite="project.suite:PythonSuite",
            head=r"^[ \t]*(?:async\s+)?def\s+NAME\b",
            ways_out=frozenset({"exit", "_exit", "quit", "SystemExit", "execv", "execve", "execl", "execvp"}),
            empty_values=(
                ('""', "|str"), ("0", "|int|float"), ("[]", r"|[Ll]ist\b.*"), ("{}", r"|[Dd]ict\b.*"),
                ("False", "bool"), ("()", r"[Tt]uple\b.*"), ('b""', "bytes"),
            ),
            stub_bodies=(
                (NO_BODY, "", "raise NotImplementedError"),
                ("does nothing", "", "return None"),
                ("always returns True", "", "return True"),
                ("always returns False", "", "return False"),
                ("returns its first argument", r"\bdef \w+\(\s*(\w+)", r"return \1"),
            ),
        ),
    ),
)  # fmt: skip
