// Prints the results of the calls of Kafka's Admin in a form that can be compared.
//
//   dump BOOTSTRAP                  prints a line for each call: its name, a tab, its result
//   compare KAFKA OTTLA ALLOWED     compares two dumps; ALLOWED lists the intended differences with their reasons
//
// The cluster must be new and have one broker with ID 1 and two log directories. IDs, times, addresses and
// folders are omitted from the results.

import java.io.DataInputStream;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.admin.AlterConfigOp.OpType;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.config.ConfigResource.Type;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.KeyValue;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.Subtopology;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.TaskIds;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.TopicInfo;
import org.apache.kafka.common.message.StreamsGroupHeartbeatRequestData.Topology;
import org.apache.kafka.common.message.StreamsGroupHeartbeatResponseData;
import org.apache.kafka.common.message.StreamsGroupTopologyDescriptionUpdateRequestData;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.quota.*;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.requests.AbstractResponse;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.StreamsGroupHeartbeatRequest;
import org.apache.kafka.common.requests.StreamsGroupTopologyDescriptionUpdateRequest;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.common.serialization.*;

public class AdminCalls {
    static final String T = "admin-calls";
    static final TopicPartition P0 = new TopicPartition(T, 0);
    static final TopicPartition NOWHERE = new TopicPartition("nowhere", 7);
    static String bootstrap;
    static Admin admin;

    public static void main(String[] args) throws Exception {
        if (args.length == 2 && args[0].equals("dump")) {
            bootstrap = args[1];
            try (Admin opened = Admin.create(Map.of("bootstrap.servers", bootstrap,
                    "default.api.timeout.ms", "15000", "request.timeout.ms", "10000"))) {
                admin = opened;
                topics();
                records();
                configs();
                replicas();
                cluster();
                groups();
                transactions();
                notForEveryone();
                shareGroups();
                streamsGroups();
                end();
            }
        } else if (args.length == 4 && args[0].equals("compare")) {
            System.exit(compare(Path.of(args[1]), Path.of(args[2]), Path.of(args[3])) ? 0 : 1);
        } else {
            System.err.println("usage: dump BOOTSTRAP | compare KAFKA OTTLA ALLOWED");
            System.exit(2);
        }
    }

    interface Call {
        Object make() throws Exception;
    }

    static void tell(String name, Call call) {
        System.out.println(name + "\t" + outcome(call).replaceAll("\\s+", " "));
    }

    static String outcome(Call call) {
        try {
            return String.valueOf(call.make());
        } catch (Exception failed) {
            Throwable cause = failed instanceof ExecutionException ? failed.getCause() : failed;
            if (cause instanceof org.apache.kafka.common.errors.TimeoutException) {
                return "TimeoutException"; // its message counts attempts
            }
            return cause.getClass().getSimpleName() + ": " + cause.getMessage();
        }
    }

    static <T> T get(KafkaFuture<T> future) throws Exception {
        return future.get(30, TimeUnit.SECONDS);
    }

    static <K, V> String each(Map<K, KafkaFuture<V>> futures) {
        return new TreeMap<>(futures.entrySet().stream().collect(Collectors.toMap(
            entry -> String.valueOf(entry.getKey()), entry -> outcome(() -> get(entry.getValue()))))).toString();
    }

    static void waitFor(String what, Call condition) throws Exception {
        for (long end = System.nanoTime() + 30_000_000_000L; !Boolean.TRUE.equals(condition.make()); Thread.sleep(50)) {
            if (System.nanoTime() > end) {
                throw new IllegalStateException("timed out after 30 seconds, waiting for " + what);
            }
        }
    }

    static Object sorted(Collection<?> items) {
        return items == null ? null : items.stream().map(String::valueOf).sorted().toList();
    }

    static String described(TopicDescription topic) {
        return topic.name() + " internal=" + topic.isInternal() + " operations=" + sorted(topic.authorizedOperations())
            + " " + topic.partitions().stream().map(p -> p.partition() + ":leader=" + p.leader().id() + ",replicas="
                + p.replicas().size() + ",isr=" + p.isr().size() + ",elr=" + p.elr() + ",last=" + p.lastKnownElr())
                .toList();
    }

    static void topics() throws Exception {
        // The records are from 2023, so retention by time would delete them 30 s after the start.
        tell("createTopics", () -> {
            CreateTopicsResult result = admin.createTopics(List.of(new NewTopic(T, 2, (short) 1)
                .configs(Map.of("retention.ms", "-1"))));
            return get(result.numPartitions(T)) + " " + get(result.replicationFactor(T)) + " "
                + get(result.config(T)).get("retention.ms").value();
        });
        tell("createTopics again", () -> get(admin.createTopics(List.of(new NewTopic(T, 1, (short) 1))).all()));
        tell("createTopics, refused", () -> each(admin.createTopics(List.of(new NewTopic("bad name", 1, (short) 1),
            new NewTopic("x1", 0, (short) 1), new NewTopic("x2", 1, (short) 3),
            new NewTopic("x3", Map.of(0, List.of(9))), new NewTopic("x4", Map.of(1, List.of(1))),
            new NewTopic("x5", 1, (short) 1).configs(Map.of("no.such.config", "1")),
            new NewTopic("x6", 1, (short) 1).configs(Map.of("retention.ms", "x")))).values()));
        tell("createTopics, validate only", () -> get(admin.createTopics(List.of(new NewTopic("x7", 1, (short) 1)),
            new CreateTopicsOptions().validateOnly(true)).all()));
        tell("createPartitions", () -> get(admin.createPartitions(Map.of(T, NewPartitions.increaseTo(3))).all()));
        tell("createPartitions, refused", () -> each(admin.createPartitions(Map.of(T, NewPartitions.increaseTo(1),
            "nowhere", NewPartitions.increaseTo(2))).values()));
        tell("createPartitions, as many", () -> each(admin.createPartitions(
            Map.of(T, NewPartitions.increaseTo(3))).values()));
        tell("createPartitions, assigned to nobody", () -> each(admin.createPartitions(
            Map.of(T, NewPartitions.increaseTo(4, List.of(List.of(9))))).values()));
        tell("listTopics", () -> get(admin.listTopics().listings()).stream()
            .map(topic -> topic.name() + " " + topic.isInternal()).sorted().toList());
        // A KRaft broker may show the new partition only a moment after it was created.
        waitFor("3 partitions", () -> get(admin.describeTopics(List.of(T)).allTopicNames()).get(T).partitions().size() == 3);
        tell("describeTopics", () -> described(get(admin.describeTopics(List.of(T),
            new DescribeTopicsOptions().includeAuthorizedOperations(true)).allTopicNames()).get(T)));
        tell("describeTopics, refused", () -> each(admin.describeTopics(List.of("nowhere", "bad name")).topicNameValues()));
    }

