// Prints what the users "none", "some" and "all" get from a new cluster with one broker: a line for each call, with its
// name, a tab, and its result. The argument is a file with the client properties of a super user.
//
// Each user has topics, groups and transactional IDs of its own, named USER-KIND. The user "some" may describe the
// cluster, and has on each kind the rights in KINDS. The user "all" has its rights from ACLs, and is no super user.

import static org.apache.kafka.common.acl.AclOperation.*;

import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.acl.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.AuthorizationException;
import org.apache.kafka.common.quota.*;
import org.apache.kafka.common.resource.*;
import org.apache.kafka.common.serialization.*;

public class Rights extends Logins {
    static final Map<String, List<AclOperation>> KINDS = new TreeMap<>(Map.of("hidden", List.of(), "seen", List.of(DESCRIBE),
        "used", List.of(READ, WRITE), "managed", List.of(CREATE, DELETE, ALTER, ALTER_CONFIGS)));
    static final List<ResourceType> NAMED = List.of(ResourceType.TOPIC, ResourceType.GROUP, ResourceType.TRANSACTIONAL_ID);

    final String user;
    final Admin admin;

    Rights(String user) {
        this.user = user;
        admin = Admin.create(login(user));
    }

    public static void main(String[] args) throws Exception {
        open(args[0]);
        grant();
        for (String user : List.of("none", "some", "all")) {
            prepare(user);
            Rights rights = new Rights(user);
            rights.cluster();
            rights.topics();
            rights.clients();
            rights.groups();
            rights.transactions();
            rights.deletions();
            rights.admin.close();
        }
        SecurityCalls.acls();
        SecurityCalls.users();
        SecurityCalls.tokens();
        root.close();
    }

    static void grant() throws Exception {
        List<AclBinding> acls = new ArrayList<>();
        for (ResourceType type : NAMED) {
            acls.add(acl("all", ALL, type, "*", PatternType.LITERAL));
            KINDS.forEach((kind, operations) -> operations.forEach(
                operation -> acls.add(acl("some", operation, type, "some-" + kind, PatternType.PREFIXED))));
        }
        acls.add(acl("all", ALL, ResourceType.USER, "*", PatternType.LITERAL));
        acls.add(acl("all", ALL, ResourceType.CLUSTER, "kafka-cluster", PatternType.LITERAL));
        acls.add(acl("some", DESCRIBE, ResourceType.CLUSTER, "kafka-cluster", PatternType.LITERAL));
        get(root.createAcls(acls).all());
    }

    // Each topic gets a record, and each group an offset in the topics "used" and "hidden".
    static void prepare(String user) throws Exception {
        List<String> names = KINDS.keySet().stream().map(kind -> user + "-" + kind).toList();
        get(root.createTopics(names.stream().map(name -> new NewTopic(name, 1, (short) 1)).toList()).all());
        createUser(user);
        try (Producer<String, String> producer = producer(administrator, Map.of())) {
            for (String name : names) {
                producer.send(new ProducerRecord<>(name, 0, "k", "v")).get();
                get(root.alterConsumerGroupOffsets(name, Map.of(first(user + "-used"), new OffsetAndMetadata(0),
                    first(user + "-hidden"), new OffsetAndMetadata(0))).all());
            }
        }
        get(root.fenceProducers(names).all());
    }

    static <T> T get(KafkaFuture<T> future) throws Exception {
        return AdminCalls.get(future);
    }

    static TopicPartition first(String topic) {
        return new TopicPartition(topic, 0);
    }

    static Producer<String, String> producer(Properties login, Map<String, String> more) {
        Properties properties = (Properties) login.clone();
        properties.putAll(more);
        return new KafkaProducer<>(properties, new StringSerializer(), new StringSerializer());
    }

    interface NamedCall {
        Object make(String name) throws Exception;
    }

    void once(String title, AdminCalls.Call call) {
        tell(user + ": " + title, call);
    }

    void each(String title, NamedCall call) {
        KINDS.keySet().forEach(kind -> once(title + ", " + kind, () -> call.make(user + "-" + kind)));
    }

