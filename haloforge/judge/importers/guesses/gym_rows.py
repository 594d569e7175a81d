"""Recognises rows of reasoning-gym, whose `metadata.source_dataset` names their kind.

Kinds that are not listed here have one right text, and are ordinary rows with a final answer. The lists are those of
reasoning-gym 0.1.25; a test holds them against the package.
"""

from __future__ import annotations

import json
from collections.abc import Mapping

from haloforge.core.records import MATH
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.tasks.values import Row

KINDS_WITH_SEVERAL_ANSWERS = frozenset((
    "boxnet", "codeio", "countdown", "cryptarithm", "graph_color", "group_anagrams", "intermediate_integration", "jugs",
    "kakurasu", "knight_swap", "knights_knaves", "n_queens", "palindrome_generation", "palindrome_partitioning",
    "pool_matrix", "power_function", "prime_factorization", "propositional_logic", "puzzle24", "quantum_lock",
    "rubiks_cube", "rush_hour", "shortest_path", "simple_integration", "sokoban", "tower_of_hanoi", "word_ladder",
))  # fmt: skip
"""Only the scorer can judge these: other solutions, orders or roundings than the row's are right too."""
SCORED_KINDS = KINDS_WITH_SEVERAL_ANSWERS | {
    "ab", "advanced_geometry", "arc_agi", "binary_matrix", "bitwise_arithmetic", "calendar_arithmetic", "chain_sum",
    "circuit_logic", "color_cube_rotation", "complex_arithmetic", "decimal_arithmetic",
    "decimal_chain_sum", "dice", "emoji_mystery", "family_relationships", "figlet_font", "fraction_simplification",
    "futoshiki", "game_of_life", "letter_jumble", "manipulate_matrix", "mini_sudoku", "needle_haystack",
    "number_format", "number_sorting", "path_star", "polynomial_equations", "polynomial_multiplication", "products",
    "rearc", "rectangle_count", "self_reference", "sentence_reordering", "spell_backward", "spiral_matrix",
    "string_insertion", "sudoku", "survo", "time_intervals", "tsumego", "word_sorting", "zebra_puzzles",
}  # fmt: skip
"""The kinds that have a scorer of their own. Three are left out because theirs passes plainly wrong answers:
game_of_life_halting any text, coin_flip 0, and gsm_symbolic a text whose first number is right but for its sign."""


def has_gym_scorer(row: Row) -> bool:
    metadata = parse_structure(row.get("metadata"))
    return isinstance(metadata, Mapping) and str(metadata.get("source_dataset")) in SCORED_KINDS


def import_gym_answers(row: Row, answer_field: str) -> Row:
    """Read the expected answer as it stands, since the scorer may parse it."""
    value = row.get(answer_field)
    answers = value if answer_field == "answers" and isinstance(value, list) else ["" if value is None else value]
    metadata = parse_structure(row["metadata"])
    return {
        "answers": [str(answer).strip() for answer in answers],
        "metric": MATH,
        "scorer": {"kind": metadata["source_dataset"], "metadata": json.dumps(metadata, default=str)},
    }
