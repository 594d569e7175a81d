"""What a public model learns, and from what: the parts of docs/RESULTS.md#a-public-model that are no plain run."""
