"""Tasks that a reward function of the user scores, and whose columns only that function understands."""
