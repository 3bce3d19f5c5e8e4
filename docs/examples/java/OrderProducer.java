import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.serialization.StringSerializer;

/** Writes three orders as JSON, with the customer as the key and a header. */
public class OrderProducer {
    public static void main(String[] args) throws Exception {
        var records = List.of(
                new ProducerRecord<>("orders", "ada", new Order("teapot", 1)),
                new ProducerRecord<>("orders", "grace", new Order("cup", 6)),
                new ProducerRecord<>("orders", "ada", new Order("saucer", 2)));
        Map<String, Object> config =
                Map.of("bootstrap.servers", System.getenv().getOrDefault("OTTLA_BOOTSTRAP_SERVER", "127.0.0.1:9092"));

        try (var producer = new KafkaProducer<>(config, new StringSerializer(), Order.SERIALIZER)) {
            var answers = new ArrayList<Future<RecordMetadata>>();
            for (var record : records) {
                record.headers().add("source", "java".getBytes(UTF_8));
                answers.add(producer.send(record));
            }
            // send() only queues a record. get() waits for the broker's answer, and throws if it is an error.
            for (var answer : answers) {
                answer.get();
            }
        }
        System.out.printf("wrote %d orders%n", records.size());
    }
}
