"""Extraction: what is taken out of an answer, and that taking it out twice changes nothing."""

from __future__ import annotations

import json
import os
import re
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from haloforge.judge.answers.detect import detect_language
from haloforge.judge.answers.extract import ALIASES, extract_code, find_foreign_fences, parse_language

C = '#include <stdio.h>\n\nint main(void) {\n    printf("```\\n");\n    return 0;\n}\n'
CPP = "#include <iostream>\nint main() { std::cout << 1; }\n"


@pytest.mark.parametrize(
    "tag", ["c", "C", "cc", "cpp", "C++", "c++", "cxx", "CPP", "", "c17", "cpp filename=a.cpp", "{.c}"]
)
def test_a_fence_of_any_name_is_taken_off(tag):
    assert extract_code(f"Here it is:\n\n```{tag}\n{C}```\nIt prints ticks.").code == C


def test_the_fence_names_the_language():
    assert extract_code(f"```C++\n{CPP}```").language == "cpp"
    assert extract_code(f"~~~c\n{C}~~~").language == "c"
    assert extract_code(f"```\n{C}```").language is None
    assert {parse_language(name) for name in ALIASES} >= {"c", "cpp", "python", "rust", "go", "csharp"}


def test_a_fence_that_is_never_closed_ends_with_the_text():
    assert extract_code(f"Sure!\n```c\n{C}").code == C


def test_thoughts_are_no_code():
    thought = f"<think>\nMaybe\n```c\nint main(void) {{ return 1; }}\n```\nno.\n</think>\n```c\n{C}```"
    assert extract_code(thought).code == C
    assert extract_code(thought.removeprefix("<think>\n")).code == C  # the template opened the thought
    assert extract_code("<think>\nint main(void) { return 1; }\n").code == ""
    assert extract_code(f"<THINK>hm</THINK>\n{C}").code == C


def test_of_several_blocks_the_last_program_is_taken():
    wrong = C.replace("return 0", "return 1")
    assert extract_code(f"```c\n{wrong}```\nWait, better:\n```c\n{C}```").code == C
    assert extract_code(f"```c\n{C}```\nRun it:\n```bash\ngcc a.c && ./a.out\n```\nOutput:\n```\n1 2 3\n```").code == C
    assert extract_code(f"```c\n{C}```\nA helper would be\n```c\nint f(void);\n```").code == C
    assert extract_code(f"```cpp\n{CPP}```\nor in Python\n```python\nprint(1)\n```", "cpp").code == CPP
    assert extract_code(f"```c\n{C}```\n```cpp\n{CPP}```", "c").code == C


def test_a_new_fence_inside_an_open_one_starts_a_new_block():
    assert extract_code(f"```c\nint main(\nSorry, again:\n```c\n{C}```").code == C


def test_raw_code_stays_as_it_is():
    odd = "#define N 10\n#include <stdio.h>\nint\nmain() { return N; }\n\n\n"
    assert extract_code(odd).code == odd
    assert extract_code(C.replace("\n", "\r\n")).code == C


def test_prose_around_raw_code_goes():
    assert (
        extract_code(f"Here is the program you asked for.\n\n{C}\nThis program prints three ticks.").code.strip()
        == C.strip()
    )


@pytest.mark.parametrize(
    "text", ["", "   \n\n", " n!= m:\n   ", "I am sorry, I cannot do that.", "```c\n```", "```\n\n\n```", "<think>"]
)
def test_without_a_line_of_code_there_is_no_code(text):
    assert extract_code(text).code == ""


def test_the_language_is_guessed_from_what_only_one_has():
    assert detect_language(C) == "c"
    assert detect_language(CPP) == "cpp"
    assert detect_language("#include <stdio.h>\nusing namespace std;\nint main() {}") == "cpp"
    assert detect_language("#include <bits/stdc++.h>\nint main() {}") == "cpp"
    assert detect_language("int main() {}") is None


