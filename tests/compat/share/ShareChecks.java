import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.function.Function;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.*;

/**
 * Checks a broker with KafkaShareConsumer. Each check has its own topic and group, and all run at once.
 * usage: ShareChecks BOOTSTRAP [kafka]     `kafka` leaves out what only Ottla has
 */
public class ShareChecks {
    static final long TIMEOUT_MS = 120_000;
    static String bootstrap;
    static Admin admin;
    static boolean isKafka;

    interface Check { void run(Queue queue) throws Exception; }

    static void expect(Object found, Object expected) {
        if (!found.equals(expected)) throw new AssertionError("expected " + expected + ", found " + found);
    }

    static void until(String what, Callable<Boolean> condition) throws Exception {
        long deadline = System.currentTimeMillis() + TIMEOUT_MS;
        while (!condition.call()) {
            if (System.currentTimeMillis() > deadline) throw new AssertionError("timed out waiting until " + what);
            Thread.sleep(20);
        }
    }

    static Map<String, Object> with(Map<String, Object> base, String... pairs) {
        var all = new HashMap<>(base);
        for (String pair : pairs) all.put(pair.split("=")[0], pair.split("=")[1]);
        return all;
    }

    /** A topic with one partition, and a group of the same name that reads it from the start. */
    static class Queue {
        final String name;
        final TopicPartition partition;

        Queue(String name) throws Exception {
            this.name = name;
            partition = new TopicPartition(name, 0);
            admin.createTopics(List.of(new NewTopic(name, Optional.of(1), Optional.empty()))).all().get();
            configure("share.auto.offset.reset=earliest");
        }

