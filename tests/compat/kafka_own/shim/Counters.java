package shim;

import com.yammer.metrics.core.Gauge;
import com.yammer.metrics.core.Meter;
import com.yammer.metrics.core.Metric;
import com.yammer.metrics.core.MetricName;
import com.yammer.metrics.core.MetricsRegistry;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.lang.reflect.Field;
import java.net.URI;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.kafka.common.metrics.Measurable;
import org.apache.kafka.common.metrics.Metrics;
import org.apache.kafka.server.metrics.KafkaYammerMetrics;
import org.mockito.MockMakers;
import org.mockito.Mockito;

/** The few metrics that the shim offers in the JVM, since whole classes of tests read them. They are counters of Ottla's /metrics. */
final class Counters {
    private static final Map<MetricName, Metric> OF_CLUSTER = Map.of(
        new MetricName("kafka.controller", "ControllerStats", "UncleanLeaderElectionsPerSec"),
        Mockito.mock(Meter.class, Mockito.withSettings().stubOnly().mockMaker(MockMakers.SUBCLASS).defaultAnswer(call ->
            call.getMethod().getName().equals("count") ? sum("unclean_leader_elections") : Mockito.RETURNS_DEFAULTS.answer(call))),
        new MetricName("kafka.network", "SocketServer", "ExpiredConnectionsKilledCount"),
        new Gauge<Double>() {
            @Override
            public Double value() {
                return (double) sum("expired_logins");
            }
        });

    /** Kafka's names and ours. Ottla counts failed logins together, the first of a connection and later ones. */
    private static final Map<String, String> OF_LOGINS = Map.of("successful-authentication-total", "logins", "failed-authentication-total",
        "failed_logins", "failed-reauthentication-total", "failed_logins", "expired-connections-killed-count", "expired_logins");

    /** Tests that run at the same time empty the registry, so its map is replaced by one that keeps these metrics. */
    static synchronized void register() throws ReflectiveOperationException {
        MetricsRegistry registry = KafkaYammerMetrics.defaultRegistry();
        if (registry.allMetrics().entrySet().containsAll(OF_CLUSTER.entrySet())) return;
        Map<MetricName, Metric> kept = new ConcurrentHashMap<>(registry.allMetrics()) {
            @Override
            public Metric remove(Object name) {
                return OF_CLUSTER.containsKey(name) ? null : super.remove(name);
            }
        };
        kept.putAll(OF_CLUSTER);
        Field metrics = MetricsRegistry.class.getDeclaredField("metrics");
        metrics.setAccessible(true);
        metrics.set(registry, kept);
    }

    /** A broker's metrics, for the tests that read only those of logins. Others would take a missing metric for zero. */
    static Object of(Broker broker) {
        if (!Notes.isCalledFrom("confirmReauthenticationMetrics") && !Notes.isCalledFrom("testAuthentications")) return Part.INTERNAL;
        Metrics metrics = new Metrics();
        OF_LOGINS.forEach((name, ours) -> metrics.addMetric(metrics.metricName(name, "ottla"), (Measurable) (config, now) -> read(broker, ours)));
        return metrics;
    }

    private static long sum(String name) {
        return Notes.CURRENT.get().clusters.stream().flatMap(cluster -> cluster.runningBrokers().stream()).mapToLong(it -> read(it, name)).sum();
    }

    private static long read(Broker broker, String name) {
        try (InputStream page = URI.create("http://" + broker.settings.file.get("http.listen") + "/metrics").toURL().openStream()) {
            Matcher sample = Pattern.compile("^ottla_broker_" + name + "_total (\\d+)", Pattern.MULTILINE).matcher(new String(page.readAllBytes()));
            if (!sample.find()) throw new IOException("broker " + broker.id + " has no metric " + name);
            return Long.parseLong(sample.group(1));
        } catch (IOException failure) {
            throw new UncheckedIOException(failure);
        }
    }
}
