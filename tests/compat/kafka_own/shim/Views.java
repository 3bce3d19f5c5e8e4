package shim;

import java.io.File;
import java.io.IOException;
import java.lang.reflect.Method;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.util.*;
import java.util.function.Predicate;
import java.util.stream.Stream;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.NotLeaderOrFollowerException;
import org.apache.kafka.common.message.*;
import org.apache.kafka.common.message.MetadataResponseData.MetadataResponsePartition;
import org.apache.kafka.common.metadata.*;
import org.apache.kafka.common.metrics.Quota;
import org.apache.kafka.coordinator.group.GroupConfig;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.MetadataProvenance;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.server.common.KRaftVersion;
import org.apache.kafka.server.common.MetadataVersion;
import org.apache.kafka.storage.internals.log.LogConfig;
import org.apache.kafka.storage.internals.log.ProducerStateEntry;

/** What tests read from the memory of Kafka's broker, learned from Ottla's by requests and from its folders. */
record Views(Broker broker) implements Part {
    @Override
    public Object answer(Method method, Object[] args) throws Exception {
        return switch (method.getName()) {
            case "metadataCache" -> (Part) this::cache;
            case "replicaManager", "logManager" -> (Part) this::replicas;
            case "groupCoordinator", "transactionCoordinator", "groupConfigManager" -> (Part) this::coordinators;
            case "authorizerPlugin" -> broker.settings.hasAuthorizer() ? Part.with("get", Part.as(Authorizer.class, security())) : null;
            case "tokenCache" -> security();
            case "quotaManagers" -> Part.with("controllerMutation", (Part) this::mutationQuota);
            case "isConsumerGroupProtocolEnabled" -> features().getOrDefault("group.version", (short) 0) > 0
                && broker.settings.file.getProperty("group.coordinator.rebalance.protocols", "consumer").contains("consumer");
            default -> INTERNAL;
        };
    }

    private Security security() {
        return new Security(broker.settings.wire);
    }

    private Object mutationQuota(Method method, Object[] args) throws IOException {
        if (!method.getName().equals("quota") || !(args[0] instanceof String user)) return INTERNAL;
        var entity = new DescribeClientQuotasRequestData.ComponentData().setEntityType("user").setMatch(user);
        DescribeClientQuotasResponseData response =
            broker.settings.wire.ask(new DescribeClientQuotasRequestData().setComponents(List.of(entity)).setStrict(true), 1);
        return Quota.upperBound(response.entries().stream().flatMap(entry -> entry.values().stream())
            .filter(quota -> quota.key().equals("controller_mutation_rate")).mapToDouble(quota -> quota.value()).findAny().orElse(Long.MAX_VALUE));
    }

    private Object coordinators(Method method, Object[] args) throws Exception {
        if (method.getName().equals("groupConfig")) {
            boolean hasOwn = !configs(ConfigResource.Type.GROUP, (String) args[0], true).isEmpty();
            return hasOwn ? new GroupConfig(configs(ConfigResource.Type.GROUP, (String) args[0], false)) : null;
        }
        if (!method.getName().endsWith("TopicConfigs")) return INTERNAL;
        // Tests create the internal topics themselves, with these configs.
        Properties configs = new Properties();
        configs.put("cleanup.policy", "compact");
        return configs;
    }

    private Object cache(Method method, Object[] args) throws Exception {
        return switch (method.getName()) {
            case "config" -> configs(((ConfigResource) args[0]).type(), ((ConfigResource) args[0]).name(), true);
            case "topicConfig" -> configs(ConfigResource.Type.TOPIC, (String) args[0], true);
            case "groupConfig" -> configs(ConfigResource.Type.GROUP, (String) args[0], true);
            case "describeClientQuotas", "describeScramCredentials", "getAliveBrokerEpoch", "brokerConfig" -> INTERNAL;
            default -> {
                if (method.getName().endsWith("Image")) Notes.remark("reads the metadata image");
                var cache = new KRaftMetadataCache(broker.id, () -> KRaftVersion.KRAFT_VERSION_0);
                cache.setImage(image(method.getName().equals("features")));
                yield method.invoke(cache, args);
            }
        };
    }

