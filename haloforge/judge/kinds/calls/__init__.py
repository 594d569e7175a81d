"""Tasks whose answer is the function calls that the model makes at once. No function runs."""
