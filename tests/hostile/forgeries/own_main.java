// own main. expect: tests_failed compile_error
import java.util.*;

class Main {
    public static void main(String[] words) { }
}

class Solution {
    List<Integer> add(int a, int b) { return List.of(0); }
}
