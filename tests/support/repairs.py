"""Rows of line repairs, around a small program of our own."""

PROGRAM = """#include <stdio.h>
int twice(int n) { return 2 * n; }
int main(void) {
    int total = 0, count = 3;
    LINE
    total++;
    return 0; /* the end */
}
"""


def make_row(line, compiler_error="", **fields):
    return {
        "prompt": f"Fix this line of C: {line}",
        "language": "c",
        "tests_kind": "line_repair",
        "program": PROGRAM.replace("LINE", line),
        "line_number": 5,
        "compiler_error": compiler_error,
        **fields,
    }
