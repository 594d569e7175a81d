"""What answers requests: our engine, a server, llama.cpp or ONNX, with or without tools. base.py has the protocol."""
