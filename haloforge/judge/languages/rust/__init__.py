"""Rust."""

from haloforge.judge.languages.record import LINE_COMMENT, NO_BODY, Grammar, KnownLanguage, KnownTool, Mining, Syntax

RECORDS = (
    KnownLanguage(
        "rust",
        "Rust",
        "main.rs",
        also="rs",
        named_by=r"(?i)\brust\b",
        marks=(
            (9, r"\b(?:pub(?:\([\w:]+\))?\s+)?(?:const\s+|async\s+|unsafe\s+)*fn\s+\w+\s*(?:<[^>\n]{0,200}>)?\s*\("),
            (6, r"\blet\s+mut\s+\w|\blet\s+\w+\s*:\s*[&\[\w(]"),
            (2, r"\blet\s+[\w(]|\bmatch\s+\S+\s*\{"),
            (6, r"^[ \t]*(?:pub\s+)?use\s+(?:std|core|crate|super|self|alloc)\b"),
            (6, r"\b(?:println|print|eprintln|vec|format|panic|assert_eq|assert|write|writeln|unimplemented|todo"
                r"|matches)!\s*[(\[{]"),
            (5, r"^[ \t]*#!?\[\w+"),
            (5, r"^[ \t]*impl\b(?:<[^>\n]{0,200}>)?\s+\w"
                r"|^[ \t]*(?:pub\s+)?(?:trait|mod|enum|struct)\s+\w+[^;\n]{0,200}\{"),
            (4, r"&mut\s|&str\b|\bSome\(|\.unwrap\(\)|\bVec<|\bOption<|\bResult<|\.iter\(\)|\.collect\b"),
        ),
        rank=2,
        syntax=Syntax(
            (
                LINE_COMMENT,
                r"\b[bc]?r(?P<hashes>#*)\".*?(?:\"(?P=hashes)|\Z)",
                r"\"(?:\\.|[^\"\\])*\"?",
                r"\bb?'(?:\\(?:x[0-9a-fA-F]{2}|u\{[^}]*\}|.)|[^\\'\n])'",
                r"'(?:\\(?:x[0-9a-fA-F]{2}|u\{[^}]*\}|.)|[^\\'\n])'",
                r"(?P<nested>/\*)",
            ),
            attributes=r"#\s*!?\[[^\]]*\]",
            function=r"\bfn\s+(\w+)",
            header=r"(?:pub\s+)?use\b|extern\s+crate\b",
            head_goes_on=r"(?:^|[^=!<>])=\s*(?:[\w:]+\s*)?$|\buse\b",
        ),
        tools=(
            KnownTool("rustc", "rustc", "rust", "https://rustup.rs", usual_folders="tools:list_folders",
                      locator="tools:locate_rustc"),
        ),
        toolchains="build:TOOLCHAINS",
        twice=(
            "use std::io;\nfn main() {\n    let mut line = String::new();\n"
            "    io::stdin().read_line(&mut line).unwrap();\n    let n: i64 = line.trim().parse().unwrap();\n"
            '    println!("{}", FACTOR * n);\n}\n'
        ),
        out_of_memory=r"^memory allocation of \d+ bytes failed",
        assembler="assemble:assemble",
        stubbing="stubs:STUBBING",
        main=r"\bfn\s+main\s*\(",
        tests_kinds=("append_cfg_test",),
        tests_to_ask_for="a module `#[cfg(test)] mod tests { use super::*; … }` with #[test] functions",
        function_end="\n}",
        humaneval_x={"tests_kind": "append_cfg_test"},
        multipl_e={"tests_kind": "append_main"},
        mining=Mining(
            Grammar({".rs": "tree_sitter_rust:language"}),
            manifests=("Cargo.toml",),
            test_files="",
            other_files=r"build\.rs|tests?\.rs",
            where_tests_are="expected #[test] in src/ or tests/",
            environment="environment:find_environment",
            suite="suite:RustSuite",
            head=r"\bfn\s+NAME\b",
            ways_out=frozenset(
                {"exit", "_exit", "exec", "extern", "asm", "global_asm", "include", "include_str", "include_bytes",
                 "mod", "Backtrace"}
            ),
            stub_bodies=(
                (NO_BODY, "", "unimplemented!()"),
                ("returns its type's default", "", "Default::default()"),
                ("always returns Ok", r"->.*Result", "Ok(Default::default())"),
                ("always returns true", r"->\s*bool", "true"),
                ("returns its first argument", r"[(,]\s*(?:mut )?(\w+):[^{]*->", r"\1.into()"),
            ),
        ),
    ),
)  # fmt: skip
