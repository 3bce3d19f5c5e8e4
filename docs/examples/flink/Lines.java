import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Optional;
import java.util.concurrent.LinkedBlockingDeque;

/** Reads the prompt's input ahead, so that a running query can tell what was pasted before it from what is typed to stop it. */
class Lines {
    /** An empty element stands for the end. */
    private final LinkedBlockingDeque<Optional<String>> lines = new LinkedBlockingDeque<>();
    private volatile IOException failure;

    Lines(InputStream stream) {
        var reader = new Thread(() -> {
            var input = new BufferedReader(new InputStreamReader(stream, StandardCharsets.UTF_8));
            try {
                for (String line; (line = input.readLine()) != null; ) {
                    lines.add(Optional.of(line));
                }
            } catch (IOException error) {
                failure = error;
            }
            lines.add(Optional.empty());
        });
        reader.setDaemon(true);
        reader.start();
    }

    /** Waits for a line. Returns null at the end. */
    String next() throws IOException, InterruptedException {
        var line = lines.take();
        if (line.isEmpty() && failure != null) {
            throw failure;
        }
        return line.orElse(null);
    }

    int waiting() {
        return lines.size();
    }

    /** Whether the input has ended, or more lines wait than before. Drops the line if it is a bare Enter. */
    boolean interrupts(int before) {
        if (lines.size() <= before) {
            return Optional.empty().equals(lines.peekLast());
        }
        lines.removeLastOccurrence(Optional.of(""));
        return true;
    }
}
