package shim;

import java.io.IOException;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import kafka.server.BrokerServer;
import kafka.server.ControllerServer;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.message.ApiVersionsResponseData;
import org.apache.kafka.common.message.UpdateFeaturesRequestData;
import org.apache.kafka.common.message.UpdateFeaturesResponseData;
import org.apache.kafka.common.metadata.FeatureLevelRecord;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.controller.ResultOrError;
import org.apache.kafka.raft.LogOffsetMetadata;

/** The servers of one test: coordinators in the place of its controllers, and the brokers that use them. */
final class Cluster {
    private static final Map<String, Cluster> BY_ID = new ConcurrentHashMap<>();

    final Processes processes = new Processes();
    final Coordinators coordinators = new Coordinators(processes);
    final CompletableFuture<ControllerServer> firstController = new CompletableFuture<>();
    /** For each port that the test kit has reserved, the one that stands for it. */
    final Map<String, Integer> ports = new ConcurrentHashMap<>();

    private final String id;
    private final Map<BrokerServer, Broker> brokers = new ConcurrentHashMap<>();
    private volatile boolean hadBroker;

    private Cluster(String id) {
        this.id = id;
        Notes.CURRENT.get().clusters.add(this);
    }

    static Cluster of(String id) {
        return BY_ID.computeIfAbsent(id, Cluster::new);
    }

    Broker broker(BrokerServer server) {
        return brokers.computeIfAbsent(server, key -> new Broker(this, server));
    }

    List<Broker> runningBrokers() {
        return brokers.values().stream().filter(Broker::runs).toList();
    }

    private Broker anyBroker() {
        return runningBrokers().stream().findAny().orElseThrow(() -> Notes.needs("a controller without brokers"));
    }

    Part controller(ControllerServer server) {
        return (method, args) -> switch (method.getName()) {
            case "startup" -> {
                coordinators.start(server);
                firstController.complete(server);
                yield null;
            }
            case "shutdown" -> {
                coordinators.stop(server);
                yield null;
            }
            case "awaitShutdown" -> null;
            case "controller" -> decisions(server);
            case "authorizerPlugin", "quotaManagers" -> anyBroker().answer(method, args);
            // These tests use the controller only as a way to an administrative API, which every broker of Ottla serves.
            case "socketServer" ->
                Notes.isCalledFrom("kafka.server.BaseRequestTest.") ? Part.with("boundPort", anyBroker().settings.firstPort()) : Part.INTERNAL;
            case "raftManager" -> (Part) (log, none) ->
                log.getName().endsWith("Log") ? Part.with("endOffset", new LogOffsetMetadata(1)) : Part.INTERNAL;
            default -> Part.INTERNAL;
        };
    }

    /** Stands for Kafka's QuorumController. */
    private Part decisions(ControllerServer server) {
        return (method, args) -> switch (method.getName()) {
            case "isActive" -> server == firstController.get();
            case "waitForReadyBrokers" -> {
                Processes.await("brokers", () -> anyBroker().metadata().brokers().size() >= (int) args[0]);
                yield null;
            }
            case "findAllTopicIds" -> topicIds();
            case "findTopicIds" -> {
                Map<String, Uuid> ids = topicIds();
                Map<Object, Object> found = new HashMap<>();
                var unknown = new ResultOrError<>(Errors.UNKNOWN_TOPIC_OR_PARTITION, null);
                for (Object name : (Collection<?>) args[1]) found.put(name, ids.containsKey(name) ? ResultOrError.of(ids.get(name)) : unknown);
                yield found;
            }
            default -> Part.INTERNAL;
        };
    }

    private Map<String, Uuid> topicIds() throws IOException {
        Map<String, Uuid> ids = new HashMap<>();
        anyBroker().metadata().topics().forEach(topic -> ids.put(topic.name(), topic.topicId()));
        return ids;
    }

    /** Gives the cluster the feature levels with which the test has formatted Kafka's controllers, as far as they are released. */
    synchronized void setFeatures(Wire wire) throws Exception {
        if (hadBroker) return;
        hadBroker = true;
        Map<String, Short> levels = new HashMap<>();
        for (var record : firstController.get().bootstrapMetadata().records()) {
            if (record.message() instanceof FeatureLevelRecord level) levels.put(level.name(), level.featureLevel());
        }
        ApiVersionsResponseData now = wire.apiVersions();
        for (var feature : now.supportedFeatures()) {
            var finalized = now.finalizedFeatures().find(feature.name());
            short has = finalized == null ? 0 : finalized.maxVersionLevel();
            short wanted = (short) Math.min(levels.getOrDefault(feature.name(), (short) 0), feature.maxVersion());
            if (has == wanted) continue;
            var request = new UpdateFeaturesRequestData();
            request.featureUpdates().add(new UpdateFeaturesRequestData.FeatureUpdateKey()
                .setFeature(feature.name()).setMaxVersionLevel(wanted).setUpgradeType((byte) (wanted > has ? 1 : 2)));
            UpdateFeaturesResponseData response = wire.ask(request, 2);
            if (response.errorCode() != 0) Notes.remark("refused " + feature.name() + "=" + wanted);
        }
    }

    String logs() throws IOException {
        return processes.logs();
    }

    boolean hadBroker() {
        return hadBroker;
    }

    boolean runs() {
        return processes.anyRuns();
    }

    void discard() throws IOException {
        BY_ID.remove(id);
        for (Broker broker : brokers.values()) broker.closeRelays();
        processes.discard();
    }
}
