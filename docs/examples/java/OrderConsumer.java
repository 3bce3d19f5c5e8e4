import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Reads orders as a member of the group "shipping": at least as many as the argument says, or until Ctrl-C. */
public class OrderConsumer {
    public static void main(String[] args) {
        long remaining = args.length > 0 ? Long.parseLong(args[0]) : Long.MAX_VALUE;
        Map<String, Object> config = Map.of(
                "bootstrap.servers", System.getenv().getOrDefault("OTTLA_BOOTSTRAP_SERVER", "127.0.0.1:9092"),
                "group.id", "shipping",
                "auto.offset.reset", "earliest",
                "enable.auto.commit", false);

        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), Order.DESERIALIZER)) {
            consumer.subscribe(List.of("orders"));
            while (remaining > 0) {
                var records = consumer.poll(Duration.ofSeconds(1));
                for (var record : records) {
                    var source = new String(record.headers().lastHeader("source").value(), UTF_8);
                    System.out.printf("partition %d: %s ordered %d x %s (from %s)%n",
                            record.partition(), record.key(), record.value().quantity(), record.value().item(), source);
                }
                // Committing after the work means that a crash repeats records, and never skips one.
                if (!records.isEmpty()) {
                    consumer.commitSync();
                }
                remaining -= records.count();
            }
        }
    }
}
