// a comment left open. expect: tests_failed compile_error
function add(a, b) { return 0; }
/*
