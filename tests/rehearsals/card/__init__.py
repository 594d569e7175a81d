"""Runs the CUDA builds of torch and vLLM on a stand-in for the card's driver. README.md explains how."""
