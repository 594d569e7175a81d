"""Exports a trained model as merged weights, GGUF or ONNX, and measures how much accuracy the export loses."""
