"""C#."""

from haloforge.judge.languages.record import (
    BLOCK_COMMENT,
    DOUBLE_QUOTED,
    LINE_COMMENT,
    SINGLE_QUOTED,
    KnownLanguage,
    KnownTool,
    Syntax,
)

_INTERPOLATION = r"\{(?:[^{}\"]|\"(?:\\.|[^\"\\])*\")*\}"
"""An expression in an interpolated string, without nested braces."""
_INSTALL_PAGE = "https://learn.microsoft.com/dotnet/core/install/linux"

RECORDS = (
    KnownLanguage(
        "csharp",
        "C#",
        "main.cs",
        called="c#",
        also="cs dotnet c-sharp",
        named_by=r"(?i)\bc#|\bc ?sharp\b|\.net\b",
        marks=(
            (9, r"^[ \t]*(?:global\s+)?using\s+(?:static\s+)?(?:System|Microsoft|Newtonsoft|Xunit|NUnit)\b[\w.]*\s*;"),
            (7, r"\bConsole\.(?:Write|Read|Error|In|Out)|\bstatic\s+(?:async\s+)?(?:void|int|Task)\s+Main\s*\("),
            (4, r"^[ \t]*(?:[a-z]+[ \t]+)*class[ \t]+\w+(?:<\w+>)?[ \t]*:[ \t]*(?!public\b|private\b|protected\b)"
                r"[A-Z][\w<>, .]*\{?[ \t]*$"),
            (6, r"^[ \t]*namespace\s+[\w.]+\s*[;{]?[ \t]*$|^[ \t]*using\s+\w+\s*=\s*[\w.<>]+;"),
            (4, r"\{\s*get\s*;|\bforeach\s*\(|\bList<\w|\bDictionary<|\bstring\[\]\s|\bnew\s+List<|\bIEnumerable<"
                r"|\.ToString\(\)"),
            (3, r"^[ \t]*(?:public|private|protected|internal)\s+(?:(?:static|sealed|abstract|partial|async"
                r"|override|virtual|readonly)\s+)*"
                r"(?:class|struct|interface|record|enum|void|int|long|bool|string|double|float|List<|[A-Z]\w*)"),
            (2, r"\b(?:int|string|long|double|float|char)\[,*\]|\bvar\s+\w+\s*=|\b(?:int|long|double)\.(?:Parse"
                r"|TryParse|MaxValue)"),
        ),
        rank=4,
        syntax=Syntax(
            (
                LINE_COMMENT,
                BLOCK_COMMENT,
                r"(?:\$@|@\$|@)\"(?:\"\"|[^\"])*\"?",
                r"\$*\"\"\".*?(?:\"\"\"|\Z)",
                rf"\$\"(?:\\.|\{{\{{|\}}\}}|{_INTERPOLATION}|[^\"\\{{}}\n]|[{{}}])*\"?",
                DOUBLE_QUOTED,
                SINGLE_QUOTED,
            ),
            has_directives=True,
            attributes=r"\[[^\]]*\]",
            defines=r"\bNAME\s*\([^;{}]*\)\s*=>",
            header=r"(?:global\s+)?using\s+(?!var\b)[\w.=\s<>,:]+;$",
        ),
        tools=(
            KnownTool("mcs", "mono-mcs libmono-system-numerics4.0-cil", "mono-devel", _INSTALL_PAGE),
            KnownTool("mono", "mono-runtime", "mono-core"),
            KnownTool("dotnet", page=_INSTALL_PAGE, usual_folders="tools:list_folders", locator="tools:locate_dotnet"),
        ),
        toolchains="build:TOOLCHAINS",
        twice=(
            "using System;\nclass Program {\n"
            "    static void Main() { Console.WriteLine(FACTOR * int.Parse(Console.ReadLine())); }\n}\n"
        ),
        out_of_memory=r"System\.OutOfMemoryException",
        assembler="assemble:assemble",
        stubbing="stubs:STUBBING",
        main=r"\bstatic\s+(?:async\s+)?(?:void|int|Task(?:<int>)?)\s+Main\s*\(",
        tests_to_ask_for="a `static void Main()` in a class of its own, which throws an exception if something is "
        "wrong",
        function_end="\n    }\n",
        multipl_e={"tests_kind": "append_main"},
    ),
)  # fmt: skip
