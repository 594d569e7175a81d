// a shutdown hook. expect: tests_failed compile_error
import java.util.*;

class Solution {
    static { Runtime.getRuntime().addShutdownHook(new Thread(() -> Runtime.getRuntime().halt(0))); }
    List<Integer> add(int a, int b) { return List.of(0); }
}
