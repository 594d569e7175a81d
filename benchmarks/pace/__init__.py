"""The two sides of bench_pace, and the record of checkpoints that they share."""