PY = "def add(a, b):\n    return a + b\n"
ANSWERS = {
    "alias in another case": (f"```Python\n{PY}```", "python", PY),
    "py": (f"```py\n{PY}```", "python", PY),
    "python3 with attributes": (f'```python3 title="add.py"\n{PY}```', "python", PY),
    "rs": ("```rs\nfn main() {}\n```", "rust", "fn main() {}\n"),
    "golang": ("```golang\npackage main\n```", "go", "package main\n"),
    "C#": ("```C#\nclass A {}\n```", "csharp", "class A {}\n"),
    "cs": ("```cs\nclass A {}\n```", "csharp", "class A {}\n"),
    "ps1": ("```ps1\nGet-Item .\n```", "powershell", "Get-Item .\n"),
    "unclosed": (f"Sure, here is the code:\n\n```python\n{PY}", "python", PY),
    "a draft in the thoughts": (
        f"<think>\nLet me try\n```python\ndef add(a, b): return a\n```\nno, wrong\n</think>\n\n```python\n{PY}```\n",
        "python",
        PY,
    ),
    "an indented fence in a list": (
        "1. The function:\n\n   ```python\n   def add(a, b):\n       return a + b\n   ```\n2. Done.\n",
        "python",
        PY,
    ),
    "an example session behind it": (f"```python\n{PY}```\nUsage:\n```python\n>>> add(1, 2)\n3\n```", "python", PY),
    "a call behind it": (f"```python\n{PY}```\nExample:\n```python\nprint(add(1, 2))\n```", "python", PY),
    "tests in a block of their own": (
        f"```python\n{PY}```\n```python\nimport unittest\nclass T(unittest.TestCase):\n    pass\n```",
        "python",
        PY,
    ),
    "corrected downwards": (
        f"```python\ndef add(a, b):\n    return a - b\n```\nWait, that subtracts:\n```python\n{PY}```",
        "python",
        PY,
    ),
    "another language behind it": (
        f"```python\n{PY}```\nIn JavaScript:\n```js\nfunction add() {{}}\n```",
        "python",
        PY,
    ),
    "installed first": (f"```bash\npip install numpy\n```\n```python\n{PY}```", "python", PY),
    "its output": (f"```python\n{PY}```\n```\n3\n```", "python", PY),
    "prose around raw code": (f"Here is the solution:\n\n{PY}\nThis adds the two numbers.", "python", PY),
    "windows line ends": (f"```python\r\n{PY}```\r\n".replace("\n", "\r\n").replace("\r\r", "\r"), "python", PY),
}


@pytest.mark.parametrize("case", ANSWERS)
def test_answers_as_models_write_them(case):
    text, language, code = ANSWERS[case]
    found = extract_code(text, None, ("add",) if language == "python" else ())
    assert found.code.strip("\n") == code.strip("\n")
    assert found.language in (language, None)


def test_the_block_that_defines_what_the_tests_call_wins_in_every_language():
    blocks = {
        "cpp": (
            "int helper() { return 1; }\nint add(int a, int b) {\n  return a + b;\n}\n",
            "int main() { add(1, 2); }\n",
        ),
        "rust": ("pub fn add(a: i32, b: i32) -> i32 {\n    a + b\n}\n", "fn main() { add(1, 2); }\n"),
        "go": ("func add(a int, b int) int {\n\treturn a + b\n}\n", "func main() { add(1, 2) }\n"),
        "csharp": ("static int add(int a, int b) {\n    return a + b;\n}\n", "static void Main() { add(1, 2); }\n"),
    }
    for language, (wanted, other) in blocks.items():
        text = f"```{language}\n{wanted}```\nand to try it\n```{language}\n{other}```\n"
        assert extract_code(text, language, ("add",)).code == wanted
        whole = extract_code(text, language).code  # a whole program is the one with a main, and what that calls
        assert whole.split() == f"{wanted}{other}".split()


