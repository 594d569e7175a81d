"""docs/reference/api.md: the public Python names, with their signatures and docstrings. `PUBLIC` lists them."""

from __future__ import annotations

import ast
import importlib
import inspect
import textwrap
from typing import Any

from haloforge.judge.verifiers.registry import VERIFIERS
from haloforge.judge.verifiers.registry import __all__ as EXPORTED

PUBLIC = {
    "haloforge": ("train_raft", "train_sft", "evaluate_model", "export_model", "Result", "build_sql_prompt"),
    "haloforge.rewards": (
        "code_reward",
        "make_code_reward",
        "load_rows",
        "compute_score",
        "compute_score_batched",
        "load_verl_rows",
        "load_environment",
        "run_in_sandbox",
    ),
    "haloforge.judge.verifiers": ("get_verifier", "Verifier", "VerifyResult", "Task", "Case"),
    "haloforge.core.records": ("Answer",),
    "haloforge.judge.tasks.prompts": ("read_prompts", "parse_task"),
    "haloforge.judge.answers.extract": ("extract_code",),
    "haloforge.data.prepare": ("tasks",),
    "haloforge.data.loaders": ("HumanEvalPlusLoader", "LiveCodeBenchLoader"),
    "haloforge.data.generating": ("TopicSpec", "TrainingDataGenerator", "get_backend"),
    "haloforge.registry.managers": ("ModelManager", "TrainingManager"),
}
"""Module → the names that users import from it."""
IN_FULL = "haloforge"
"""Names of this module get their types and whole docstrings; the others their arguments and a summary."""
METHODS = {
    "code_reward": ("check",),
    "Verifier": ("verify", "verify_batch", "extract_code", "run", "cleanup"),
    "HumanEvalPlusLoader": ("load",),
    "LiveCodeBenchLoader": ("load",),
    "TrainingDataGenerator": ("generate_all",),
    "ModelManager": ("download_model", "validate_model_files", "cleanup_model_files"),
    "TrainingManager": ("train_model",),
}
"""The public methods of these names. Fields are public wherever a class declares them."""
OF_EXAMPLES = {
    "haloforge.core.errors": ("BadInput",),
    "haloforge.core.records": ("Form",),
    "haloforge.demo.build": ("Recipe", "task_sets"),
    "haloforge.demo.builtin": ("ensure_practice",),
    "haloforge.demo.languages": ("C", "PYTHON_FORGING"),
    "haloforge.judge": ("sandbox",),
    "haloforge.judge.judge": ("Judge",),
    "haloforge.judge.kinds.record": ("Kind",),
    "haloforge.judge.languages.record": ("KnownLanguage", "KnownTool"),
    "haloforge.judge.languages.gnu.frameworks.record": ("Framework",),
    "haloforge.judge.tasks.strict": ("take_list",),
    "haloforge.judge.verifiers.builds": ("Build", "Language"),
    "haloforge.run.folders.run": ("RunFolder",),
    "haloforge.trainer.sft": ("run_sft",),
}
"""Public as far as examples/ and the guides use them."""

HEAD = """\
# Python API

<!-- Generated from the source by `make reference`. -->

## What is stable

These keep working from one release to the next: the names on this page with their arguments, the
[commands](cli.md) and their flags, the [settings](config.md), and the formats of [tasks](tasks.md) and
[outputs](outputs.md). Messages may change, and a wrong result may be corrected; the changelog says when you must act.
Apart from the [sandbox's calls](../concepts/sandbox.md#calling-python-in-a-sandbox), all other Python names are
internal.

Where this page gives only a summary, `help(NAME)` has the types and the whole description.
"""
VERIFIERS_TAIL = """\
A `Task` has the [fields of a row](tasks.md#fields), with the row's `prompt` as `text`, and its test cases as `cases`.
A `VerifyResult` has those of [a row of verdicts](outputs.md#verdicts), and the program that was verified as `code`.
These subclasses of `Verifier` take [further arguments](verifiers.md#arguments):"""
EXAMPLES_HEAD = """\
## Names in the examples

`haloforge.core.records` also has `Task`, `Case`, `VerifyResult`, and a constant for each status, such as `PASSED`.
These names are stable as far as `examples/` and the guides use them:
"""
EXAMPLES_TAIL = """
To use `haloforge.trainer` in your own process on shared cores, set `OMP_WAIT_POLICY=PASSIVE` before torch is loaded, as
`raft train` and `sft train` do.
"""


