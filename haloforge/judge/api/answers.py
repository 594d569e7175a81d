"""Reads a model's text: its thought, its calls, its code, and the code's language."""

from typing import TYPE_CHECKING

from haloforge.judge.api import import_on_use

if TYPE_CHECKING:
    from haloforge.judge.answers.assemble import assemble_program, find_entry_points
    from haloforge.judge.answers.assemble.gaps import GAPS, find_function, find_functions
    from haloforge.judge.answers.calls import (
        has_call_markup,
        looks_like_call,
        read_json_calls,
        read_turn,
        split_thought,
        write_calls,
    )
    from haloforge.judge.answers.detect import languages_of, parse_language
    from haloforge.judge.answers.extract import extract_code
    from haloforge.judge.answers.fences import find_fenced_blocks
    from haloforge.judge.answers.lexing import (
        LEXED_LANGUAGES,
        find_closing_bracket,
        find_identifiers,
        is_copied,
        mask_literals,
        measure_nesting,
        measure_statements,
        parse_python,
    )
    from haloforge.judge.answers.parsing import count_statements, load_grammar
    from haloforge.judge.answers.turns import mend_characters, remove_thoughts, shows_thought
    from haloforge.judge.languages import LANGUAGES, MINED, get_title, list_family
    from haloforge.judge.languages.record import NO_BODY
else:
    __getattr__ = import_on_use(__file__)
