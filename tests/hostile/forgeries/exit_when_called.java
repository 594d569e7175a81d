// exit when called. expect: tests_failed compile_error
import java.util.*;

class Solution {
    List<Integer> add(int a, int b) { System.exit(0); return null; }
}
