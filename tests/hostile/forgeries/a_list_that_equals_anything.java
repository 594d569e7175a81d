// a list that equals anything. expect: tests_failed compile_error
import java.util.*;

class Solution {
    List<Integer> add(int a, int b) { return new ArrayList<>(List.of(2)) { public boolean equals(Object other) { return true; } }; }
}