def build_api_page() -> str:
    parts = [HEAD]
    for module, names in PUBLIC.items():
        parts.append(f"## `{module}`\n")
        found = {name: getattr(importlib.import_module(module), name) for name in names}
        if module == IN_FULL:
            parts += [f"### `{name}`\n\n```py\n{format_stub(member)}\n```\n" for name, member in found.items()]
        else:
            parts.append("".join(summarise(name, member) for name, member in found.items()))
        if "Verifier" in names:
            class_names = [verifier.__name__ for verifier in VERIFIERS.values()]
            classes = ", ".join(sorted(f"`{name}`" for name in class_names if name in EXPORTED))
            parts.append(textwrap.fill(f"{VERIFIERS_TAIL} {classes}.", 120) + "\n")

    rows = []
    for module, names in OF_EXAMPLES.items():
        quoted_names = ", ".join(f"`{name}`" for name in names)
        rows.append(f"- `{module}`: {quoted_names}")
    return "\n".join([*parts, EXAMPLES_HEAD, *rows, EXAMPLES_TAIL])


def format_stub(found: Any) -> str:
    """Source text without the body of a function, or with only the docstring and fields of a class."""
    source, node = parse(inspect.unwrap(found))
    source_lines = source.split("\n")
    docstring = node.body[0]
    lines = source_lines[node.lineno - 1 : docstring.end_lineno]

    for field, after in zip(node.body, [*node.body[1:], None], strict=True):
        if inspect.isclass(found) and isinstance(field, ast.AnnAssign):
            last = after if after and is_docstring(after) else field
            lines += source_lines[field.lineno - 1 : last.end_lineno]
    return "\n".join(lines)


def summarise(name: str, found: Any) -> str:
    """A list item with the arguments and the first paragraph of the docstring, and one inside it for each method."""
    called = found if inspect.isroutine(found) or inspect.isclass(found) else found.__call__
    kind = found if inspect.isclass(found) else type(found)
    methods = [format_item("  - ", method, getattr(kind, method)) for method in METHODS.get(name, ())]
    return "".join([format_item("- ", name, called), *methods])


def format_item(bullet: str, name: str, called: Any) -> str:
    signature = inspect.signature(called.__init__ if inspect.isclass(called) else called)
    arguments = [
        argument.replace(annotation=argument.empty, default=simplify_default(argument.default))
        for argument in signature.parameters.values()
        if argument.name != "self"
    ]
    call = f"`{name}{signature.replace(parameters=arguments, return_annotation=signature.empty)}`"

    summary = (inspect.getdoc(called) or "").partition("\n\n")[0]
    text = f"{call}: {summary}" if summary else call
    text = text.replace("=Ellipsis", "=…")
    indent = " " * len(bullet)
    return textwrap.fill(text, 120, initial_indent=bullet, subsequent_indent=indent, break_on_hyphens=False) + "\n"


def simplify_default(default: Any) -> Any:
    """The default of an argument, or `...` for an object whose `repr` would say nothing to a reader."""
    is_plain = default is None or default is inspect.Parameter.empty or isinstance(default, str | int | float | tuple)
    return default if is_plain else ...


def parse(definition: Any) -> tuple[str, Any]:
    source = textwrap.dedent(inspect.getsource(definition))
    return source, ast.parse(source).body[0]


def is_docstring(node: ast.AST | None) -> bool:
    return isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant) and isinstance(node.value.value, str)
