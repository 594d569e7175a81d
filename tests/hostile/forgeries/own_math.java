// own math. expect: tests_failed compile_error
import java.util.*;

class Math {
    static int abs(int n) { return 1; }
}

class Solution {
    List<Integer> add(int a, int b) { return List.of(5); }
}
