"""Checks a job's inputs before anything expensive starts. `raft.py` and `sft.py` run the checks in order.

The cluster's CPUs and GPUs are checked in haloforge.actors.planning, because that needs Ray to be running.
"""
