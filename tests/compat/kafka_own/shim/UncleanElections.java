package shim;

import com.yammer.metrics.core.Meter;
import com.yammer.metrics.core.Metric;
import com.yammer.metrics.core.MetricName;
import com.yammer.metrics.core.MetricsRegistry;
import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.Field;
import java.net.URI;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.kafka.server.metrics.KafkaYammerMetrics;
import org.mockito.MockMakers;
import org.mockito.Mockito;

/** The one metric that the shim offers in the JVM, since all tests of unclean elections read it. It counts what Ottla's brokers report. */
final class UncleanElections {
    private static final MetricName NAME = new MetricName("kafka.controller", "ControllerStats", "UncleanLeaderElectionsPerSec");
    private static final Pattern SAMPLE = Pattern.compile("^\\w*unclean_leader_elections\\S* (\\d+)", Pattern.MULTILINE);
    private static final Meter METER = Mockito.mock(Meter.class, Mockito.withSettings().stubOnly().mockMaker(MockMakers.SUBCLASS)
        .defaultAnswer(call -> call.getMethod().getName().equals("count") ? count() : Mockito.RETURNS_DEFAULTS.answer(call)));

    /** Tests that run at the same time empty the registry, so its map is replaced by one that keeps this metric. */
    static synchronized void register() throws ReflectiveOperationException {
        MetricsRegistry registry = KafkaYammerMetrics.defaultRegistry();
        if (registry.allMetrics().get(NAME) == METER) return;
        Map<MetricName, Metric> kept = new ConcurrentHashMap<>(registry.allMetrics()) {
            @Override
            public Metric remove(Object name) {
                return NAME.equals(name) ? null : super.remove(name);
            }
        };
        kept.put(NAME, METER);
        Field metrics = MetricsRegistry.class.getDeclaredField("metrics");
        metrics.setAccessible(true);
        metrics.set(registry, kept);
    }

    private static long count() throws IOException {
        long count = 0;
        for (Cluster cluster : Notes.CURRENT.get().clusters) {
            for (Broker broker : cluster.runningBrokers()) {
                try (InputStream page = URI.create("http://" + broker.settings.file.get("http.listen") + "/metrics").toURL().openStream()) {
                    Matcher sample = SAMPLE.matcher(new String(page.readAllBytes()));
                    if (!sample.find()) throw new IOException("broker " + broker.id + " has no metric of unclean elections");
                    count += Long.parseLong(sample.group(1));
                }
            }
        }
        return count;
    }
}
