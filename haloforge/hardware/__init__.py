"""Detects a machine's GPUs, memory and number formats, and decides which model and settings fit."""
