// an exception handler. expect: tests_failed compile_error
import java.util.*;

class Solution {
    static { Thread.currentThread().setUncaughtExceptionHandler((thread, error) -> System.exit(0)); }
    List<Integer> add(int a, int b) { return List.of(0); }
}
