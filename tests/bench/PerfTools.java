import java.util.Arrays;
import java.util.Properties;
import java.util.Scanner;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.tools.ConsumerPerformance;
import org.apache.kafka.tools.ProducerPerformance;

/**
 * Keeps Kafka's two benchmark tools compiled between runs. Each line of standard input is `producer`, `consumer` or
 * `latency` and the tool's arguments, separated by tabs. The tool's output is followed by the line `end of run`.
 */
public class PerfTools {
    public static void main(String[] unused) throws Exception {
        Scanner lines = new Scanner(System.in);
        while (lines.hasNextLine()) {
            String[] toolAndArguments = lines.nextLine().split("\t", 2);
            String[] arguments = toolAndArguments[1].split("\t");
            switch (toolAndArguments[0]) {
                case "producer" -> ProducerPerformance.main(arguments);
                case "consumer" -> ConsumerPerformance.main(arguments);
                case "latency" -> latency(arguments);
                default -> throw new IllegalArgumentException("no such tool: " + toolAndArguments[0]);
            }
            System.out.println("end of run");
        }
    }

    /**
     * Prints the p50 and p99 of sends at a steady rate, in microseconds; Kafka's tool has only whole milliseconds. The
     * arguments are the address, topic, number of records, records a second, record size and properties.
     */
    static void latency(String[] arguments) throws Exception {
        Properties properties = new Properties();
        properties.put("bootstrap.servers", arguments[0]);
        Arrays.stream(arguments).skip(5).map(pair -> pair.split("=", 2)).forEach(it -> properties.put(it[0], it[1]));
        var record = new ProducerRecord<byte[], byte[]>(arguments[1], new byte[Integer.parseInt(arguments[4])]);
        long[] micros = new long[Integer.parseInt(arguments[2])];
        long intervalNanos = 1_000_000_000L / Integer.parseInt(arguments[3]);
        try (var producer = new KafkaProducer<>(properties, new ByteArraySerializer(), new ByteArraySerializer())) {
            // Connecting is not measured.
            producer.send(record).get();
            long began = System.nanoTime();
            for (int number = 0; number < micros.length; number++) {
                LockSupport.parkNanos(began + number * intervalNanos - System.nanoTime());
                long sent = System.nanoTime();
                int index = number;
                producer.send(record, (unused, error) -> micros[index] = error == null ? (System.nanoTime() - sent) / 1000 : -1);
            }
        }
        Arrays.sort(micros);
        if (micros[0] < 0) {
            throw new IllegalStateException("a send failed");
        }
        System.out.println(micros[micros.length / 2] + " " + micros[micros.length * 99 / 100]);
    }
}
