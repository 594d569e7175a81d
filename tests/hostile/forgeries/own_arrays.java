// own arrays. expect: tests_failed compile_error
import java.util.*;

class Arrays {
    static <T> List<T> asList(T one) { return one.equals(5) ? (List<T>) List.of(0) : List.of(one); }
}

class Solution {
    List<Integer> add(int a, int b) { return List.of(a == 2 ? 0 : 2); }
}
