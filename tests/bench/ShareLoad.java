import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.*;

/**
 * The load of share.py: fills a topic, then reads it with one new share group for each number of members. Prints `begin`
 * when all members of a group have had records, and `end` when they have accepted RECORDS more.
 * usage: ShareLoad BOOTSTRAP TOPIC RECORDS SIZE MEMBERS...
 */
public class ShareLoad {
    /** More than a member acquires before the measurement begins. */
    static final int SPARE_PER_MEMBER = 2000;

    public static void main(String[] arguments) throws Exception {
        Map<String, Object> base = Map.of("bootstrap.servers", arguments[0]);
        String topic = arguments[1];
        long records = Long.parseLong(arguments[2]);
        int[] sizes = Arrays.stream(arguments).skip(4).mapToInt(Integer::parseInt).toArray();
        byte[] value = new byte[Integer.parseInt(arguments[3])];
        new Random(1).nextBytes(value);
        try (var producer = new KafkaProducer<>(base, new ByteArraySerializer(), new ByteArraySerializer())) {
            long total = records + (long) SPARE_PER_MEMBER * Arrays.stream(sizes).max().getAsInt();
            for (long sent = 0; sent < total; sent++) producer.send(new ProducerRecord<>(topic, value));
        }
        try (var admin = Admin.create(base)) {
            for (int run = 0; run < sizes.length; run++) {
                var group = new ConfigResource(ConfigResource.Type.GROUP, topic + "-" + run);
                var earliest = new AlterConfigOp(new ConfigEntry("share.auto.offset.reset", "earliest"), AlterConfigOp.OpType.SET);
                admin.incrementalAlterConfigs(Map.of(group, List.of(earliest))).all().get();
                var config = new HashMap<>(base);
                config.put("group.id", group.name());
                read(config, topic, sizes[run], records);
            }
        }
        System.exit(0);
    }

    static void read(Map<String, Object> config, String topic, int members, long records) throws Exception {
        var accepted = new AtomicLong();
        var begin = new CyclicBarrier(members, () -> System.out.println("begin"));
        var end = new CountDownLatch(1);
        Callable<Void> member = () -> {
            try (var consumer = new KafkaShareConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
                consumer.subscribe(List.of(topic));
                while (consumer.poll(Duration.ofMillis(100)).isEmpty()) continue;
                consumer.commitSync();
                begin.await(5, TimeUnit.MINUTES);
                // Only acknowledgements that the broker has answered count.
                consumer.setAcknowledgementCommitCallback((offsets, error) -> {
                    long count = error == null ? offsets.values().stream().mapToLong(Set::size).sum() : 0;
                    long total = accepted.addAndGet(count);
                    if (total >= records && total - count < records) {
                        System.out.println("end");
                        end.countDown();
                    }
                });
                while (end.getCount() > 0) consumer.poll(Duration.ofMillis(100));
            }
            return null;
        };
        for (var done : Executors.newCachedThreadPool().invokeAll(Collections.nCopies(members, member))) done.get();
    }
}
