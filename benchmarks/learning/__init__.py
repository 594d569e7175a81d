"""The studies of docs/results/ that need more than a plain run."""
