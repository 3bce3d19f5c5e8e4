import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.IOException;
import org.apache.kafka.common.errors.SerializationException;
import org.apache.kafka.common.serialization.Deserializer;
import org.apache.kafka.common.serialization.Serializer;

/** The value of a record, and its conversion to and from JSON. */
record Order(String item, int quantity) {
    private static final ObjectMapper JSON = new ObjectMapper();

    static final Serializer<Order> SERIALIZER = (topic, order) -> {
        try {
            return order == null ? null : JSON.writeValueAsBytes(order);
        } catch (IOException error) {
            throw new SerializationException(error);
        }
    };

    static final Deserializer<Order> DESERIALIZER = (topic, data) -> {
        try {
            return data == null ? null : JSON.readValue(data, Order.class);
        } catch (IOException error) {
            throw new SerializationException(error);
        }
    };
}