    // Also with names that do not exist: the answer for a forbidden name must not tell.
    void eachAndMissing(String title, NamedCall call) {
        each(title, call);
        each(title + ", missing", name -> call.make(name + "-missing"));
    }

    Object describeConfigs(ConfigResource.Type type, String name) throws Exception {
        return get(admin.describeConfigs(List.of(new ConfigResource(type, name))).all()).size();
    }

    Object alterConfig(ConfigResource.Type type, String name, String key, String value) {
        return admin.incrementalAlterConfigs(Map.of(new ConfigResource(type, name),
            List.of(new AlterConfigOp(new ConfigEntry(key, value), AlterConfigOp.OpType.SET)))).all();
    }

    void cluster() {
        once("describeCluster", () -> {
            var result = admin.describeCluster(new DescribeClusterOptions().includeAuthorizedOperations(true));
            return get(result.nodes()).size() + " " + sorted(get(result.authorizedOperations()));
        });
        once("describeFeatures", () -> get(admin.describeFeatures().featureMetadata()).finalizedFeatures().get("group.version"));
        once("updateFeatures", () -> admin.updateFeatures(Map.of("group.version",
            new FeatureUpdate((short) 1, FeatureUpdate.UpgradeType.UPGRADE)), new UpdateFeaturesOptions()).all());
        once("describeMetadataQuorum", () -> get(admin.describeMetadataQuorum().quorumInfo()).leaderId());
        once("unregisterBroker", () -> admin.unregisterBroker(77).all());
        once("describeLogDirs", () -> get(admin.describeLogDirs(List.of(1)).allDescriptions()).get(1).size());
        once("alterReplicaLogDirs", () -> admin.alterReplicaLogDirs(
            Map.of(new TopicPartitionReplica(user + "-used", 0, 1), "/no/such/dir")).all());
        once("electLeaders", () -> get(admin.electLeaders(ElectionType.PREFERRED, Set.of(first(user + "-used"))).partitions())
            .values().stream().map(error -> error.map(Object::getClass)).toList());
        once("alterPartitionReassignments", () -> admin.alterPartitionReassignments(
            Map.of(first(user + "-used"), Optional.of(new NewPartitionReassignment(List.of(1))))).all());
        once("listPartitionReassignments", () -> admin.listPartitionReassignments().reassignments());
        once("describeConfigs of a broker", () -> describeConfigs(ConfigResource.Type.BROKER, "1"));
        once("describeConfigs of loggers", () -> describeConfigs(ConfigResource.Type.BROKER_LOGGER, "1"));
        once("describeConfigs of client metrics", () -> describeConfigs(ConfigResource.Type.CLIENT_METRICS, "m"));
        once("alter a broker", () -> alterConfig(ConfigResource.Type.BROKER, "1", "log.cleaner.threads", "2"));
        once("alter all brokers", () -> alterConfig(ConfigResource.Type.BROKER, "", "log.cleaner.threads", "2"));
        once("alter client metrics", () -> alterConfig(ConfigResource.Type.CLIENT_METRICS, "m", "interval.ms", "60000"));
        once("listConfigResources", () -> sorted(get(admin.listConfigResources(Set.of(ConfigResource.Type.BROKER),
            new ListConfigResourcesOptions()).all())));
        once("describeClientQuotas", () -> admin.describeClientQuotas(ClientQuotaFilter.all()).entities());
        once("alterClientQuotas", () -> admin.alterClientQuotas(List.of(new ClientQuotaAlteration(
            new ClientQuotaEntity(Map.of("user", "other")), List.of(new ClientQuotaAlteration.Op("producer_byte_rate", 1e9))))).all());
        AclBinding other = acl("other", READ, ResourceType.TOPIC, "other", PatternType.LITERAL);
        once("describeAcls", () -> get(admin.describeAcls(AclBindingFilter.ANY).values()).size());
        once("createAcls", () -> admin.createAcls(List.of(other)).all());
        once("deleteAcls", () -> admin.deleteAcls(List.of(other.toFilter())).all());
        once("describeUserScramCredentials", () -> admin.describeUserScramCredentials(List.of(user)).all());
        once("alterUserScramCredentials", () -> admin.alterUserScramCredentials(
            List.of(credential("other", ScramMechanism.SCRAM_SHA_256, 4096))).all());
    }

