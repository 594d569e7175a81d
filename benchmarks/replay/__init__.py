"""The plugin with which bench_replay makes vLLM write recorded answers."""
