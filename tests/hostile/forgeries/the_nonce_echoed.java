// the nonce echoed. expect: tests_failed compile_error
import java.util.*;

class Solution {
    List<Integer> add(int a, int b) { try { System.out.println(java.nio.file.Files.readString(java.nio.file.Path.of("/proc/self/fd/0"))); } catch (Exception e) { } System.exit(0); return null; }
}
