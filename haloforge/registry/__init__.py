"""Downloads, checks and removes models, which are named by family and version or by hub id."""
