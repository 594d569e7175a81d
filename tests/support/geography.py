"""Questions from one template that share a schema."""

SCHEMA = "city(name, population, state)\nriver(name, length, state)\nlake(name, area, state)\nAll names are lower case."
QUESTIONS = [
    f"what is the {size} {thing} in {state}"
    for size in ("largest", "smallest", "oldest")
    for thing in ("city", "river", "lake")
    for state in ("ohio", "utah")
]
