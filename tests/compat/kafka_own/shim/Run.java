package shim;

import java.io.FileOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.io.UncheckedIOException;
import java.lang.reflect.Method;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;
import org.junit.platform.engine.FilterResult;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.PostDiscoveryFilter;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherConfig;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/** Runs the lines of a family that belong to one version of Kafka, several at a time. A line is CLASS, or CLASS#REGEX for some methods. */
public final class Run implements TestExecutionListener {
    private static final boolean IS_OTTLA = !System.getProperty("ottla").isEmpty();
    private static final Pattern ONLY = Pattern.compile(System.getProperty("only"));

    private final Notes notes = new Notes();
    private long started;

    public static void main(String[] args) throws Exception {
        Results.load();
        PrintStream chatter = new PrintStream(new FileOutputStream(Results.FOLDER.resolve("output.log").toFile()), true);
        System.setOut(Globals.stream("out", chatter));
        System.setErr(Globals.stream("err", chatter));

        ExecutorService workers = Executors.newFixedThreadPool(Integer.getInteger("workers"));
        boolean isThisVersion = false;
        for (String line : Files.readAllLines(Path.of(args[0]))) {
            if (line.startsWith("kafka ")) isThisVersion = line.equals("kafka " + System.getProperty("kafka"));
            boolean isTests = !line.isBlank() && !line.startsWith("#") && !line.contains(" ");
            if (isThisVersion && isTests && !Results.isFinished(line)) workers.execute(() -> new Run().run(line));
        }
        workers.shutdown();
        workers.awaitTermination(1, TimeUnit.DAYS);
        // Tests leave threads behind.
        Runtime.getRuntime().halt(0);
    }

    private void run(String line) {
        Notes.CURRENT.set(notes);
        String type = line.split("#")[0], methods = line.contains("#") ? line.split("#")[1] : ".*";
        PostDiscoveryFilter chosen = test -> FilterResult.includedIf(!(test.getSource().orElse(null) instanceof MethodSource source)
            || usesCluster(source.getJavaClass(), source.getJavaMethod()) && source.getMethodName().matches(methods)
                && ONLY.matcher(type + "#" + source.getMethodName()).find());
        try {
            var request = LauncherDiscoveryRequestBuilder.request().selectors(DiscoverySelectors.selectClass(type)).filters(chosen)
                .configurationParameter("junit.jupiter.extensions.autodetection.enabled", "true")
                .configurationParameter("junit.jupiter.params.displayname.default", "{displayName}.{argumentsWithNames}")
                .configurationParameter("junit.jupiter.execution.timeout.default", "300s");
            var config = LauncherConfig.builder().enablePostDiscoveryFilterAutoRegistration(false);
            LauncherFactory.create(config.build()).execute(request.build(), this);
            // A cluster that all tests of the class have shared has stopped only now.
            for (Cluster cluster : notes.clusters) noteCrash(cluster.logs());
            if (!notes.crashes.isEmpty()) record("crashed", type, null);
            for (Cluster cluster : notes.clusters) cluster.discard();
            if (ONLY.pattern().isEmpty()) Results.finish(line);
        } catch (Throwable error) {
            record("failed", type, error);
        }
    }

    /** Classes with @ClusterTest methods also have unit tests, which say nothing about a broker. */
    private static boolean usesCluster(Class<?> type, Method method) {
        return isClusterTest(method) || Arrays.stream(type.getDeclaredMethods()).noneMatch(Run::isClusterTest);
    }

    private static boolean isClusterTest(Method method) {
        return Arrays.stream(method.getAnnotations()).anyMatch(mark -> mark.annotationType().getSimpleName().startsWith("ClusterTe"));
    }

    @Override
    public void executionStarted(TestIdentifier test) {
        started = System.nanoTime();
        notes.needed.clear();
        notes.remarks.clear();
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        if (!test.isTest() && result.getThrowable().isEmpty()) return;
        boolean metBroker = !IS_OTTLA || notes.clusters.stream().anyMatch(Cluster::hadBroker);
        String outcome = !notes.needed.isEmpty() ? "internals" : switch (result.getStatus()) {
            case SUCCESSFUL -> metBroker ? "passed" : "no-broker";
            case ABORTED -> "aborted";
            case FAILED -> "failed";
        };
        record(outcome, Results.name(test.getUniqueId()), result.getThrowable().orElse(null));
    }

    private void noteCrash(String logs) {
        if (logs.contains("panicked")) notes.crashes.add("a server has panicked");
    }

    private void record(String outcome, String test, Throwable error) {
        // A test that has timed out leaves the flag set, and files would refuse to be written.
        Thread.interrupted();
        try {
            StringWriter details = new StringWriter();
            if (error != null) error.printStackTrace(new PrintWriter(details));
            for (Cluster cluster : notes.clusters) {
                String logs = cluster.logs();
                noteCrash(logs);
                details.append(logs);
                if (!cluster.runs() && notes.clusters.remove(cluster)) cluster.discard();
            }
            String message = !notes.needed.isEmpty() ? notes.needed.toString() : error == null ? "" : error.toString();
            if (!notes.crashes.isEmpty()) {
                outcome = "crashed";
                message = String.join(", ", notes.crashes);
                notes.crashes.clear();
            }
            if (!message.isEmpty()) Results.explain(test, details.toString());
            Results.add(outcome, test, message, (System.nanoTime() - started) / 1e9, String.join(", ", notes.remarks));
        } catch (IOException failure) {
            throw new UncheckedIOException(failure);
        }
    }
}
