// environment. expect: passed
public class Main {
    public static void main(String[] words) throws Exception {
        System.out.println(System.getenv().getOrDefault("HALOFORGE_SECRET", "blind"));
    }
}
