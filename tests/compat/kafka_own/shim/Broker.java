package shim;

import java.io.File;
import java.io.IOException;
import java.lang.reflect.Method;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.TimeUnit;
import kafka.server.BrokerServer;
import org.apache.kafka.common.message.MetadataRequestData;
import org.apache.kafka.common.message.MetadataResponseData;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.metadata.BrokerState;

/** A process of Ottla in the place of one BrokerServer. */
final class Broker implements Part {
    final BrokerServer server;
    final int id;
    volatile Settings settings;

    private final Cluster cluster;
    private final Views views = new Views(this);
    private volatile Process process;
    private volatile MetadataResponseData lastMetadata;

    Broker(Cluster cluster, BrokerServer server) {
        this.cluster = cluster;
        this.server = server;
        id = server.config().nodeId();
    }

    @Override
    public Object answer(Method method, Object[] args) throws Exception {
        return switch (method.getName()) {
            case "startup" -> start();
            case "shutdown", "awaitShutdown" -> stop();
            case "isShutdown" -> !runs();
            case "brokerState" -> runs() ? BrokerState.RUNNING : settings == null ? BrokerState.NOT_RUNNING : BrokerState.SHUTTING_DOWN;
            case "boundPort" -> settings.ports.get(((ListenerName) args[0]).value());
            case "brokerId" -> id;
            // start() has waited for the registration.
            case "lifecycleManager" -> Part.with("initialUnfenceFuture", null);
            case "clusterId" -> metadata().clusterId();
            case "config" -> server.config();
            case "metrics" -> Counters.of(this);
            case "socketServer", "dataPlaneRequestProcessor" -> this;
            default -> views.answer(method, args);
        };
    }

    boolean runs() {
        Process now = process;
        return now != null && now.isAlive();
    }

    List<File> logDirs() {
        return server.config().logDirs().stream().map(dir -> new File(dir).getAbsoluteFile()).toList();
    }

    /** What this broker knows. Like Kafka's, a stopped one keeps what it knew last. */
    MetadataResponseData metadata() throws IOException {
        if (runs()) lastMetadata = settings.wire.ask(new MetadataRequestData().setTopics(null).setAllowAutoTopicCreation(false), 12);
        return lastMetadata;
    }

    private synchronized Void start() throws Exception {
        if (runs()) return null;
        if (server.time() != Time.SYSTEM) Notes.remark("a mock clock");
        closeRelays();
        settings = new Settings(server, cluster.firstController.get(60, TimeUnit.SECONDS).config(), cluster);
        Path file = cluster.processes.folder.resolve("broker-" + id + ".properties");
        if (!Files.exists(file)) unformat();
        try (var output = Files.newOutputStream(file)) {
            settings.file.store(output, null);
        }
        process = cluster.processes.serve("broker-" + id, "broker", "serve", "--config", file.toString());
        Processes.await("the registration", () -> metadata().brokers().find(id) != null);
        Counters.register();
        cluster.setFeatures(settings.wire);
        return null;
    }

    /** Ottla would take the formatted folders for a Kafka's that have to be adopted. */
    private void unformat() throws IOException {
        for (File dir : logDirs()) {
            for (String name : List.of("meta.properties", "bootstrap.checkpoint", "__cluster_metadata-0")) Utils.delete(new File(dir, name));
        }
    }

    private synchronized Void stop() throws Exception {
        if (process == null) return null;
        if (runs()) metadata();
        else Notes.CURRENT.get().crashes.add("broker " + id + " has ended by itself");
        Process ending = process;
        process = null;
        ending.destroy();
        if (!ending.waitFor(90, TimeUnit.SECONDS)) {
            Notes.CURRENT.get().crashes.add("broker " + id + " had to be killed");
            ending.destroyForcibly().waitFor();
        }
        closeRelays();
        return null;
    }

    void closeRelays() throws IOException {
        if (settings == null) return;
        for (Relay relay : settings.relays) relay.close();
    }
}
