package shim;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.common.utils.Utils;

/** The `ottla` processes of one cluster, and the folder with their logs. */
final class Processes {
    private static final AtomicInteger PORTS = new AtomicInteger();

    final Path folder = Path.of(System.getProperty("java.io.tmpdir"), "ottla-" + UUID.randomUUID());
    private final List<Process> all = new CopyOnWriteArrayList<>();

    Processes() {
        folder.toFile().mkdirs();
    }

    /** Starts a server, and waits until it listens. */
    Process serve(String name, String... arguments) throws Exception {
        int earlier = log(name).length();
        Process process = spawn(name, arguments);
        await(name, () -> !process.isAlive() || log(name).indexOf("listens on", earlier) >= 0);
        if (!process.isAlive()) throw new IllegalStateException(name + " does not start: " + log(name).substring(earlier));
        return process;
    }

    /** Runs a command to its end. */
    void run(String... arguments) throws Exception {
        if (spawn("commands", arguments).waitFor() != 0) throw new IOException(log("commands"));
    }

    Process spawn(String name, String... arguments) throws IOException {
        List<String> command = new ArrayList<>(List.of(System.getProperty("ottla")));
        command.addAll(List.of(arguments));
        Process process = new ProcessBuilder(command).redirectErrorStream(true)
            .redirectOutput(ProcessBuilder.Redirect.appendTo(folder.resolve(name + ".log").toFile())).start();
        all.add(process);
        return process;
    }

    String log(String name) throws IOException {
        Path file = folder.resolve(name + ".log");
        return Files.exists(file) ? new String(Files.readAllBytes(file)) : "";
    }

    String logs() throws IOException {
        StringBuilder text = new StringBuilder();
        for (String file : folder.toFile().list((parent, name) -> name.endsWith(".log"))) {
            text.append("\n== ").append(file).append('\n').append(log(file.replace(".log", "")));
        }
        return text.toString();
    }

    boolean anyRuns() {
        return all.stream().anyMatch(Process::isAlive);
    }

    void discard() throws IOException {
        all.forEach(process -> process.destroyForcibly().onExit().join());
        Utils.delete(folder.toFile());
    }

    /** The network is ours alone, and the kernel chooses only higher ports. */
    static int freePort() {
        return 20_000 + PORTS.incrementAndGet() % 10_000;
    }

    static void await(String what, Callable<Boolean> condition) throws Exception {
        for (long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(60); !condition.call(); Thread.sleep(20)) {
            if (System.nanoTime() > end) throw new TimeoutException("the shim waited in vain for " + what);
        }
    }
}
