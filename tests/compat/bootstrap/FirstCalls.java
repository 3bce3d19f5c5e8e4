// Kafka's Java client produces, commits a transaction, consumes in groups of both protocols and administers, each with a
// new client.
//
// usage: FirstCalls HOST:PORT,...
import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.quota.ClientQuotaFilter;
import org.apache.kafka.common.serialization.*;

public class FirstCalls {
    static String address;
    static Properties security = new Properties();

    static Map<String, Object> config(String... pairs) {
        Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", address));
        security.forEach((key, value) -> config.put((String) key, value));
        for (int i = 0; i < pairs.length; i += 2) config.put(pairs[i], pairs[i + 1]);
        return config;
    }

    static Producer<String, String> producer(String... pairs) {
        return new KafkaProducer<>(config(pairs), new StringSerializer(), new StringSerializer());
    }

    static void check(boolean holds, Object what) {
        if (!holds) throw new AssertionError(what);
    }

    public static void main(String[] arguments) throws Exception {
        address = arguments[0];
        String file = System.getenv("CLIENT_PROPERTIES");
        if (file != null) security.load(Files.newBufferedReader(Path.of(file)));
        String topic = "first-" + ProcessHandle.current().pid();
        try (Admin admin = Admin.create(config())) {
            admin.createTopics(List.of(new NewTopic(topic + "-created", 2, (short) 1))).all().get();
        }
        // The broker creates this topic.
        try (var producer = producer()) {
            check(producer.send(new ProducerRecord<>(topic, "one")).get().offset() == 0, "the first offset");
        }
        try (var producer = producer("transactional.id", topic)) {
            producer.initTransactions();
            producer.beginTransaction();
            producer.send(new ProducerRecord<>(topic, "two"));
            producer.commitTransaction();
        }
        for (String protocol : List.of("classic", "consumer")) {
            var config = config("group.id", topic + protocol, "group.protocol", protocol, "auto.offset.reset", "earliest",
                "isolation.level", "read_committed");
            try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
                consumer.subscribe(List.of(topic));
                List<String> values = new ArrayList<>();
                while (values.size() < 2) consumer.poll(Duration.ofSeconds(1)).forEach(record -> values.add(record.value()));
                check(values.equals(List.of("one", "two")), values);
                consumer.commitSync();
            }
        }
        try (Admin admin = Admin.create(config())) {
            var offsets = admin.listConsumerGroupOffsets(topic + "classic").partitionsToOffsetAndMetadata().get();
            check(offsets.size() == 1, offsets);
        }
        // This call goes to any server that the client knows.
        try (Admin admin = Admin.create(config())) {
            check(admin.describeClientQuotas(ClientQuotaFilter.all()).entities().get().isEmpty(), "no quotas");
        }
    }
}