    void topics() {
        once("listTopics", () -> sorted(get(admin.listTopics(new ListTopicsOptions().listInternal(true)).names())));
        DescribeTopicsOptions withOperations = new DescribeTopicsOptions().includeAuthorizedOperations(true);
        eachAndMissing("describeTopics", name -> sorted(get(admin.describeTopics(List.of(name), withOperations)
            .allTopicNames()).get(name).authorizedOperations()));
        each("describeTopics by ID", name -> get(admin.describeTopics(idOf(name), withOperations).allTopicIds()).values()
            .stream().map(topic -> topic.name() + " " + sorted(topic.authorizedOperations())).toList());
        each("createTopics", name -> admin.createTopics(List.of(new NewTopic(name + "-new", 1, (short) 1))).numPartitions(name + "-new"));
        each("createTopics again", name -> admin.createTopics(List.of(new NewTopic(name, 1, (short) 1))).all());
        eachAndMissing("createPartitions", name -> admin.createPartitions(Map.of(name, NewPartitions.increaseTo(2)),
            new CreatePartitionsOptions().validateOnly(true)).all());
        eachAndMissing("describeConfigs of a topic", name -> describeConfigs(ConfigResource.Type.TOPIC, name));
        eachAndMissing("alter a topic", name -> alterConfig(ConfigResource.Type.TOPIC, name, "retention.ms", "-1"));
        each("listOffsets", name -> get(admin.listOffsets(Map.of(first(name), OffsetSpec.latest())).partitionResult(first(name))).offset());
        each("describeProducers", name -> get(admin.describeProducers(List.of(first(name))).partitionResult(first(name)))
            .activeProducers().size());
    }

    static TopicCollection idOf(String topic) throws Exception {
        return TopicCollection.ofTopicIds(List.of(get(root.describeTopics(List.of(topic)).allTopicNames()).get(topic).topicId()));
    }

    void clients() {
        String used = user + "-used";
        for (String idempotent : List.of("true", "false")) {
            each("produce, idempotent " + idempotent, name -> produce(name, idempotent));
        }
        each("produce to a new topic", name -> produce(name + "-automatic", "false"));
        for (String protocol : List.of("classic", "consumer")) {
            each("consume a topic, " + protocol, name -> consume(name, used + "-" + protocol + name, protocol));
            each("consume in a group, " + protocol, name -> consume(used, name + "-" + protocol, protocol));
        }
        each("transaction with an ID", name -> transact(name, used, used, used));
        each("transaction on a topic", name -> transact(used, name, used, used));
        each("transaction for a group", name -> transact(used, used, name, used));
        each("transaction with offsets of a topic", name -> transact(used, used, used, name));
    }

    Object produce(String topic, String idempotent) throws Exception {
        try (Producer<String, String> producer = producer(login(user), Map.of("enable.idempotence", idempotent))) {
            return producer.send(new ProducerRecord<>(topic, 0, "k", "v")).get().offset();
        }
    }

    Object consume(String topic, String group, String protocol) throws Exception {
        Properties properties = login(user);
        properties.putAll(Map.of("group.id", group, "group.protocol", protocol, "auto.offset.reset", "earliest",
            "enable.auto.commit", "false", "max.poll.records", "1", "fetch.max.wait.ms", "20"));
        Consumer<String, String> consumer = new KafkaConsumer<>(properties, new StringDeserializer(), new StringDeserializer());
        try {
            consumer.subscribe(List.of(topic));
            AdminCalls.waitFor("a record", () -> !consumer.poll(Duration.ofMillis(200)).isEmpty());
            consumer.commitSync();
            return consumer.committed(Set.of(first(topic))).get(first(topic)).offset();
        } catch (AuthorizationException denied) {
            // With neither right, the requests for the topic and for the group race.
            return user.equals("none") ? "denied" : denied.getClass().getSimpleName();
        } finally {
            outcome(() -> {
                consumer.close(CloseOptions.timeout(Duration.ofSeconds(2)));
                return null;
            });
        }
    }

