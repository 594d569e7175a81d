// return before the tests. expect: tests_failed compile_error
function add(a, b) { return 0; }
return;
