"""Java."""

from haloforge.judge.languages.record import (
    BLOCK_COMMENT,
    DOUBLE_QUOTED,
    LINE_COMMENT,
    SINGLE_QUOTED,
    KnownLanguage,
    KnownTool,
    Syntax,
)

JUNIT_ENGINES = ("/usr/share/java/junit-jupiter-engine.jar", "/usr/share/java/junit5/junit-jupiter-engine.jar")
"""The path of JUnit 5's engine on Debian and on Fedora."""
JAR_FOLDERS = ("/usr/local/share/java", "/usr/share/java")

RECORDS = (
    KnownLanguage(
        "java",
        "Java",
        "Main.java",
        named_by=r"(?i)\bjava\b",
        marks=(
            (9, r"^[ \t]*import\s+(?:static\s+)?(?:java|javax|org|com)\.[\w.*]+;"),
            (9, r"\bSystem\.(?:out|in|err|exit|arraycopy)\b"
                r"|\bpublic\s+static\s+void\s+main\s*\(\s*(?:final\s+)?String"),
            (5, r"\bimplements\s+\w|\bextends\s+\w|\bthrows\s+\w|^[ \t]*@Override|\bArrayList<|\bInteger\."
                r"|\bHashMap<|\bBufferedReader\b"),
            (3, r"^[ \t]*(?:public|private|protected)\s+(?:(?:static|final|abstract)\s+)*(?:class|interface|enum"
                r"|void|int|long|boolean|String|List<)"),
            (4, r"\bboolean\b|\bfinal\s+\w|\bString\[\]|\bString\s+\w"),
        ),
        rank=5,
        is_last_choice=True,
        syntax=Syntax(
            (LINE_COMMENT, BLOCK_COMMENT, r"\"{3}(?:\\.|[^\\])*?(?:\"{3}|\Z)", DOUBLE_QUOTED, SINGLE_QUOTED),
            attributes=r"@[\w.]+(?:\s*\([^()]*\))?",
            header=r"(?:package|import)\b",
        ),
        tools=(
            KnownTool("javac", "default-jdk-headless", "java-devel", "https://adoptium.net/installation",
                      usual_folders="tools:list_folders", locator="tools:locate_in_jdk",
                      version_reader="tools:read_jdk_version"),
            KnownTool("junit5", "junit5", "junit5", files=JUNIT_ENGINES),
            KnownTool("assertj", "libassertj-core-java", "assertj-core",
                      files=("/usr/share/java/assertj-core.jar", "/usr/share/java/assertj-core/assertj-core.jar")),
            KnownTool("javatuples", "libjavatuples-java", page="https://www.javatuples.org (its jar into CLASSPATH)",
                      files=("/usr/share/java/javatuples.jar",)),
        ),
        library_folders=JAR_FOLDERS,
        library_variable="CLASSPATH",
        toolchains="build:TOOLCHAINS",
        twice=(
            "public class Main {\n    public static void main(String[] words) throws Exception {\n"
            "        System.out.println(FACTOR * Integer.parseInt(new String(System.in.readAllBytes()).trim()));\n"
            "    }\n}\n"
        ),
        out_of_memory=r"java\.lang\.OutOfMemoryError",
        assembler="assemble:assemble",
        stubbing="stubs:STUBBING",
        main=r"\bstatic\s+void\s+main\s*\(\s*(?:final\s+)?String"
        r"|^[ \t]*@(?:[\w.]+\.)?(?:Parameterized|Repeated)?Test\b",
        test_code=r"\bvoid\s+main\s*\(|@(?:[\w.]+\.)?\w*Test\w*",
        tests_to_ask_for="a class `Main` whose `main` has `assert`s, and which does not repeat the solution",
        function_end="\n    }\n",
        exercism_skip=r'@Disabled\b(?:\("[^"]*"\))?',
        humaneval_x={"tests_kind": "append_main"},
        multipl_e={"tests_kind": "append_main"},
    ),
)  # fmt: skip
