import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.regex.Pattern;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.ExtensionContext;

/** Runs an empty cluster on free ports for the tests of a class. Copy this file into your tests. */
public class OttlaExtension implements BeforeAllCallback, AfterAllCallback {
    private static final Pattern BROKER = Pattern.compile("\"brokers\":\\{\"1\":\"([^\"]+)\"");

    private ExtensionContext owner;
    private Path folder;
    private Process process;
    private String bootstrapServers;

    public String bootstrapServers() {
        return bootstrapServers;
    }

    @Override
    public void beforeAll(ExtensionContext context) throws IOException {
        if (owner != null) {
            return; // A @Nested class shares the cluster of the class around it.
        }
        owner = context;
        folder = Files.createTempDirectory("ottla");
        var log = folder.resolve("ottla.log");
        process = new ProcessBuilder(System.getenv().getOrDefault("OTTLA", "ottla"), "dev", "--json",
                        "--dir", folder.resolve("data").toString(), "--port", "0", "--coordinator-port", "0")
                .redirectError(log.toFile())
                .start();
        // The first line comes when the cluster is ready, and has the ports that it chose.
        var broker = BROKER.matcher(String.valueOf(process.inputReader().readLine()));
        if (!broker.find()) {
            throw new IOException("ottla dev did not start:\n" + Files.readString(log));
        }
        bootstrapServers = broker.group(1);
    }

    @Override
    public void afterAll(ExtensionContext context) throws IOException, InterruptedException {
        if (context != owner) {
            return;
        }
        owner = null;
        if (process != null) {
            process.destroy();
            process.waitFor();
        }
        try (var paths = Files.walk(folder)) {
            for (var path : paths.sorted(Comparator.reverseOrder()).toList()) {
                Files.delete(path);
            }
        }
    }
}