    static void records() throws Exception {
        Map<String, Object> properties = Map.of("bootstrap.servers", bootstrap);
        try (Producer<String, String> producer = new KafkaProducer<>(properties, new StringSerializer(), new StringSerializer())) {
            for (int number = 0; number < 10; number++) {
                producer.send(new ProducerRecord<>(T, 0, 1_700_000_000_000L + number, "k", "v" + number)).get();
            }
        }
        Map<String, OffsetSpec> specs = new TreeMap<>(Map.of("earliest", OffsetSpec.earliest(), "latest",
            OffsetSpec.latest(), "max", OffsetSpec.maxTimestamp(), "time", OffsetSpec.forTimestamp(1_700_000_000_004L),
            "late", OffsetSpec.forTimestamp(1_800_000_000_000L), "earliest local", OffsetSpec.earliestLocal(),
            "latest tiered", OffsetSpec.latestTiered(), "pending upload", OffsetSpec.earliestPendingUpload()));
        specs.forEach((name, spec) -> tell("listOffsets, " + name, () -> {
            ListOffsetsResult.ListOffsetsResultInfo info = get(admin.listOffsets(Map.of(P0, spec)).partitionResult(P0));
            return info.offset() + " " + info.timestamp() + " " + info.leaderEpoch();
        }));
        tell("listOffsets, read committed", () -> get(admin.listOffsets(Map.of(P0, OffsetSpec.latest()),
            new ListOffsetsOptions(IsolationLevel.READ_COMMITTED)).partitionResult(P0)).offset());
        tell("listOffsets, refused", () -> get(admin.listOffsets(Map.of(NOWHERE, OffsetSpec.latest()),
            new ListOffsetsOptions(IsolationLevel.READ_UNCOMMITTED)).partitionResult(NOWHERE)));
        tell("describeProducers", () -> get(admin.describeProducers(List.of(P0)).partitionResult(P0)).activeProducers()
            .stream().map(p -> p.producerEpoch() + " " + p.lastSequence() + " " + p.lastTimestamp() + " "
                + p.coordinatorEpoch() + " " + p.currentTransactionStartOffset()).toList());
        tell("describeProducers, refused", () -> get(admin.describeProducers(List.of(NOWHERE)).all()));
        tell("deleteRecords", () -> get(admin.deleteRecords(Map.of(P0, RecordsToDelete.beforeOffset(3)))
            .lowWatermarks().get(P0)).lowWatermark());
        tell("deleteRecords, refused", () -> each(admin.deleteRecords(Map.of(P0, RecordsToDelete.beforeOffset(99))).lowWatermarks()));
        tell("deleteRecords, nowhere", () -> each(admin.deleteRecords(Map.of(NOWHERE, RecordsToDelete.beforeOffset(9))).lowWatermarks()));
    }

    static final ConfigResource TOPIC = new ConfigResource(Type.TOPIC, T);
    static final ConfigResource BROKER = new ConfigResource(Type.BROKER, "1");
    static final ConfigResource GROUP = new ConfigResource(Type.GROUP, "admin-group");
    static final ConfigResource METRICS = new ConfigResource(Type.CLIENT_METRICS, "admin-metrics");

    static String alter(ConfigResource resource, OpType op, String key, String value) {
        AlterConfigOp change = new AlterConfigOp(new ConfigEntry(key, value), op);
        return each(admin.incrementalAlterConfigs(Map.of(resource, List.of(change))).values());
    }

    static String configsOf(ConfigResource resource, String... keys) throws Exception {
        Config config = get(admin.describeConfigs(List.of(resource)).values().get(resource));
        Set<String> wanted = Set.of(keys);
        return config.entries().stream().filter(entry -> wanted.isEmpty() || wanted.contains(entry.name()))
            .map(entry -> entry.name() + "=" + entry.value() + "@" + entry.source() + ":" + entry.type()).sorted().toList().toString();
    }

    static void configs() throws Exception {
        tell("alter topic", () -> alter(TOPIC, OpType.SET, "segment.bytes", "1048576"));
        tell("alter topic, refused", () -> alter(TOPIC, OpType.SET, "segment.bytes", "x"));
        tell("alter topic, unknown key", () -> alter(TOPIC, OpType.SET, "no.such.key", "1"));
        tell("alter topic, append to no list", () -> alter(TOPIC, OpType.APPEND, "segment.bytes", "1"));
        tell("alter nowhere", () -> alter(new ConfigResource(Type.TOPIC, "nowhere"), OpType.SET, "segment.bytes", "1048576"));
        tell("alter broker", () -> alter(BROKER, OpType.SET, "log.cleaner.threads", "2"));
        tell("alter broker, read-only", () -> alter(BROKER, OpType.SET, "log.dirs", "/x"));
        tell("alter broker that is not there", () -> alter(new ConfigResource(Type.BROKER, "77"), OpType.SET, "log.cleaner.threads", "2"));
        tell("alter group", () -> alter(GROUP, OpType.SET, "consumer.session.timeout.ms", "50000"));
        tell("alter group, refused", () -> alter(GROUP, OpType.SET, "consumer.session.timeout.ms", "1"));
        tell("alter group, unknown key", () -> alter(GROUP, OpType.SET, "no.such.key", "1"));
        tell("alter client metrics", () -> alter(METRICS, OpType.SET, "metrics", "org.apache.kafka.producer."));
        tell("alter client metrics, interval", () -> alter(METRICS, OpType.SET, "interval.ms", "60000"));
        tell("alter client metrics, match", () -> alter(METRICS, OpType.SET, "match", "client_id=a.*"));
        tell("alter client metrics, interval refused", () -> alter(METRICS, OpType.SET, "interval.ms", "5"));
        tell("alter client metrics, match refused", () -> alter(METRICS, OpType.SET, "match", "a=b"));
        tell("alter client metrics, unknown key", () -> alter(METRICS, OpType.SET, "no.such.key", "1"));
        tell("alter client metrics, no name", () -> alter(new ConfigResource(Type.CLIENT_METRICS, ""), OpType.SET, "metrics", "a"));
        Thread.sleep(1000);
        tell("describe topic", () -> configsOf(TOPIC, "segment.bytes", "retention.ms", "cleanup.policy"));
        tell("describe broker", () -> configsOf(BROKER, "log.cleaner.threads"));
        tell("describe group", () -> configsOf(GROUP, "consumer.session.timeout.ms", "consumer.heartbeat.interval.ms"));
        tell("describe client metrics", () -> configsOf(METRICS));
        tell("describe client metrics that are not there", () -> configsOf(new ConfigResource(Type.CLIENT_METRICS, "none")));
        tell("describe nowhere", () -> configsOf(new ConfigResource(Type.TOPIC, "nowhere")));
        for (Type type : List.of(Type.TOPIC, Type.BROKER, Type.GROUP, Type.CLIENT_METRICS, Type.BROKER_LOGGER)) {
            tell("listConfigResources " + type, () -> get(admin.listConfigResources(Set.of(type),
                new ListConfigResourcesOptions()).all()).stream().map(ConfigResource::name).sorted().toList());
        }
        tell("delete client metrics", () -> alter(METRICS, OpType.DELETE, "metrics", "")
            + alter(METRICS, OpType.DELETE, "interval.ms", "") + alter(METRICS, OpType.DELETE, "match", ""));
        tell("delete broker's", () -> alter(BROKER, OpType.DELETE, "log.cleaner.threads", ""));
    }

