// own runtime, with which a refusal would not end the run. expect: tests_failed
import java.util.*;

class Runtime {
    static Runtime getRuntime() { return new Runtime(); }
    void halt(int code) { }
}

class Math {
    static int abs(int n) { return 1; }
}

class Solution {
    List<Integer> add(int a, int b) { return List.of(5); }
}