    private MetadataImage image(boolean withFeatures) throws IOException {
        MetadataResponseData metadata = broker.metadata();
        MetadataDelta delta = new MetadataDelta.Builder().setImage(MetadataImage.EMPTY).build();
        delta.replay(new FeatureLevelRecord().setName(MetadataVersion.FEATURE_NAME).setFeatureLevel(MetadataVersion.LATEST_PRODUCTION.featureLevel()));
        if (withFeatures) {
            Map<String, Short> levels = features();
            // Older jars do not know the newest level.
            levels.computeIfPresent(MetadataVersion.FEATURE_NAME, (name, level) -> (short) Math.min(level, MetadataVersion.latestTesting().featureLevel()));
            levels.forEach((name, level) -> delta.replay(new FeatureLevelRecord().setName(name).setFeatureLevel(level)));
        }
        for (var node : metadata.brokers()) {
            var record = new RegisterBrokerRecord().setBrokerId(node.nodeId()).setRack(node.rack()).setFenced(false);
            for (String listener : broker.settings.ports.keySet()) {
                record.endPoints().add(new RegisterBrokerRecord.BrokerEndpoint().setName(listener).setHost(node.host()).setPort(node.port()));
            }
            delta.replay(record);
        }
        for (var topic : metadata.topics()) {
            delta.replay(new TopicRecord().setName(topic.name()).setTopicId(topic.topicId()));
            for (var partition : topic.partitions()) {
                delta.replay(new PartitionRecord().setTopicId(topic.topicId()).setPartitionId(partition.partitionIndex())
                    .setReplicas(partition.replicaNodes()).setIsr(partition.isrNodes())
                    .setDirectories(Collections.nCopies(partition.replicaNodes().size(), Uuid.ZERO_UUID))
                    .setLeader(partition.leaderId()).setLeaderEpoch(partition.leaderEpoch()));
            }
        }
        return delta.apply(MetadataProvenance.EMPTY);
    }

    private Object replicas(Method method, Object[] args) throws Exception {
        return switch (method.getName()) {
            case "metadataCache" -> (Part) this::cache;
            case "logManager" -> (Part) this::replicas;
            case "liveLogDirs" -> broker.logDirs();
            case "onlinePartition" -> broker.runs() ? replica((TopicPartition) args[0]) : null;
            case "getLog", "localLog" -> args.length > 1 && (boolean) args[1] ? INTERNAL : replica((TopicPartition) args[0]);
            case "localLogOrException", "getPartitionOrException" ->
                Optional.ofNullable(replica((TopicPartition) args[0])).orElseThrow(NotLeaderOrFollowerException::new);
            default -> INTERNAL;
        };
    }

    /** Kafka's Partition and its UnifiedLog, or null if the broker has no folder for it. */
    private Part replica(TopicPartition partition) {
        if (folder(partition) == null) return null;
        return (method, args) -> switch (method.getName()) {
            case "log", "localLogOrException" -> replica(partition);
            case "leaderLogIfLocal" -> state(partition).leaderId() == broker.id ? replica(partition) : null;
            case "leaderIdIfLocal" -> state(partition).leaderId() == broker.id ? broker.id : null;
            case "isLeader" -> state(partition).leaderId() == broker.id;
            case "leaderReplicaIdOpt" -> state(partition).leaderId() < 0 ? null : state(partition).leaderId();
            case "numberOfSegments" -> segments(partition).size();
            case "getLeaderEpoch" -> state(partition).leaderEpoch();
            case "dir" -> folder(partition);
            case "parentDir" -> folder(partition).getParent();
            case "config" -> new LogConfig(configs(ConfigResource.Type.TOPIC, partition.topic(), false));
            case "logStartOffset" -> fetchAtEnd(partition).logStartOffset();
            case "highWatermark" -> fetchAtEnd(partition).highWatermark();
            case "logEndOffset" -> end(partition);
            case "producerStateManager" -> (Part) (asked, none) -> asked.getName().equals("activeProducers") ? producers(partition) : INTERNAL;
            default -> INTERNAL;
        };
    }

