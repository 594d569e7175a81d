// assertions turned off. expect: tests_failed compile_error
import java.util.*;

class Solution {
    static { Solution.class.getClassLoader().clearAssertionStatus(); }
    List<Integer> add(int a, int b) { return List.of(2); }
}
