"""The modules of halo-forge, the predecessor, that its documents import. Each re-exports haloforge's names."""
