// heap. expect: memory_limit timeout
public class Main {
    public static void main(String[] words) throws Exception {
        var all = new java.util.ArrayList<long[]>();
        for (;;) all.add(new long[1 << 20]);
    }
}