        void configure(String... pairs) throws Exception {
            Collection<AlterConfigOp> changes = new ArrayList<>();
            with(Map.of(), pairs).forEach((key, value) ->
                changes.add(new AlterConfigOp(new ConfigEntry(key, (String) value), AlterConfigOp.OpType.SET)));
            admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, name), changes)).all().get();
        }

        Producer<String, String> producer(String... pairs) {
            var base = Map.<String, Object>of("bootstrap.servers", bootstrap, "linger.ms", 1000);
            return new KafkaProducer<>(with(base, pairs), new StringSerializer(), new StringSerializer());
        }

        void produce(int count) {
            try (var producer = producer()) {
                for (int number = 0; number < count; number++)
                    producer.send(new ProducerRecord<>(name, "key-" + number % 5, "job-" + number));
            }
        }

        ShareConsumer<String, String> member(String... pairs) {
            var base = Map.<String, Object>of("bootstrap.servers", bootstrap, "group.id", name,
                "share.acknowledgement.mode", "explicit");
            var member = new KafkaShareConsumer<>(with(base, pairs), new StringDeserializer(), new StringDeserializer());
            member.subscribe(List.of(name));
            return member;
        }

        void untilStored(long startOffset, long lag) throws Exception {
            until("the start offset is " + startOffset + " and the lag " + lag, () -> {
                var spec = new ListShareGroupOffsetsSpec().topicPartitions(List.of(partition));
                var found = admin.listShareGroupOffsets(Map.of(name, spec)).all().get().get(name).get(partition);
                // Kafka stores the start offset from before each change, so it stays behind.
                return found != null && found.lag().equals(Optional.of(lag))
                    && (found.startOffset() == startOffset || isKafka && found.startOffset() < startOffset);
            });
        }
    }

    /** Acknowledges the next `count` deliveries. Returns them as OFFSETxCOUNT. */
    static List<String> take(ShareConsumer<String, String> member, int count,
                             Function<ConsumerRecord<String, String>, AcknowledgeType> decide) throws Exception {
        var taken = new ArrayList<String>();
        until(count + " records arrive", () -> {
            for (var record : member.poll(Duration.ofMillis(200))) {
                taken.add(record.offset() + "x" + record.deliveryCount().get());
                member.acknowledge(record, decide.apply(record));
            }
            member.commitSync().values().forEach(error -> expect(error, Optional.empty()));
            return taken.size() >= count;
        });
        return taken;
    }

    static List<String> accept(ShareConsumer<String, String> member, int count) throws Exception {
        return take(member, count, record -> AcknowledgeType.ACCEPT);
    }

    static void implicit(Queue queue) throws Exception {
        queue.produce(20_000);
        var seen = new ConcurrentLinkedQueue<Long>();
        together(3, () -> {
            try (var member = queue.member("share.acknowledgement.mode=implicit")) {
                until("all records have arrived", () -> {
                    member.poll(Duration.ofMillis(200)).forEach(record -> seen.add(record.offset()));
                    return seen.size() >= 20_000;
                });
                member.commitSync();
            }
            return null;
        });
        expect(List.of(seen.size(), new HashSet<>(seen).size()), List.of(20_000, 20_000));
        queue.untilStored(20_000, 0);
    }

    static void explicit(Queue queue) throws Exception {
        queue.configure("share.delivery.count.limit=3");
        queue.produce(3);
        var types = List.of(AcknowledgeType.ACCEPT, AcknowledgeType.RELEASE, AcknowledgeType.REJECT);
        try (var member = queue.member()) {
            expect(take(member, 5, record -> types.get((int) record.offset())), List.of("0x1", "1x1", "2x1", "1x2", "1x3"));
        }
        queue.untilStored(3, 0);
    }

    static void renew(Queue queue) throws Exception {
        queue.produce(1);
        try (var member = queue.member()) {
            expect(take(member, 2, record -> AcknowledgeType.RENEW), List.of("0x1", "0x1"));
            expect(accept(member, 1), List.of("0x1"));
        }
        queue.untilStored(1, 0);
    }

    static void recordLimit(Queue queue) throws Exception {
        queue.produce(10);
        try (var member = queue.member("share.acquire.mode=record_limit", "max.poll.records=2")) {
            expect(accept(member, 1), List.of("0x1", "1x1"));
        }
        queue.untilStored(2, 8);
    }

    static void readCommitted(Queue queue) throws Exception {
        queue.configure("share.isolation.level=read_committed");
        try (var producer = queue.producer("transactional.id=" + queue.name)) {
            producer.initTransactions();
            for (boolean commits : List.of(true, false, true)) {
                producer.beginTransaction();
                producer.send(new ProducerRecord<>(queue.name, "job"));
                producer.flush();
                if (commits) producer.commitTransaction(); else producer.abortTransaction();
            }
        }
        try (var member = queue.member()) {
            expect(accept(member, 2), List.of("0x1", "4x1"));
        }
    }

    static void reset(Queue queue) throws Exception {
        queue.produce(3);
        try (var member = queue.member()) {
            accept(member, 3);
        }
        admin.alterShareGroupOffsets(queue.name, Map.of(queue.partition, 1L)).all().get();
        queue.untilStored(1, 2);
        try (var member = queue.member()) {
            expect(take(member, 2, record -> record.offset() == 1 ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT),
                List.of("1x1", "2x1"));
        }
        queue.untilStored(1, 1);
    }

    static void deadLetters(Queue queue) throws Exception {
        String topic = "dlq." + queue.name;
        var enabled = Map.of("errors.deadletterqueue.group.enable", "true");
        admin.createTopics(List.of(new NewTopic(topic, Optional.of(1), Optional.empty()).configs(enabled))).all().get();
        queue.configure("errors.deadletterqueue.topic.name=" + topic, "errors.deadletterqueue.copy.record.enable=true",
            "share.delivery.count.limit=2");
        queue.produce(2);
        try (var member = queue.member()) {
            take(member, 3, record -> record.offset() == 0 ? AcknowledgeType.REJECT : AcknowledgeType.RELEASE);
            queue.untilStored(2, 0);
        }
        var letters = new TreeSet<String>();
        var config = Map.<String, Object>of("bootstrap.servers", bootstrap, "auto.offset.reset", "earliest");
        try (var reader = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            reader.assign(List.of(new TopicPartition(topic, 0)));
            until("the dead letters arrive", () -> {
                for (var letter : reader.poll(Duration.ofMillis(200))) {
                    var text = new StringBuilder(letter.key() + " " + letter.value());
                    letter.headers().forEach(it -> text.append(" " + it.key() + "=" + new String(it.value(), UTF_8)));
                    letters.add(text.toString().replace("__dlq.errors.", "").replace(queue.name, "Q"));
                }
                return letters.size() >= 2;
            });
        }
        expect(new ArrayList<>(letters), List.of(
            "key-0 job-0 topic=Q partition=0 offset=0 group=Q delivery.count=1 message=Offset rejected by client.",
            "key-1 job-1 topic=Q partition=0 offset=1 group=Q delivery.count=2 message=Offset delivery count exceeded the threshold."));
    }

    static void delay(Queue queue) throws Exception {
        queue.configure("share.delay.header=due", "share.redelivery.backoff.ms=600000");
        long due = System.currentTimeMillis() + 5000;
        try (var producer = queue.producer()) {
            for (long time : List.of(due + 3_600_000, due, 0L, 0L)) {
                var record = new ProducerRecord<String, String>(queue.name, "job");
                record.headers().add("due", Long.toString(time).getBytes(UTF_8));
                producer.send(record);
            }
        }
        try (var member = queue.member()) {
            var taken = take(member, 3, record -> {
                expect(record.offset() != 1 || System.currentTimeMillis() >= due, true);
                return record.offset() == 3 ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT;
            });
            expect(new TreeSet<>(taken), Set.of("1x1", "2x1", "3x1"));
        }
        queue.untilStored(0, 2);
    }

    static void order(Queue queue) throws Exception {
        queue.configure("share.delivery.order=key");
        queue.produce(100);
        var accepted = new ConcurrentHashMap<String, Long>();
        together(3, () -> {
            try (var member = queue.member("max.poll.records=2")) {
                until("all keys are through", () -> {
                    take(member, 0, record -> {
                        expect(record.offset(), accepted.getOrDefault(record.key(), record.offset() % 5 - 5) + 5);
                        if (record.offset() % 7 == 0 && record.deliveryCount().get() == 1) return AcknowledgeType.RELEASE;
                        accepted.put(record.key(), record.offset());
                        return AcknowledgeType.ACCEPT;
                    });
                    return accepted.values().stream().filter(offset -> offset >= 95).count() == 5;
                });
            }
            return null;
        });
        queue.untilStored(100, 0);
    }

    static void together(int count, Callable<Void> task) throws Exception {
        var threads = Executors.newCachedThreadPool();
        for (var done : threads.invokeAll(Collections.nCopies(count, task))) done.get();
    }

    public static void main(String[] arguments) throws Exception {
        bootstrap = arguments[0];
        isKafka = arguments.length > 1;
        admin = Admin.create(Map.of("bootstrap.servers", bootstrap));
        var checks = new TreeMap<String, Check>(Map.of(
            "implicit", ShareChecks::implicit, "explicit", ShareChecks::explicit, "renew", ShareChecks::renew,
            "record-limit", ShareChecks::recordLimit, "read-committed", ShareChecks::readCommitted,
            "reset", ShareChecks::reset, "dead-letters", ShareChecks::deadLetters));
        if (!isKafka) checks.putAll(Map.of("delay", ShareChecks::delay, "order", ShareChecks::order));
        var threads = Executors.newCachedThreadPool();
        var runs = new TreeMap<String, Future<Void>>();
        checks.forEach((name, check) -> runs.put(name, threads.submit(() -> {
            check.run(new Queue("share-" + name));
            return null;
        })));
        int failed = 0;
        for (var run : runs.entrySet()) {
            try {
                run.getValue().get();
            } catch (ExecutionException failure) {
                failed++;
                System.out.println("FAILED " + run.getKey() + ": " + failure.getCause());
            }
        }
        System.out.println("KafkaShareConsumer: " + (runs.size() - failed) + " passed, " + failed + " failed");
        System.exit(failed == 0 ? 0 : 1);
    }
}
