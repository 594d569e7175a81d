"""Turns folders of tasks into rows: Exercism, Kattis, and statements with files of inputs and outputs."""
