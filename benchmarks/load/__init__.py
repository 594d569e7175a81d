"""The parts of bench_load: its table of jobs, their inputs, and the programs that call the other interfaces."""
