"""The built-in demo's tasks, training corpus and tiny base model. It needs no network, GPU or download."""
