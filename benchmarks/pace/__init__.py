"""The sides of bench_pace, bench_race and bench_gpu, the record of their checkpoints, and the scoring of those."""