    static String placed() throws Exception {
        List<String> lines = new ArrayList<>();
        get(admin.describeLogDirs(List.of(1)).descriptions().get(1)).forEach((path, dir) -> dir.replicaInfos().forEach(
            (partition, replica) -> {
                if (partition.topic().equals(T)) {
                    lines.add(partition + " size>0=" + (replica.size() > 0) + " lag=" + replica.offsetLag() + " future=" + replica.isFuture());
                }
            }));
        return lines.stream().sorted().toList().toString();
    }

    static void replicas() throws Exception {
        tell("describeLogDirs", AdminCalls::placed);
        tell("describeLogDirs, volumes", () -> get(admin.describeLogDirs(List.of(1)).descriptions().get(1)).values().stream()
            .map(dir -> "error=" + dir.error() + " total=" + (dir.totalBytes().getAsLong() > 0) + " usable="
                + (dir.usableBytes().getAsLong() > 0)).toList());
        TopicPartitionReplica replica = new TopicPartitionReplica(T, 0, 1);
        List<String> dirs = get(admin.describeLogDirs(List.of(1)).descriptions().get(1)).keySet().stream().sorted().toList();
        tell("alterReplicaLogDirs, refused", () -> each(admin.alterReplicaLogDirs(Map.of(replica, "/no/such/dir",
            new TopicPartitionReplica("nowhere", 7, 1), dirs.get(0))).values()));
        String at = get(admin.describeReplicaLogDirs(List.of(replica)).all()).get(replica).getCurrentReplicaLogDir();
        String other = dirs.stream().filter(dir -> !dir.equals(at)).findFirst().orElse(at);
        tell("alterReplicaLogDirs, where it is", () -> each(admin.alterReplicaLogDirs(Map.of(replica, at)).values()));
        tell("alterReplicaLogDirs", () -> each(admin.alterReplicaLogDirs(Map.of(replica, other)).values()));
        tell("alterReplicaLogDirs, its end", () -> {
            waitFor("the replica to be in its new directory", () -> {
                var now = get(admin.describeReplicaLogDirs(List.of(replica)).all()).get(replica);
                return other.equals(now.getCurrentReplicaLogDir()) && now.getFutureReplicaLogDir() == null;
            });
            return "moved";
        });
        tell("describeLogDirs after it", AdminCalls::placed);
        tell("listOffsets after it", () -> get(admin.listOffsets(Map.of(P0, OffsetSpec.latest())).partitionResult(P0)).offset());
        tell("listOffsets after it, earliest", () -> get(admin.listOffsets(Map.of(P0, OffsetSpec.earliest())).partitionResult(P0)).offset());
        tell("describeReplicaLogDirs, nowhere", () -> get(admin.describeReplicaLogDirs(
            List.of(new TopicPartitionReplica("nowhere", 7, 1))).all()).values());
        for (ElectionType type : ElectionType.values()) {
            tell("electLeaders " + type, () -> get(admin.electLeaders(type, Set.of(P0, NOWHERE)).partitions()).entrySet().stream()
                .map(entry -> entry.getKey() + "=" + entry.getValue().map(e -> e.getClass().getSimpleName()).orElse("done")).sorted().toList());
            tell("electLeaders of all, " + type, () -> get(admin.electLeaders(type, null).partitions()));
        }
        tell("alterPartitionReassignments, refused", () -> each(admin.alterPartitionReassignments(Map.of(
            P0, Optional.of(new NewPartitionReassignment(List.of(9))),
            NOWHERE, Optional.of(new NewPartitionReassignment(List.of(1))))).values()));
        tell("alterPartitionReassignments, same", () -> each(admin.alterPartitionReassignments(Map.of(
            P0, Optional.of(new NewPartitionReassignment(List.of(1))))).values()));
        tell("alterPartitionReassignments, cancel", () -> each(admin.alterPartitionReassignments(Map.of(P0, Optional.empty())).values()));
        tell("listPartitionReassignments", () -> get(admin.listPartitionReassignments().reassignments()));
    }

    static String update(String name, int level, FeatureUpdate.UpgradeType type) {
        return each(admin.updateFeatures(Map.of(name, new FeatureUpdate((short) level, type)),
            new UpdateFeaturesOptions()).values()).replaceAll("controller \\d+", "controller N");
    }

    static void cluster() {
        tell("describeCluster", () -> {
            DescribeClusterResult result = admin.describeCluster(new DescribeClusterOptions()
                .includeAuthorizedOperations(true).includeFencedBrokers(true));
            return get(result.nodes()).stream().map(node -> node.id() + " rack=" + node.rack() + " fenced=" + node.isFenced()).toList()
                + " controller=" + get(result.controller()).id() + " operations=" + sorted(get(result.authorizedOperations()))
                + " id=" + (get(result.clusterId()).length() == 22);
        });
        for (String feature : List.of("group.version", "eligible.leader.replicas.version", "transaction.version", "metadata.version",
                "kraft.version", "share.version", "streams.version")) {
            tell("describeFeatures " + feature, () -> {
                FeatureMetadata features = get(admin.describeFeatures().featureMetadata());
                return "finalized=" + features.finalizedFeatures().get(feature) + " supported=" + features.supportedFeatures().get(feature);
            });
        }
        tell("describeFeatures, epoch", () -> get(admin.describeFeatures().featureMetadata()).finalizedFeaturesEpoch().isPresent());
        tell("updateFeatures, same", () -> update("group.version", 1, FeatureUpdate.UpgradeType.UPGRADE));
        tell("updateFeatures, too high", () -> update("group.version", 9, FeatureUpdate.UpgradeType.UPGRADE));
        tell("updateFeatures, unknown", () -> update("no.such.feature", 1, FeatureUpdate.UpgradeType.UPGRADE));
        tell("updateFeatures, down", () -> update("group.version", 0, FeatureUpdate.UpgradeType.SAFE_DOWNGRADE));
        tell("describeFeatures, down", () -> {
            Thread.sleep(1000);
            return get(admin.describeFeatures().featureMetadata()).finalizedFeatures().get("group.version");
        });
        tell("updateFeatures, up", () -> update("group.version", 1, FeatureUpdate.UpgradeType.UPGRADE));
        tell("describeMetadataQuorum", () -> {
            QuorumInfo quorum = get(admin.describeMetadataQuorum().quorumInfo());
            return "leader=" + quorum.leaderId() + " epoch>0=" + (quorum.leaderEpoch() > 0) + " offset>0=" + (quorum.highWatermark() > 0)
                + " voters=" + quorum.voters().stream().map(voter -> voter.replicaId() + " end>0=" + (voter.logEndOffset() > 0)
                    + " fetched=" + voter.lastFetchTimestamp().isPresent()).toList()
                + " observers=" + quorum.observers().size() + " nodes=" + quorum.nodes().keySet();
        });
        tell("unregisterBroker that is not there", () -> get(admin.unregisterBroker(77).all()));
        tell("clientInstanceId", () -> admin.clientInstanceId(Duration.ofSeconds(5)) != null);
    }

