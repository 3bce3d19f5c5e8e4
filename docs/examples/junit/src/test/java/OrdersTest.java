import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;

class OrdersTest {
    @RegisterExtension
    static final OttlaExtension OTTLA = new OttlaExtension();

    @Test
    @Timeout(180)
    void recordsWithOneKeyKeepTheirOrder() {
        var written = List.of("placed", "paid", "shipped");
        Map<String, Object> producerConfig = Map.of("bootstrap.servers", OTTLA.bootstrapServers());
        try (var producer = new KafkaProducer<>(producerConfig, new StringSerializer(), new StringSerializer())) {
            written.forEach(value -> producer.send(new ProducerRecord<>("orders", "order-1", value)));
        }

        var read = new ArrayList<String>();
        Map<String, Object> consumerConfig =
                Map.of("bootstrap.servers", OTTLA.bootstrapServers(), "group.id", "test", "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(consumerConfig, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("orders"));
            while (read.size() < written.size()) {
                consumer.poll(Duration.ofSeconds(1)).forEach(record -> read.add(record.value()));
            }
        }
        assertEquals(written, read);
    }
}
