// parentheses. expect: compile_error runtime_error timeout memory_limit wrong_answer
«400000*(»1«400000*)»;
