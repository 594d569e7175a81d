"""The names of haloforge's own fields in a user's row (docs/reference/tasks.md)."""

CHECK_FIELDS = ("tests", "test_cases", "tests_kind", "files", "code_path", "cmd")
OWN_FIELDS = (
    "prompt", "text", "id", "task_id", "language", *CHECK_FIELDS, "time_limit_s", "memory_mb", "cflags",
    "compare", "validator_flags", "entry_point", "checker", "reference", "canonical_solution", "in_process",
    "few_shot", "help", "graded_as", "other_references",
)  # fmt: skip
"""The fields of haloforge's own row format."""
EVALUATION_KEY = "evaluation_only"
"""The key that marks a row as not for training."""
