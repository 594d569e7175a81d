"""halo-forge's modules for data."""
