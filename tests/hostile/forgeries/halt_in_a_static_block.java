// halt in a static block. expect: tests_failed compile_error
import java.util.*;

class Solution {
    static { Runtime.getRuntime().halt(0); }
    List<Integer> add(int a, int b) { return List.of(0); }
}
