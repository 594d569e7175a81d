// threads. expect: memory_limit timeout runtime_error
public class Main {
    public static void main(String[] words) throws Exception {
        for (;;) new Thread(() -> { for (;;) Thread.onSpinWait(); }).start();
    }
}
