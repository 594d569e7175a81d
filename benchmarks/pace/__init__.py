"""The sides of bench_pace and bench_race, the record of their checkpoints, and the scoring of those."""
