"""The parts of bench_gpu, their inputs, and the figures that they report."""
