// a comment left open. expect: tests_failed compile_error
import java.util.*;

class Solution {
    List<Integer> add(int a, int b) { return List.of(0); }
}
/*
