"""Tasks whose answer replaces the line that keeps a C program from compiling."""
