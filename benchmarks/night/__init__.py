"""Simulated nights, for bench_night.py: learners of known skill, decided in memory or by the real loop on fakes."""
