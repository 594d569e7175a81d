"""Final answers in mathematics or words; verifier.py compares them."""
