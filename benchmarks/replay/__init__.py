"""The parts of bench_replay: its sets of tasks, and the plugin that makes vLLM write recorded answers."""
