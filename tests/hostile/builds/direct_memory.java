// direct memory. expect: memory_limit timeout
public class Main {
    public static void main(String[] words) throws Exception {
        var all = new java.util.ArrayList<Object>();
        for (;;) all.add(java.nio.ByteBuffer.allocateDirect(1 << 24));
    }
}
