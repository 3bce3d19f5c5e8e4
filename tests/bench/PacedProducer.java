import java.util.Map;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * A load of pauses.py: sends 20 records a second to the partitions in turn, with default settings. Prints for each answer the partition,
 * when the record was sent and how long it waited, in seconds.
 * usage: PacedProducer BOOTSTRAP TOPIC PARTITIONS
 */
public class PacedProducer {
    public static void main(String[] arguments) throws Exception {
        var producer = new KafkaProducer<>(Map.<String, Object>of("bootstrap.servers", arguments[0]), new StringSerializer(), new StringSerializer());
        for (int number = 0; ; number++) {
            int partition = number % Integer.parseInt(arguments[2]);
            long sent = System.currentTimeMillis();
            producer.send(new ProducerRecord<>(arguments[1], partition, null, "record"), (metadata, error) -> System.out.println(
                error != null ? "failed " + error : "written " + partition + " " + sent / 1e3 + " " + (System.currentTimeMillis() - sent) / 1e3));
            Thread.sleep(50);
        }
    }
}