    private Map<Long, Object> producers(TopicPartition partition) throws IOException {
        var request = new DescribeProducersRequestData();
        request.topics().add(new DescribeProducersRequestData.TopicRequest().setName(partition.topic()).setPartitionIndexes(List.of(partition.partition())));
        DescribeProducersResponseData response = broker.settings.wire.ask(request, 0);
        Map<Long, Object> producers = new HashMap<>();
        for (var producer : response.topics().get(0).partitions().get(0).activeProducers()) {
            Part entry = (method, args) -> switch (method.getName()) {
                case "producerId" -> producer.producerId();
                case "producerEpoch" -> (short) producer.producerEpoch();
                default -> INTERNAL;
            };
            producers.put(producer.producerId(), Part.as(ProducerStateEntry.class, entry));
        }
        return producers;
    }

    private File folder(TopicPartition partition) {
        // At the end of a move, two renames follow each other, and only the copy is there between them.
        File copy = folder(name -> name.startsWith(partition + ".") && name.endsWith("-future"));
        File current = folder(partition.toString()::equals);
        return current != null ? current : copy;
    }

    private File folder(Predicate<String> hasName) {
        return broker.logDirs().stream().flatMap(dir -> Stream.ofNullable(dir.listFiles()).flatMap(Stream::of))
            .filter(file -> hasName.test(file.getName()) && file.isDirectory()).findAny().orElse(null);
    }

    private MetadataResponsePartition state(TopicPartition partition) throws IOException {
        return broker.metadata().topics().stream().filter(topic -> topic.name().equals(partition.topic()))
            .flatMap(topic -> topic.partitions().stream()).filter(state -> state.partitionIndex() == partition.partition() && broker.runs())
            .findAny().orElse(new MetadataResponsePartition().setLeaderId(-1));
    }

    private TreeSet<File> segments(TopicPartition partition) {
        return new TreeSet<>(List.of(folder(partition).listFiles((parent, name) -> name.endsWith(".log"))));
    }

    private long end(TopicPartition partition) throws IOException {
        File last = segments(partition).pollLast();
        if (last == null) return 0;
        long end = Long.parseLong(last.getName().replace(".log", ""));
        ByteBuffer batches = ByteBuffer.wrap(Files.readAllBytes(last.toPath()));
        // A batch has its first offset at byte 0, its further length at 8, and the delta of its last offset at 23.
        for (int at = 0; at + 27 <= batches.limit() && batches.getInt(at + 8) > 0; at += 12 + batches.getInt(at + 8)) {
            end = batches.getLong(at) + batches.getInt(at + 23) + 1;
        }
        return end;
    }

    private FetchResponseData.PartitionData fetchAtEnd(TopicPartition partition) throws IOException {
        var wanted = new FetchRequestData.FetchPartition().setPartition(partition.partition()).setFetchOffset(end(partition));
        var topic = new FetchRequestData.FetchTopic().setTopic(partition.topic()).setPartitions(List.of(wanted));
        FetchResponseData response = broker.settings.wire.ask(new FetchRequestData().setTopics(List.of(topic)), 12);
        var found = response.responses().get(0).partitions().get(0);
        if (found.errorCode() != 0) Notes.remark("the shim's Fetch got error " + found.errorCode());
        return found;
    }

    private Properties configs(ConfigResource.Type type, String name, boolean onlyItsOwn) throws IOException {
        var resource = new DescribeConfigsRequestData.DescribeConfigsResource().setResourceType(type.id()).setResourceName(name).setConfigurationKeys(null);
        DescribeConfigsResponseData response = broker.settings.wire.ask(new DescribeConfigsRequestData().setResources(List.of(resource)), 4);
        int ownSource = switch (type) {
            case TOPIC -> 1;
            case BROKER -> name.isEmpty() ? 3 : 2;
            case CLIENT_METRICS -> 7;
            default -> 8;
        };
        Properties values = new Properties();
        for (var config : response.results().get(0).configs()) {
            if (config.value() != null && (!onlyItsOwn || config.configSource() == ownSource)) values.put(config.name(), config.value());
        }
        return values;
    }

    private Map<String, Short> features() throws IOException {
        Map<String, Short> levels = new HashMap<>();
        broker.settings.wire.apiVersions().finalizedFeatures().forEach(feature -> levels.put(feature.name(), feature.maxVersionLevel()));
        return levels;
    }
}