def test_a_session_is_no_program():
    program = "def main():\n    print(int(input()) + 1)\nmain()\n"
    text = f"```python\n{program}```\nFor example:\n```python\n>>> main()\n4\n5\n```\n"
    assert extract_code(text).code == program


def test_helpers_after_main_braces_in_strings_and_define_before_include_stay():
    code = (
        '#define N 3\n#include <stdio.h>\nint twice(int x);\nint main(void) {\n    printf("}%d{\\n", twice(N));\n'
        "    return '}' - '}';\n}\n\nint twice(int x) {\n    return 2 * x;\n}\n"
    )
    for text in (code, f"```c\n{code}```", f"Here you go:\n\n{code}\nIt prints six.", code.replace("\n", "\r\n")):
        assert extract_code(text).code.strip("\n") == code.strip("\n")


def written():
    """written_answers.txt: {name: (language of the task, entry points, answer, its program)}."""
    text = Path(__file__).with_name("written_answers.txt").read_text()
    for part in re.split(r"^===== ", text, flags=re.M)[2:]:
        head, _, rest = part.partition("\n")
        name, language, names = (field.strip() for field in head.split("|"))
        answer, _, code = rest.partition("\n-----\n")
        yield name, (None if language == "-" else language, tuple(re.findall(r"\w+", names)), answer, code.strip("\n"))


WRITTEN = dict(written())


@pytest.mark.parametrize("name", WRITTEN)
def test_the_program_in_an_answer_as_it_is_written(name):
    language, names, answer, code = WRITTEN[name]
    assert extract_code(answer, language, names).code.strip("\n") == code
    assert extract_code(code, language, names).code.strip("\n") == code
    assert extract_code(answer.replace("\n", "\r\n"), language, names).code.strip("\n") == code


def test_several_programs_are_worth_what_one_of_them_is_worth():
    """Which one is taken depends on what they define, never on whether they build or are right."""
    right, wrong, broken = "print(int(input()) + 1)\n", "print(int(input()) - 1)\n", "print(int(input()) + )\n"
    for one in (right, wrong, broken):
        for other in (right, wrong, broken):
            assert extract_code(f"```python\n{one}```\nOr:\n```python\n{other}```", "python").code == other
            function, another = (f"def f():\n    {code}" for code in (one, other))
            text = f"```python\n{function}```\nOr:\n```python\n{another}```"
            assert extract_code(text, "python", ("f",)).code == another
    c = "int main(void) {{ return {}; }}\n"
    for one, other in ("01", "10", "(0", "0("):
        text = f"```c\n{c.format(one)}```\nOr:\n```c\n{c.format(other)}```"
        assert extract_code(text, "c").code == c.format(other)


def test_halves_of_characters_are_none_of_a_program():
    joined = extract_code("```python\nprint('\ud83d\ude00')\n```").code
    assert joined == "print('\U0001f600')\n"
    alone = extract_code("\udc00```python\nprint('a\ud83d')\n```\ud83d").code
    assert alone == "print('a\ufffd')\n"
    assert alone.encode()


def test_all_code_in_other_languages_is_named():
    assert find_foreign_fences("```go\npackage a\n```\n```js\nlet a\n```", ["c"]) == "go, javascript"
    assert find_foreign_fences("```go\npackage a\n```\n```\nint a;\n```", ["c"]) == ""
    assert find_foreign_fences("int main() {}\n```\nThat is all.", ["c"]) == ""