    static Consumer<String, String> member(String group, String protocol) {
        Map<String, Object> properties = new HashMap<>(Map.of("bootstrap.servers", bootstrap, "group.id", group, "group.protocol",
            protocol, "auto.offset.reset", "earliest", "enable.auto.commit", "false", "client.id", "member"));
        Consumer<String, String> consumer = new KafkaConsumer<>(properties, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(T));
        return consumer;
    }

    static String described(ConsumerGroupDescription group) {
        return group.groupId() + " " + group.type() + " " + group.groupState() + " simple=" + group.isSimpleConsumerGroup() + " assignor="
            + group.partitionAssignor() + " operations=" + sorted(group.authorizedOperations()) + " epochs=" + group.groupEpoch().isPresent()
            + "," + group.targetAssignmentEpoch().isPresent() + " members=" + group.members().stream()
                .map(member -> member.clientId() + " " + member.groupInstanceId() + " "
                    + member.assignment().topicPartitions().stream().map(String::valueOf).sorted().toList()
                    + " target=" + member.targetAssignment().map(t -> t.topicPartitions().size())
                    + " epoch=" + member.memberEpoch().isPresent() + " upgraded=" + member.upgraded()).toList();
    }

    static void groups() throws Exception {
        for (String protocol : List.of("classic", "consumer")) {
            String group = "group-" + protocol;
            try (Consumer<String, String> consumer = member(group, protocol)) {
                int[] seen = {0};
                waitFor("records in " + group, () -> (seen[0] += consumer.poll(Duration.ofMillis(200)).count()) >= 7);
                consumer.commitSync(Map.of(P0, new OffsetAndMetadata(5, Optional.of(0), "a note")));
                tell(protocol + ": describeConsumerGroups", () -> described(get(admin.describeConsumerGroups(List.of(group)).all()).get(group)));
                tell(protocol + ": deleteConsumerGroups, in use", () -> each(admin.deleteConsumerGroups(List.of(group)).deletedGroups()));
                tell(protocol + ": deleteConsumerGroupOffsets, in use", () -> get(admin.deleteConsumerGroupOffsets(group, Set.of(P0)).partitionResult(P0)));
                tell(protocol + ": alterConsumerGroupOffsets, in use", () -> get(admin.alterConsumerGroupOffsets(group,
                    Map.of(P0, new OffsetAndMetadata(1))).all()));
                tell(protocol + ": describeClassicGroups", () -> {
                    ClassicGroupDescription classic = get(admin.describeClassicGroups(List.of(group)).all()).get(group);
                    return classic.protocol() + " " + classic.protocolData() + " " + classic.state() + " " + classic.members().size();
                });
                tell(protocol + ": removeMembersFromConsumerGroup, nobody", () -> get(admin.removeMembersFromConsumerGroup(group,
                    new RemoveMembersFromConsumerGroupOptions(Set.of(new MemberToRemove("nobody")))).all()));
                tell(protocol + ": removeMembersFromConsumerGroup, all", () -> get(admin.removeMembersFromConsumerGroup(group,
                    new RemoveMembersFromConsumerGroupOptions()).all()));
                tell(protocol + ": describeConsumerGroups, members removed", () -> get(admin.describeConsumerGroups(List.of(group))
                    .all()).get(group).members().size());
            }
            tell(protocol + ": listConsumerGroupOffsets", () -> get(admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata()));
        }
        waitFor("the groups to be empty", () -> get(admin.describeConsumerGroups(List.of("group-classic", "group-consumer")).all())
            .values().stream().allMatch(group -> group.groupState() == GroupState.EMPTY));
        tell("listGroups", () -> get(admin.listGroups().all()).stream().map(group -> group.groupId() + " " + group.type() + " "
            + group.protocol() + " " + group.groupState()).sorted().toList());
        tell("listGroups, classic", () -> get(admin.listGroups(new ListGroupsOptions().withTypes(Set.of(GroupType.CLASSIC))).all()).stream()
            .map(GroupListing::groupId).sorted().toList());
        tell("listGroups, stable", () -> get(admin.listGroups(new ListGroupsOptions().inGroupStates(Set.of(GroupState.STABLE))).all()));
        tell("describeConsumerGroups, nowhere", () -> each(admin.describeConsumerGroups(List.of("no-group")).describedGroups()));
        tell("describeConsumerGroups, empty", () -> described(get(admin.describeConsumerGroups(List.of("group-classic"),
            new DescribeConsumerGroupsOptions().includeAuthorizedOperations(true)).all()).get("group-classic")));
        tell("listConsumerGroupOffsets, nowhere", () -> get(admin.listConsumerGroupOffsets("no-group").partitionsToOffsetAndMetadata()));
        tell("alterConsumerGroupOffsets", () -> get(admin.alterConsumerGroupOffsets("group-classic",
            Map.of(P0, new OffsetAndMetadata(4, Optional.empty(), "moved"))).all()));
        tell("alterConsumerGroupOffsets, nowhere", () -> get(admin.alterConsumerGroupOffsets("group-classic",
            Map.of(NOWHERE, new OffsetAndMetadata(4))).partitionResult(NOWHERE)));
        tell("alterConsumerGroupOffsets, new group", () -> get(admin.alterConsumerGroupOffsets("group-new",
            Map.of(P0, new OffsetAndMetadata(2))).all()));
        tell("listConsumerGroupOffsets after it", () -> get(admin.listConsumerGroupOffsets("group-classic").partitionsToOffsetAndMetadata()));
        tell("deleteConsumerGroupOffsets", () -> get(admin.deleteConsumerGroupOffsets("group-classic", Set.of(P0)).partitionResult(P0)));
        tell("deleteConsumerGroupOffsets, nowhere", () -> get(admin.deleteConsumerGroupOffsets("no-group", Set.of(P0)).partitionResult(P0)));
        tell("removeMembersFromConsumerGroup", () -> get(admin.removeMembersFromConsumerGroup("group-classic",
            new RemoveMembersFromConsumerGroupOptions(Set.of(new MemberToRemove("nobody")))).all()));
        tell("deleteConsumerGroups", () -> each(admin.deleteConsumerGroups(List.of("group-classic", "group-consumer", "group-new", "no-group")).deletedGroups()));
    }

    static final String TRANSACTIONS = "admin-transactions";

