import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.kstream.*;
import org.apache.kafka.streams.state.*;

/**
 * For each line "SERVERS GROUP KIND TOPIC COUNT" of its input: joins the group, reads at least COUNT records, commits,
 * and prints their values in one line. A streams group adds how many records its store has counted in all its runs.
 * One JVM serves all steps of the suite. Usage: Group STATE_FOLDER
 */
public class Group {
    static final Duration PAUSE = Duration.ofMillis(100), TIMEOUT = Duration.ofSeconds(120);

    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            var config = new HashMap<String, Object>(Map.of("bootstrap.servers", words[0], "fetch.max.wait.ms", "50"));
            int count = Integer.parseInt(words[4]);
            List<String> values = switch (words[2]) {
                case "share" -> share(config, words[1], words[3], count);
                case "streams" -> streams(config, words[1], words[3], count, arguments[0]);
                default -> consume(config, words[1], words[2], words[3], count);
            };
            System.out.println("read " + String.join(" ", values));
        }
    }

    static List<String> poll(Supplier<ConsumerRecords<String, String>> source, int count) {
        var values = new ArrayList<String>();
        for (long deadline = System.nanoTime() + TIMEOUT.toNanos(); values.size() < count && System.nanoTime() < deadline; ) {
            source.get().forEach(record -> values.add(record.value()));
        }
        return values;
    }

    static List<String> consume(Map<String, Object> config, String group, String protocol, String topic, int count) {
        config.putAll(Map.of("group.id", group, "group.protocol", protocol, "auto.offset.reset", "earliest", "enable.auto.commit", "false"));
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            List<String> values = poll(() -> consumer.poll(PAUSE), count);
            consumer.commitSync();
            return values;
        }
    }

    static List<String> share(Map<String, Object> config, String group, String topic, int count) {
        config.put("group.id", group);
        try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            List<String> values = poll(() -> consumer.poll(PAUSE), count);
            consumer.commitSync().values().forEach(error -> error.ifPresent(it -> values.add(it.toString())));
            return values;
        }
    }

    // The store exists only in memory, so each run restores it from the changelog.
    static List<String> streams(Map<String, Object> config, String group, String topic, int count, String folder) throws Exception {
        config.putAll(Map.of("application.id", group, "group.protocol", "streams", "state.dir", folder, "poll.ms", "20"));
        var values = new Vector<String>();
        var counted = new LinkedBlockingQueue<Long>();
        var builder = new StreamsBuilder();
        builder.stream(topic, Consumed.with(Serdes.String(), Serdes.String())).peek((key, value) -> values.add(value)).groupByKey()
            .count(Materialized.<String, Long>as(Stores.inMemoryKeyValueStore("counts")).withCachingDisabled())
            .toStream().foreach((key, sum) -> counted.add(sum));
        var streams = new KafkaStreams(builder.build(), new StreamsConfig(config));
        streams.start();
        try {
            for (int left = count; left > 0; left--) {
                Objects.requireNonNull(counted.poll(TIMEOUT.toSeconds(), TimeUnit.SECONDS), "no further record has arrived");
            }
            while (streams.state() == KafkaStreams.State.REBALANCING) {
                Thread.sleep(PAUSE.toMillis());
            }
            long total = 0;
            try (var all = streams.store(StoreQueryParameters.fromNameAndType("counts", QueryableStoreTypes.<String, Long>keyValueStore())).all()) {
                while (all.hasNext()) {
                    total += all.next().value;
                }
            }
            values.add("total=" + total);
        } finally {
            streams.close(CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP));
        }
        return values;
    }
}