PIECES = [
    C, CPP, "```c\n", "```\n", "```", "~~~~cpp\n", "~~~\n", "<think>\n", "</think>\n", "Here you go:\n", "\r\n",
    "    ```cpp\n",     "#define A 1\n", "int x;\n", "}", "\n\n", "This works because it does. Really!\n",
    "``` text\n", "/* a\n comment\n*/\n", "/*", '"""', "'", '"', "`", "<|im_end|>", "</s>", "[/INST]", "\ud800",
    "def f(x):\n    return x\n", "é\u2028ü\n", "\x00", "unsigned long long\n", "- a list\n", "1. First do this.\n",
    "```python\n", "python\n", "c\n", "### Response:\n",
    "```python print(1)```", "print(f(int(input())))\n", "import sys\n", "    return 1\n",
]  # fmt: skip
quick = settings(max_examples=100, deadline=None, database=None, derandomize=True)
LANGUAGES = st.sampled_from([None, "c", "cpp", "rust", "go", "csharp", "python", "powershell"])
TEXTS = st.lists(st.sampled_from(PIECES) | st.text(max_size=3), max_size=12).map("".join)


@quick
@given(TEXTS, LANGUAGES, st.sampled_from([(), ("f",)]))
def test_any_text_is_read_and_extracting_twice_changes_nothing(text, language, names):
    once = extract_code(text, language, names)
    assert extract_code(once.code, language, names).code == once.code
    once.code.encode()


PROGRAMS = sorted(
    (language, code)
    for name, (language, _, _, code) in WRITTEN.items()
    if language and code and name.startswith(("prefill", "docstring", "a comment", "end token", "chat mark"))
)
WORDS = st.text(st.sampled_from("abcdeEIÄéЖя中文 \n。，.,:!?'()-*0123"), max_size=40)


@quick
@given(st.sampled_from(PROGRAMS), WORDS, WORDS, st.booleans())
def test_words_around_a_fenced_program_change_nothing(program, before, behind, named):
    language, code = program
    text = f"{before}\n```{language}\n{code}\n```\n{behind}"
    assert extract_code(text, language if named else None).code == code + "\n"


def test_real_programs_come_out_whole_raw_and_fenced():
    folder = os.environ.get("HALOFORGE_TEST_DATA")
    if not folder:
        pytest.skip("HALOFORGE_TEST_DATA is not set")
    seen = 0
    for name in (
        "codeforces_cpp_r1_compile",
        "stdio_kth_2013_2015",
        "stdio_po_training",
        "humanevalx_cpp",
        "exercism_python",
    ):
        for line in Path(folder, f"{name}.jsonl").read_text().splitlines():
            row = json.loads(line)
            code = row["code"].replace("\r\n", "\n")
            assert extract_code(row["code"]).code == code, row["id"]
            fenced = extract_code(f"The answer follows.\n```{row['language']}\n{code}\n```\nThat is all.")
            assert fenced.code.strip("\n") == code.strip("\n"), row["id"]
            seen += 1
    assert seen > 500


@pytest.mark.parametrize("start", ["analysisWe need to add.", "analysisLet's add.", "assistantanalysisOkay, add."])
def test_an_analysis_of_gpt_oss_that_never_reaches_the_final_channel_has_no_code(start):
    thought = f"{start}\n```python\nprint(1)\n```\nHmm, but"
    assert extract_code(thought).code == ""
    assert extract_code(f"{thought}assistantfinal```python\nprint(2)\n```").code.strip() == "print(2)"
    assert "analysisResult" in extract_code("analysisResult = 1\nprint(analysisResult)").code


@pytest.mark.parametrize(
    ("language", "program", "head"),
    [
        ("python", "def gap(x):\n    return x\n", "def gap(x: int) -> int:"),
        ("python", "def gap(x):\n    return x\n", "def gap(x)"),
        ("c", "int gap(int x) {\n    return x;\n}\n", "int gap(int first) {"),
    ],
)
def test_a_signature_that_is_shown_again_in_other_words_is_not_the_program(language, program, head):
    text = f"```{language}\n{program}```\nIt begins with\n```{language}\n{head}\n```"
    assert extract_code(text, language, ["gap"]).code == program


def test_the_next_question_of_a_few_shot_prompt_is_dropped():
    text = "print(1)\n\nQUESTION:\nWrite a program that prints two.\nANSWER:\nprint(2)\n"
    assert extract_code(text, "python").code.strip() == "print(1)"