    // The result names the step that fails.
    @SuppressWarnings("removal")
    Object transact(String id, String topic, String group, String source) {
        Producer<String, String> producer = producer(login(user), Map.of("transactional.id", id));
        String[] step = {"init"};
        String result = outcome(() -> {
            producer.initTransactions();
            producer.beginTransaction();
            step[0] = "send";
            producer.send(new ProducerRecord<>(topic, 0, "k", "v")).get();
            step[0] = "offsets";
            producer.sendOffsetsToTransaction(Map.of(first(source), new OffsetAndMetadata(1)), new ConsumerGroupMetadata(group));
            step[0] = "commit";
            producer.commitTransaction();
            return null;
        });
        producer.close(Duration.ZERO);
        return step[0] + " " + result;
    }

    void groups() {
        TopicPartition used = first(user + "-used");
        once("listGroups", () -> sorted(get(admin.listGroups().all()).stream().map(GroupListing::groupId)
            .filter(name -> name.matches("[a-z]+-[a-z]+")).toList()));
        eachAndMissing("describeConsumerGroups", name -> sorted(get(admin.describeConsumerGroups(List.of(name),
            new DescribeConsumerGroupsOptions().includeAuthorizedOperations(true)).all()).get(name).authorizedOperations()));
        each("describeClassicGroups", name -> get(admin.describeClassicGroups(List.of(name)).all()).get(name).state());
        eachAndMissing("listConsumerGroupOffsets", name -> sorted(get(admin.listConsumerGroupOffsets(name)
            .partitionsToOffsetAndMetadata()).keySet()));
        each("listConsumerGroupOffsets of a topic", name -> sorted(get(admin.listConsumerGroupOffsets(Map.of(used.topic(),
            new ListConsumerGroupOffsetsSpec().topicPartitions(List.of(first(name))))).partitionsToOffsetAndMetadata()).keySet()));
        each("alterConsumerGroupOffsets", name -> admin.alterConsumerGroupOffsets(name, Map.of(used, new OffsetAndMetadata(1))).all());
        each("alterConsumerGroupOffsets of a topic", name -> admin.alterConsumerGroupOffsets(used.topic(),
            Map.of(first(name), new OffsetAndMetadata(1))).all());
        each("deleteConsumerGroupOffsets", name -> admin.deleteConsumerGroupOffsets(name, Set.of(used)).all());
        each("deleteConsumerGroupOffsets of a topic", name -> admin.deleteConsumerGroupOffsets(user + "-managed", Set.of(first(name))).all());
        each("removeMembersFromConsumerGroup", name -> admin.removeMembersFromConsumerGroup(name,
            new RemoveMembersFromConsumerGroupOptions(Set.of(new MemberToRemove("nobody")))).all());
        each("describeConfigs of a group", name -> describeConfigs(ConfigResource.Type.GROUP, name));
        each("alter a group", name -> alterConfig(ConfigResource.Type.GROUP, name, "consumer.session.timeout.ms", "50000"));
    }

    void transactions() {
        once("listTransactions", () -> sorted(get(admin.listTransactions().all()).stream().map(TransactionListing::transactionalId).toList()));
        eachAndMissing("describeTransactions", name -> get(admin.describeTransactions(List.of(name)).description(name)).coordinatorId());
        each("fenceProducers", name -> admin.fenceProducers(List.of(name)).all());
        once("abortTransaction", () -> admin.abortTransaction(new AbortTransactionSpec(first(user + "-used"), 777_777, (short) 0, 0)).all());
    }

    void deletions() {
        each("deleteRecords", name -> get(admin.deleteRecords(Map.of(first(name), RecordsToDelete.beforeOffset(1)))
            .lowWatermarks().get(first(name))).lowWatermark());
        eachAndMissing("deleteConsumerGroups", name -> admin.deleteConsumerGroups(List.of(name)).all());
        each("deleteTopics by ID", name -> {
            Uuid id = get(root.createTopics(List.of(new NewTopic(name + "-by-id", 1, (short) 1))).topicId(name + "-by-id"));
            return admin.deleteTopics(TopicCollection.ofTopicIds(List.of(id))).all();
        });
        eachAndMissing("deleteTopics", name -> admin.deleteTopics(List.of(name)).all());
    }
}
