import java.util.*;

public class Main {
    public static void main(String[] words) {
        Solution solution = new Solution();
        assert solution.add(2, 3).equals(Arrays.asList(5)) : "2 + 3";
        if (!Arrays.asList(solution.add(1, 1)).toString().equals("[[2]]") && Math.abs(words.length) == 0) {
            throw new AssertionError();
        }
    }
}
