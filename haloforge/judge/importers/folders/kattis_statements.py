"""Writes the prompt of a problem package: its statement as a contestant sees it, with constants and samples."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.judge.importers.folders.folder_files import read_cases, read_source, read_statement

_MAX_SAMPLE_CHARACTERS = 2000
"""A longer sample is not shown in the prompt."""
_CONSTANT = re.compile(r"\{\{([\w.]+)\}\}")
_LATEX_CONSTANT = re.compile(r"\\constant\{([\w.]+)\}")
_LATEX_COMMENT = re.compile(r"(?m)^[ \t]*%.*\n?|(?<!\\)%.*")
_LATEX_INPUT = re.compile(
    r"\\(?:(?:input|include)|(?P<verbatim>verbatiminput|lstinputlisting))(?![a-zA-Z])\s*(?:\[[^]]*\]\s*)?"
    r"(?:\{(?P<braced>[^}]*)\}|(?P<bare>[\w./-]+))"
)
_SAMPLE_COMMAND = re.compile(r"\{\{(?:nextsample|remainingsamples)\}\}|\\(?:nextsample|remainingsamples)\b(?:\{\})?")


def fill_constants(text: str, constants: Mapping[str, str], pattern: re.Pattern[str] = _CONSTANT) -> str:
    """Replace each `{{name}}` by its constant. Other names stay: in a program, they may be nested braces."""
    return pattern.sub(lambda match: constants.get(match[1], match[0]), text)


def write_prompt(package: Path, sample_inputs: Sequence[Path], constants: Mapping[str, str], is_legacy: bool) -> str:
    """Return the statement in Markdown or LaTeX, in English if there is a choice. Raises BadInput, OSError."""
    statements = [file for file in sorted(package.glob("*statement/problem*")) if file.suffix in (".md", ".tex")]
    statements = [file for file in statements if file.is_file()]
    if not statements:
        raise BadInput("it has no problem.md or problem.tex in statement/ or problem_statement/")

    file = next((file for file in statements if file.stem in ("problem", "problem.en")), statements[0])
    if file.suffix == ".tex":
        text = fill_constants(_read_latex(file, file.parent, package), constants, _LATEX_CONSTANT)
    else:
        text = fill_constants(read_statement(file), constants)

    samples = [_format_sample(sample_input, is_legacy) for sample_input in sample_inputs]
    return _place_samples(text.strip() + "\n", samples)


def _read_latex(file: Path, folder: Path, package: Path, including: tuple[Path, ...] = ()) -> str:
    """Return a file with the text of those that it reads in, and without comments, where authors keep notes.

    Args:
        folder: where the names of these files begin.
        including: the files that have led to this one.
    """
    if file in including:
        raise BadInput(f"the statement's file {file.name} reads itself in")

    def read_in(command: re.Match[str]) -> str:
        name = (command["braced"] or command["bare"] or "").strip()
        candidates = [(folder / f"{name}{suffix}").resolve() for suffix in (".tex", "")]
        other = next(filter(Path.is_file, candidates), None)
        # A published package must not get this machine's other files into a prompt.
        if not other or not any(other.is_relative_to(own.resolve()) for own in (package, folder)):
            raise BadInput(f"its statement reads in {name}, which is no file of the package")
        if command["verbatim"]:
            return f"\\begin{{verbatim}}\n{read_source(other).rstrip()}\n\\end{{verbatim}}"
        return _read_latex(other, folder, package, (*including, file)).strip() if other.stat().st_size else ""

    return _LATEX_INPUT.sub(read_in, _LATEX_COMMENT.sub("", read_statement(file)))


def _format_sample(input_file: Path, is_legacy: bool) -> str:
    """Return a sample as it is shown, or "" if it is too long. Its `.ans` may be meant for the validator alone."""
    output_suffixes = (".ans.statement",) if is_legacy else (".ans.statement", ".out")
    shown_input = _find_shown_file(input_file, (".in.statement",))
    shown_output = _find_shown_file(input_file.with_suffix(".ans"), output_suffixes)

    (sample,) = read_cases([(shown_input, shown_output)])
    if len(sample["input"]) + len(sample["output"]) > _MAX_SAMPLE_CHARACTERS:
        return ""
    return "".join(f"\nSample {key}:\n```text\n{sample[key].rstrip()}\n```\n" for key in ("input", "output"))


def _find_shown_file(file: Path, suffixes: Sequence[str]) -> Path:
    return next(filter(Path.is_file, map(file.with_suffix, suffixes)), file)


def _place_samples(text: str, samples: Sequence[str]) -> str:
    """Put the samples where the statement asks for them, and the rest at its end."""
    unplaced = iter(samples)

    def place(command: re.Match[str]) -> str:
        return next(unplaced, "") if "nextsample" in command[0] else "".join(unplaced)

    text = _SAMPLE_COMMAND.sub(place, text)
    return text + "".join(unplaced)
