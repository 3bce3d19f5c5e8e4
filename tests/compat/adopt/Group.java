import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * For each line "SERVERS GROUP PROTOCOL TOPIC COUNT" of its input: joins the group, reads at least COUNT records, commits,
 * and prints their values in one line. One JVM serves all steps of the suite.
 */
public class Group {
    public static void main(String[] arguments) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            Map<String, Object> config = Map.of("bootstrap.servers", words[0], "group.id", words[1], "group.protocol", words[2],
                "auto.offset.reset", "earliest", "enable.auto.commit", "false", "fetch.max.wait.ms", "50");
            var values = new StringBuilder("read");
            try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
                consumer.subscribe(List.of(words[3]));
                long deadline = System.nanoTime() + Duration.ofSeconds(120).toNanos();
                for (int left = Integer.parseInt(words[4]); left > 0 && System.nanoTime() < deadline; ) {
                    for (var record : consumer.poll(Duration.ofMillis(100))) {
                        values.append(' ').append(record.value());
                        left--;
                    }
                }
                consumer.commitSync();
            }
            System.out.println(values);
        }
    }
}
