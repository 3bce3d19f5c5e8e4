package shim;

import static java.nio.file.StandardOpenOption.APPEND;
import static java.nio.file.StandardOpenOption.CREATE;

import java.io.IOException;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashSet;
import java.util.Locale;
import java.util.Set;
import java.util.StringJoiner;
import org.junit.platform.engine.UniqueId;

/** The files of one family's results. Each test is appended as it ends, so that an interrupted run can continue. */
final class Results {
    static final Path FOLDER = Path.of(System.getProperty("out"));

    private static final Path TESTS = FOLDER.resolve("results.tsv");
    private static final Path LINES = FOLDER.resolve("finished.txt");
    private static final PrintStream CONSOLE = System.out;
    private static final Set<String> EARLIER_TESTS = new HashSet<>();
    private static final Set<String> EARLIER_LINES = new HashSet<>();

    static void load() throws IOException {
        Files.createDirectories(FOLDER.resolve("failures"));
        if (Files.exists(TESTS)) Files.readAllLines(TESTS).forEach(line -> EARLIER_TESTS.add(line.split("\t")[1]));
        if (Files.exists(LINES)) EARLIER_LINES.addAll(Files.readAllLines(LINES));
    }

    /** CLASS#METHOD, and #NUMBER if the method runs several times. */
    static String name(String uniqueId) {
        StringJoiner name = new StringJoiner("#");
        UniqueId.parse(uniqueId).getSegments().stream().skip(1).forEach(part -> name.add(part.getValue().replaceAll("\\(.*|#", "")));
        return name.toString();
    }

    static boolean has(String test) {
        return EARLIER_TESTS.contains(test);
    }

    static boolean isFinished(String line) {
        return EARLIER_LINES.contains(line);
    }

    static synchronized void finish(String line) throws IOException {
        Files.writeString(LINES, line + "\n", CREATE, APPEND);
    }

    static synchronized void add(String outcome, String test, String message, double seconds, String remarks) throws IOException {
        String line = String.format(Locale.ROOT, "%s\t%s\t%.300s\t%.1f\t%s%n", outcome, test, message.replaceAll("\\s+", " "), seconds, remarks);
        Files.write(TESTS, line.getBytes(StandardCharsets.UTF_8), CREATE, APPEND);
        CONSOLE.println(outcome + " " + test);
    }

    static void explain(String test, String details) throws IOException {
        Files.write(FOLDER.resolve("failures").resolve(test + ".txt"), details.getBytes(StandardCharsets.UTF_8));
    }
}