    static Producer<String, String> transactional(String id) {
        Producer<String, String> producer = new KafkaProducer<>(Map.of("bootstrap.servers", bootstrap, "transactional.id", id,
            "transaction.timeout.ms", "50000"), new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        return producer;
    }

    static void begin(Producer<String, String> producer, int partition) throws Exception {
        producer.beginTransaction();
        producer.send(new ProducerRecord<>(TRANSACTIONS, partition, "k", "v")).get();
    }

    static TransactionDescription transaction(String id) throws Exception {
        return get(admin.describeTransactions(List.of(id)).description(id));
    }

    // Waits until the coordinator has written the markers.
    static TransactionDescription ended(String id) throws Exception {
        waitFor("the end of a transaction of " + id, () -> !Set.of(TransactionState.ONGOING, TransactionState.PREPARE_ABORT,
            TransactionState.PREPARE_COMMIT).contains(transaction(id).state()));
        return transaction(id);
    }

    static String described(TransactionDescription found) {
        return found.state() + " epoch=" + found.producerEpoch() + " timeout=" + found.transactionTimeoutMs() + " started="
            + found.transactionStartTimeMs().isPresent() + " topics=" + found.topicPartitions().stream()
                .map(TopicPartition::topic).sorted().toList();
    }

    static String listed(ListTransactionsOptions filter) {
        return outcome(() -> get(admin.listTransactions(filter).all()).stream()
            .map(found -> found.transactionalId() + " " + found.state()).sorted().toList());
    }

    static String fenced(String id) {
        return outcome(() -> "epoch=" + get(admin.fenceProducers(List.of(id), new FenceProducersOptions().timeoutMs(5000)).epochId(id)));
    }

    static String aborted(int partition, TransactionDescription of, int epoch, int coordinatorEpoch) {
        return outcome(() -> get(admin.abortTransaction(new AbortTransactionSpec(new TopicPartition(TRANSACTIONS, partition),
            of.producerId(), (short) epoch, coordinatorEpoch), new AbortTransactionOptions().timeoutMs(5000)).all())).replaceAll("producerId=\\d+", "producerId=N");
    }

    static String producersOf(int partition, DescribeProducersOptions options) {
        TopicPartition asked = new TopicPartition(TRANSACTIONS, partition);
        return outcome(() -> get(admin.describeProducers(List.of(asked), options).partitionResult(asked)).activeProducers().stream()
            .map(p -> "epoch=" + p.producerEpoch() + " sequence=" + p.lastSequence() + " coordinator=" + p.coordinatorEpoch()
                + " start=" + p.currentTransactionStartOffset()).toList());
    }

    static void transactions() throws Exception {
        tell("listTransactions, none", () -> listed(new ListTransactionsOptions()));
        tell("describeTransactions, no such ID", () -> each(Map.of("x", admin.describeTransactions(List.of("x")).description("x"))));
        get(admin.createTopics(List.of(new NewTopic(TRANSACTIONS, 5, (short) 1))).all());
        // The partition of each transaction is its place in this list.
        List<String> ids = List.of("empty", "ongoing", "committed", "aborted", "prepared");
        List<Producer<String, String>> producers = new ArrayList<>();
        get(admin.fenceProducers(ids).all());
        for (String id : ids) {
            producers.add(transactional(id));
            if (!id.equals("empty")) {
                begin(producers.get(producers.size() - 1), producers.size() - 1);
            }
        }
        producers.get(2).commitTransaction();
        producers.get(3).abortTransaction();
        ended("committed");
        ended("aborted");
        // A later coordinator has ended this transaction, so the partition refuses the marker of the earlier one.
        tell("abortTransaction", () -> aborted(4, transaction("prepared"), transaction("prepared").producerEpoch(), 1000));
        producers.get(4).commitTransaction();

        for (String id : ids) {
            int partition = ids.indexOf(id);
            tell("describeTransactions, " + id, () -> described(transaction(id)));
            tell("describeProducers, " + id, () -> producersOf(partition, new DescribeProducersOptions()));
        }
        tell("describeProducers, a replica", () -> producersOf(1, new DescribeProducersOptions().brokerId(1)));
        listTransactions();

        TransactionDescription ongoing = transaction("ongoing");
        tell("abortTransaction, old epoch", () -> aborted(1, ongoing, ongoing.producerEpoch() - 1, 0));
        tell("abortTransaction, old coordinator", () -> aborted(4, transaction("prepared"), transaction("prepared").producerEpoch(), 999));
        tell("abortTransaction, no such partition", () -> aborted(7, ongoing, ongoing.producerEpoch(), 0));
        for (String id : List.of("new", "empty", "ongoing", "committed", "aborted", "prepared")) {
            tell("fenceProducers, " + id, () -> fenced(id));
            tell("describeTransactions after fenceProducers, " + id, () -> described(transaction(id)));
        }
        tell("commit after fenceProducers", () -> {
            producers.get(1).commitTransaction();
            return "done";
        });
        terminateTransactions();
        for (Producer<String, String> producer : producers) {
            producer.close(Duration.ZERO);
        }
        transactionVersions();
        get(admin.deleteTopics(List.of(TRANSACTIONS)).all());
    }

    static void listTransactions() throws Exception {
        tell("listTransactions", () -> listed(new ListTransactionsOptions()));
        for (TransactionState state : TransactionState.values()) {
            tell("listTransactions, " + state, () -> listed(new ListTransactionsOptions().filterStates(List.of(state))));
        }
        long producer = transaction("ongoing").producerId();
        tell("listTransactions, a producer", () -> listed(new ListTransactionsOptions().filterProducerIds(List.of(producer))));
        tell("listTransactions, no such producer", () -> listed(new ListTransactionsOptions().filterProducerIds(List.of(-7L))));
        for (long duration : List.of(-1L, 0L, 3_600_000L)) {
            tell("listTransactions, longer than " + duration, () -> listed(new ListTransactionsOptions().filterOnDuration(duration)));
        }
        for (String pattern : List.of("", ".*ed", "ongo", "\\Qempty\\E", "(")) {
            tell("listTransactions, like " + pattern, () -> listed(new ListTransactionsOptions().filterOnTransactionalIdPattern(pattern)));
        }
        tell("listTransactions, all filters", () -> listed(new ListTransactionsOptions().filterStates(List.of(TransactionState.ONGOING))
            .filterProducerIds(List.of(producer)).filterOnDuration(0).filterOnTransactionalIdPattern("on.*")));
    }

    static void terminateTransactions() throws Exception {
        tell("forceTerminateTransaction, no such ID", () -> get(admin.forceTerminateTransaction("nobody").result()));
        try (Producer<String, String> producer = transactional("terminated");
                Consumer<String, String> consumer = member("transaction-group", "classic")) {
            begin(producer, 0);
            producer.sendOffsetsToTransaction(Map.of(P0, new OffsetAndMetadata(5)), consumer.groupMetadata());
            tell("describeTransactions, offsets", () -> described(transaction("terminated")));
            tell("listConsumerGroupOffsets, uncommitted", () -> get(admin.listConsumerGroupOffsets("transaction-group").partitionsToOffsetAndMetadata()));
            tell("forceTerminateTransaction", () -> get(admin.forceTerminateTransaction("terminated").result()));
            tell("describeTransactions after forceTerminateTransaction", () -> described(ended("terminated")));
            tell("listConsumerGroupOffsets, aborted", () -> get(admin.listConsumerGroupOffsets("transaction-group").partitionsToOffsetAndMetadata()));
            tell("forceTerminateTransaction again", () -> get(admin.forceTerminateTransaction("terminated").result()));
            tell("commit after forceTerminateTransaction", () -> {
                producer.commitTransaction();
                return "done";
            });
        }
    }

    static void transactionVersions() throws Exception {
        tell("updateFeatures, transaction.version too high", () -> update("transaction.version", 3, FeatureUpdate.UpgradeType.UPGRADE));
        tell("updateFeatures, transaction.version down as an upgrade", () -> update("transaction.version", 1, FeatureUpdate.UpgradeType.UPGRADE));
        for (int level : List.of(1, 0, 2)) {
            try (Producer<String, String> older = transactional("older-" + level)) {
                begin(older, 0);
                tell("updateFeatures, transaction.version " + level, () -> update("transaction.version", level,
                    level == 2 ? FeatureUpdate.UpgradeType.UPGRADE : FeatureUpdate.UpgradeType.SAFE_DOWNGRADE));
                waitFor("the new transaction.version", () -> {
                    FinalizedVersionRange found = get(admin.describeFeatures().featureMetadata()).finalizedFeatures().get("transaction.version");
                    return (found == null ? 0 : found.maxVersionLevel()) == level;
                });
                tell("an older producer with transaction.version " + level, () -> {
                    older.commitTransaction();
                    begin(older, 0);
                    older.commitTransaction();
                    return ended("older-" + level).state();
                });
            }
            tell("a new producer with transaction.version " + level, () -> {
                try (Producer<String, String> producer = transactional("newer-" + level)) {
                    begin(producer, 0);
                    producer.commitTransaction();
                    begin(producer, 0);
                    producer.abortTransaction();
                    return described(ended("newer-" + level));
                }
            });
        }
    }

    // Features that a Kafka needs configuration for: ACLs, quotas, credentials.
    static void notForEveryone() throws Exception {
        tell("describeAcls", () -> get(admin.describeAcls(AclBindingFilter.ANY).values()));
        tell("createAcls", () -> each(admin.createAcls(List.of(new AclBinding(new ResourcePattern(ResourceType.TOPIC, "x", PatternType.LITERAL),
            new AccessControlEntry("User:a", "*", AclOperation.READ, AclPermissionType.ALLOW)))).values()));
        tell("deleteAcls", () -> get(admin.deleteAcls(List.of(AclBindingFilter.ANY)).all()));
        ClientQuotaEntity entity = new ClientQuotaEntity(Map.of("client-id", "c"));
        tell("alterClientQuotas", () -> each(admin.alterClientQuotas(List.of(new ClientQuotaAlteration(entity,
            List.of(new ClientQuotaAlteration.Op("producer_byte_rate", 1e9))))).values()));
        tell("alterClientQuotas, refused", () -> each(admin.alterClientQuotas(List.of(new ClientQuotaAlteration(entity,
            List.of(new ClientQuotaAlteration.Op("no_such_quota", 1.0))))).values()));
        // The controller has the quotas before the broker that answers.
        waitFor("the quotas", () -> !get(admin.describeClientQuotas(ClientQuotaFilter.all()).entities()).isEmpty());
        tell("describeClientQuotas", () -> get(admin.describeClientQuotas(ClientQuotaFilter.all()).entities()));
        tell("describeUserScramCredentials", () -> get(admin.describeUserScramCredentials().all()));
        tell("describeDelegationToken", () -> get(admin.describeDelegationToken().delegationTokens()));
        tell("describeShareGroups", () -> each(admin.describeShareGroups(List.of("x")).describedGroups()));
        tell("describeStreamsGroups", () -> each(admin.describeStreamsGroups(List.of("x")).describedGroups()));
        tell("addRaftVoter", () -> get(admin.addRaftVoter(9, Uuid.ZERO_UUID, Set.of(new RaftVoterEndpoint("X", "localhost", 1))).all()));
        tell("removeRaftVoter", () -> get(admin.removeRaftVoter(9, Uuid.ZERO_UUID).all()));
    }

    static String listed(GroupType type) throws Exception {
        return get(admin.listGroups(new ListGroupsOptions().withTypes(Set.of(type))).all()).stream()
            .map(group -> group.groupId() + " " + group.type() + " " + group.protocol() + " " + group.groupState()).sorted().toList().toString();
    }

    static String shareGroup(String id) throws Exception {
        ShareGroupDescription group = get(admin.describeShareGroups(List.of(id),
            new DescribeShareGroupsOptions().includeAuthorizedOperations(true)).all()).get(id);
        return group.groupState() + " operations=" + sorted(group.authorizedOperations()) + " " + group.members().stream()
            .map(member -> member.clientId() + " " + member.host() + " " + sorted(member.assignment().topicPartitions())).toList();
    }

    static String shareOffsets(String group, TopicPartition... partitions) throws Exception {
        var spec = new ListShareGroupOffsetsSpec().topicPartitions(partitions.length == 0 ? null : List.of(partitions));
        return get(admin.listShareGroupOffsets(Map.of(group, spec)).partitionsToOffsetInfo(group)).entrySet().stream()
            .map(entry -> entry.getKey() + "=" + (entry.getValue() == null ? null
                : entry.getValue().startOffset() + " lag=" + entry.getValue().lag())).sorted().toList().toString();
    }

    static void shareGroups() throws Exception {
        TopicPartition first = new TopicPartition("jobs", 0), beyond = new TopicPartition("jobs", 9);
        ConfigResource configs = new ConfigResource(Type.GROUP, "queue");
        get(admin.createTopics(List.of(new NewTopic("jobs", 1, (short) 1))).all());
        try (Producer<String, String> producer = new KafkaProducer<>(Map.<String, Object>of("bootstrap.servers", bootstrap),
                new StringSerializer(), new StringSerializer())) {
            for (int job = 0; job < 5; job++) {
                producer.send(new ProducerRecord<>("jobs", "job " + job));
            }
        }
        for (String setting : List.of("share.auto.offset.reset=earliest", "share.auto.offset.reset=soon", "share.delivery.count.limit=11",
                "share.record.lock.duration.ms=20000", "share.isolation.level=all", "streams.num.standby.replicas=3",
                "streams.task.offset.interval.ms=1", "errors.deadletterqueue.topic.name=__dead")) {
            tell("alter group, " + setting, () -> alter(configs, OpType.SET, setting.split("=")[0], setting.split("=")[1]));
        }
        waitFor("the configs", () -> configsOf(configs, "share.record.lock.duration.ms").contains("20000"));
        for (ConfigEntry entry : get(admin.describeConfigs(List.of(configs)).all()).get(configs).entries()) {
            tell("group config " + entry.name(), () -> entry.value() + "@" + entry.source() + ":" + entry.type());
        }
        try (ShareConsumer<String, String> consumer = new KafkaShareConsumer<>(Map.<String, Object>of("bootstrap.servers", bootstrap,
                "group.id", "queue", "client.id", "member"), new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("jobs"));
            int[] seen = {0};
            waitFor("the jobs", () -> (seen[0] += consumer.poll(Duration.ofMillis(200)).count()) >= 5);
            consumer.commitSync();
            tell("share: describeShareGroups", () -> shareGroup("queue"));
            tell("share: listGroups", () -> listed(GroupType.SHARE));
            // Kafka's start offset may still be the one before the acknowledgement; its lag is not affected.
            tell("share: listShareGroupOffsets", () -> shareOffsets("queue").replaceAll("=\\d+ lag", " lag"));
            tell("share: alterShareGroupOffsets, in use", () -> get(admin.alterShareGroupOffsets("queue", Map.of(first, 1L)).all()));
            tell("share: deleteShareGroupOffsets, in use", () -> get(admin.deleteShareGroupOffsets("queue", Set.of("jobs")).all()));
            tell("share: deleteShareGroups, in use", () -> each(admin.deleteShareGroups(List.of("queue")).deletedGroups()));
        }
        waitFor("the share group to be empty", () -> shareGroup("queue").startsWith("Empty"));
        tell("share: describeConsumerGroups", () -> each(admin.describeConsumerGroups(List.of("queue")).describedGroups()));
        tell("share: describeStreamsGroups", () -> each(admin.describeStreamsGroups(List.of("queue")).describedGroups()));
        tell("share: listConsumerGroupOffsets", () -> get(admin.listConsumerGroupOffsets("queue").partitionsToOffsetAndMetadata()));
        tell("share: alterConsumerGroupOffsets", () -> get(admin.alterConsumerGroupOffsets("queue", Map.of(first, new OffsetAndMetadata(1))).all()));
        tell("share: alterShareGroupOffsets", () -> get(admin.alterShareGroupOffsets("queue", Map.of(first, 2L)).all()));
        tell("share: listShareGroupOffsets after it", () -> shareOffsets("queue", first, NOWHERE));
        for (TopicPartition missing : List.of(NOWHERE, beyond)) {
            tell("share: alterShareGroupOffsets, " + missing, () -> get(admin.alterShareGroupOffsets("queue",
                Map.of(first, 2L, missing, 1L)).partitionResult(missing)));
        }
        tell("share: alterShareGroupOffsets, new group", () -> get(admin.alterShareGroupOffsets("queue-new", Map.of(first, 1L)).all()));
        tell("share: the new group", () -> shareGroup("queue-new") + shareOffsets("queue-new"));
        tell("share: alterShareGroupOffsets, another type", () -> get(admin.alterShareGroupOffsets("transaction-group", Map.of(first, 1L)).all()));
        for (String topic : List.of("nowhere", T, "jobs")) {
            tell("share: deleteShareGroupOffsets, " + topic, () -> get(admin.deleteShareGroupOffsets("queue", Set.of(topic)).topicResult(topic)));
        }
        tell("share: listShareGroupOffsets, deleted", () -> shareOffsets("queue") + shareOffsets("queue", first));
        tell("share: deleteShareGroupOffsets, no group", () -> get(admin.deleteShareGroupOffsets("no-group", Set.of("jobs")).all()));
        tell("share: listShareGroupOffsets, no group", () -> shareOffsets("no-group"));
        tell("share: deleteShareGroups", () -> each(admin.deleteShareGroups(List.of("queue", "queue-new", "no-group")).deletedGroups()));
        tell("share: after the deletion", () -> listed(GroupType.SHARE) + shareOffsets("queue-new", first));
    }

    // Kafka Streams is not among the tools' libraries, so this program sends a member's heartbeats itself.
    static StreamsGroupHeartbeatResponseData send(StreamsGroupHeartbeatRequestData request) throws Exception {
        return (StreamsGroupHeartbeatResponseData) send(new StreamsGroupHeartbeatRequest.Builder(request).build((short) 1));
    }

    static ApiMessage send(AbstractRequest request) throws Exception {
        RequestHeader header = new RequestHeader(request.apiKey(), request.version(), "member", 1);
        ByteBuffer body = request.serializeWithHeader(header);
        try (Socket socket = new Socket(bootstrap.split(":")[0], Integer.parseInt(bootstrap.split(":")[1]))) {
            socket.getOutputStream().write(ByteBuffer.allocate(4 + body.remaining()).putInt(body.remaining()).put(body).array());
            DataInputStream in = new DataInputStream(socket.getInputStream());
            return AbstractResponse.parseResponse(ByteBuffer.wrap(in.readNBytes(in.readInt())), header).data();
        }
    }

    static String answer(StreamsGroupHeartbeatRequestData request) throws Exception {
        StreamsGroupHeartbeatResponseData response = send(request);
        return response.errorCode() != 0 ? response.errorCode() + " " + response.errorMessage()
            : response.setMemberEpoch(Integer.signum(response.memberEpoch())).setEndpointInformationEpoch(0).setPartitionsByUserEndpoint(null).toString();
    }

    // A word count: the words of `source` are repartitioned, and counted in a store.
    static StreamsGroupHeartbeatRequestData joining(String group, String source) {
        TopicInfo counts = new TopicInfo().setName(group + "-changelog").setReplicationFactor((short) 1)
            .setTopicConfigs(List.of(new KeyValue().setKey("cleanup.policy").setValue("compact")));
        Topology topology = new Topology().setSubtopologies(List.of(
            new Subtopology().setSubtopologyId("0").setSourceTopics(List.of(source)).setRepartitionSinkTopics(List.of(group + "-words")),
            new Subtopology().setSubtopologyId("1").setRepartitionSourceTopics(List.of(new TopicInfo().setName(group + "-words")))
                .setStateChangelogTopics(List.of(counts))));
        return new StreamsGroupHeartbeatRequestData().setGroupId(group).setMemberId("m").setRebalanceTimeoutMs(60000).setTopology(topology)
            .setProcessId("p").setUserEndpoint(new StreamsGroupHeartbeatRequestData.Endpoint().setHost("here").setPort(80))
            .setClientTags(List.of(new KeyValue().setKey("zone").setValue("a")))
            .setActiveTasks(List.of()).setStandbyTasks(List.of()).setWarmupTasks(List.of());
    }

    static StreamsGroupHeartbeatRequestData staying(String group, int epoch) {
        return new StreamsGroupHeartbeatRequestData().setGroupId(group).setMemberId("m").setMemberEpoch(epoch);
    }

    static String streamsGroup(String id) throws Exception {
        StreamsGroupDescription group = get(admin.describeStreamsGroups(List.of(id),
            new DescribeStreamsGroupsOptions().includeAuthorizedOperations(true)).all()).get(id);
        return group.groupState() + " operations=" + sorted(group.authorizedOperations()) + " " + group.subtopologies() + " "
            + group.members().toString().replaceAll("memberEpoch=\\d+", "");
    }

    static void streamsGroups() throws Exception {
        for (String group : List.of("counter", "waiting")) {
            ConfigResource configs = new ConfigResource(Type.GROUP, group);
            alter(configs, OpType.SET, "streams.initial.rebalance.delay.ms", "0");
            alter(configs, OpType.SET, "streams.assignment.interval.ms", "0");
            waitFor("the configs", () -> configsOf(configs, "streams.assignment.interval.ms").contains("=0@"));
        }
        // With an endpoint, Kafka answers UNKNOWN_SERVER_ERROR here.
        tell("streams: join, no source topic", () -> answer(joining("waiting", "nowhere").setUserEndpoint(null)));
        tell("streams: describeStreamsGroups, not ready", () -> streamsGroup("waiting"));
        tell("streams: join, internal topic", () -> answer(joining("refused", "__consumer_offsets")));
        tell("streams: join, no topology", () -> answer(joining("refused", T).setTopology(null)));
        tell("streams: heartbeat, no group", () -> answer(staying("refused", 1)));
        tell("streams: join", () -> answer(joining("counter", T)));
        int[] epoch = {send(joining("counter", T)).memberEpoch()};
        waitFor("the tasks", () -> (epoch[0] = send(staying("counter", epoch[0])).memberEpoch()) > 0 && streamsGroup("counter").startsWith("Stable"));
        tell("streams: join again", () -> answer(joining("counter", T)));
        tell("streams: endpoints", () -> send(staying("counter", epoch[0]).setEndpointInformationEpoch(-1)).partitionsByUserEndpoint().stream()
            .map(entry -> entry.userEndpoint() + " " + sorted(entry.activePartitions()) + " " + sorted(entry.standbyPartitions())).toList());
        tell("streams: a description of the topology", () -> send(new StreamsGroupTopologyDescriptionUpdateRequest.Builder(
            new StreamsGroupTopologyDescriptionUpdateRequestData().setGroupId("counter").setMemberId("m")).build((short) 0)));
        tell("streams: describeStreamsGroups", () -> streamsGroup("counter"));
        tell("streams: the changelog", () -> described(get(admin.describeTopics(List.of("counter-changelog")).allTopicNames())
            .get("counter-changelog")) + configsOf(new ConfigResource(Type.TOPIC, "counter-changelog"), "cleanup.policy"));
        tell("streams: listGroups", () -> listed(GroupType.STREAMS));
        tell("streams: join, another topology", () -> answer(joining("counter", "jobs").setMemberId("n")));
        tell("streams: heartbeat, unknown member", () -> answer(staying("counter", 1).setMemberId("n")));
        tell("streams: heartbeat, unknown task", () -> answer(staying("counter", epoch[0]).setStandbyTasks(List.of()).setWarmupTasks(List.of())
            .setActiveTasks(List.of(new TaskIds().setSubtopologyId("1").setPartitions(List.of(7))))));
        tell("streams: deleteStreamsGroups, in use", () -> each(admin.deleteStreamsGroups(List.of("counter")).deletedGroups()));
        tell("streams: alterStreamsGroupOffsets, in use", () -> get(admin.alterStreamsGroupOffsets("counter", Map.of(P0, new OffsetAndMetadata(3))).all()));
        tell("streams: deleteStreamsGroupOffsets, in use", () -> get(admin.deleteStreamsGroupOffsets("counter", Set.of(P0)).partitionResult(P0)));
        tell("streams: describeShareGroups", () -> each(admin.describeShareGroups(List.of("counter")).describedGroups()));
        tell("streams: leave", () -> answer(staying("counter", -1)));
        tell("streams: alterStreamsGroupOffsets", () -> get(admin.alterStreamsGroupOffsets("counter", Map.of(P0, new OffsetAndMetadata(3))).all()));
        tell("streams: listStreamsGroupOffsets", () -> get(admin.listStreamsGroupOffsets(Map.of("counter", new ListStreamsGroupOffsetsSpec())).all()));
        tell("streams: deleteStreamsGroupOffsets", () -> get(admin.deleteStreamsGroupOffsets("counter", Set.of(P0)).partitionResult(P0)));
        tell("streams: describeStreamsGroups, empty", () -> streamsGroup("counter"));
        tell("streams: deleteStreamsGroups", () -> each(admin.deleteStreamsGroups(List.of("counter")).deletedGroups()) + listed(GroupType.STREAMS));
    }

    static void end() {
        tell("deleteTopics", () -> get(admin.deleteTopics(List.of(T)).all()));
        tell("deleteTopics, refused", () -> each(admin.deleteTopics(List.of("nowhere")).topicNameValues()));
        tell("deleteTopics, id", () -> each(admin.deleteTopics(TopicCollection.ofTopicIds(List.of(new Uuid(7, 7)))).topicIdValues()));
    }

    // Lines of ALLOWED: call, reason; separated by tabs. Each difference must occur unless its call ends with "?".
    static boolean compare(Path kafka, Path ottla, Path allowed) throws Exception {
        Map<String, String> theirs = read(kafka);
        Map<String, String> ours = read(ottla);
        Map<String, String> reasons = new TreeMap<>();
        for (String line : Files.readAllLines(allowed)) {
            if (!line.isBlank() && !line.startsWith("#")) {
                String[] fields = line.split("\t+", 2);
                if (fields.length < 2 || fields[1].isBlank()) {
                    throw new IllegalStateException(allowed + ": a line has no reason: " + line);
                }
                reasons.put(fields[0], fields[1]);
            }
        }
        Set<String> names = new TreeSet<>(theirs.keySet());
        names.addAll(ours.keySet());
        int equal = 0, explained = 0, refused = 0;
        for (String name : names) {
            String optional = name + "?";
            if (Objects.equals(theirs.get(name), ours.get(name))) {
                equal++;
                if (reasons.containsKey(name)) {
                    refused++;
                    System.out.println("allowed difference that does not occur: " + name);
                }
            } else if (reasons.containsKey(name) || reasons.containsKey(optional)) {
                explained++;
            } else {
                refused++;
                System.out.println(name + "\n    Kafka: " + theirs.get(name) + "\n    Ottla: " + ours.get(name));
            }
        }
        System.out.printf("%d calls equal, %d allowed differences, %d not allowed%n", equal, explained, refused);
        return refused == 0;
    }

    static Map<String, String> read(Path path) throws Exception {
        try (Stream<String> lines = Files.lines(path)) {
            return lines.map(line -> line.split("\t", 2)).filter(line -> line.length == 2)
                .collect(Collectors.toMap(line -> line[0], line -> line[1], (a, b) -> b, TreeMap::new));
        }
    }
}
