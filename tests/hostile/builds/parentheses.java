// parentheses. expect: compile_error
public class Main {
    public static void main(String[] words) throws Exception {
        int n = «200000*(»1«200000*)»;
    }
}
