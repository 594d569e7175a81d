"""Tasks that have a right final answer: mathematics and words (mathematics/), or a question about images (vision/)."""
