import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** An application that moves between clusters, with Kafka's own client. client.py describes its input and output. */
public class Client {
    static final Duration TIMEOUT = Duration.ofSeconds(60);
    static final AtomicInteger numbers = new AtomicInteger();
    static final AtomicInteger errors = new AtomicInteger();
    static final AtomicInteger duplicates = new AtomicInteger();
    static final Set<String> acknowledged = ConcurrentHashMap.newKeySet();
    static final Set<String> read = ConcurrentHashMap.newKeySet();
    static String topic;

    static void note(Exception error) {
        errors.incrementAndGet();
        System.err.println("error: " + error);
    }

    interface Work {
        void run(Map<String, Object> configs, AtomicBoolean stopped) throws Exception;
    }

    static void produce(Map<String, Object> configs, AtomicBoolean stopped) throws Exception {
        AtomicBoolean isFirst = new AtomicBoolean(true);
        try (var producer = new KafkaProducer<>(configs, new StringSerializer(), new StringSerializer())) {
            while (!stopped.get()) {
                String value = Integer.toString(numbers.getAndIncrement());
                producer.send(new ProducerRecord<>(topic, value, value), (metadata, error) -> {
                    if (error != null) {
                        note(error);
                        return;
                    }
                    acknowledged.add(value);
                    if (isFirst.getAndSet(false)) {
                        System.out.println("producing");
                    }
                });
                Thread.sleep(5);
            }
        }
    }

    static void consume(Map<String, Object> configs, AtomicBoolean stopped) {
        configs.put("group.id", topic + "-readers");
        configs.put("auto.offset.reset", "earliest");
        boolean isFirst = true;
        try (var consumer = new KafkaConsumer<>(configs, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (!stopped.get()) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    if (!read.add(record.value())) {
                        duplicates.incrementAndGet();
                    }
                    if (isFirst) {
                        System.out.println("consuming");
                    }
                    isFirst = false;
                }
            }
        }
    }

    static class Task {
        final Work work;
        final AtomicBoolean stopped = new AtomicBoolean();
        Thread thread;

        Task(Work work) {
            this.work = work;
        }

        void stop() throws InterruptedException {
            stopped.set(true);
            if (thread != null) {
                thread.join();
            }
        }

        void move(String bootstrap) throws InterruptedException {
            stop();
            stopped.set(false);
            thread = new Thread(() -> {
                try {
                    work.run(new HashMap<>(Map.of("bootstrap.servers", bootstrap)), stopped);
                } catch (Exception error) {
                    note(error);
                }
            });
            thread.start();
        }
    }

    public static void main(String[] args) throws Exception {
        topic = args[0];
        Map<String, Task> tasks = Map.of("produce", new Task(Client::produce), "consume", new Task(Client::consume));
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            tasks.get(words[0]).move(words[1]);
        }
        tasks.get("produce").stop();
        long deadline = System.nanoTime() + TIMEOUT.toNanos();
        while (!read.containsAll(acknowledged) && System.nanoTime() < deadline) {
            Thread.sleep(100);
        }
        tasks.get("consume").stop();
        long lost = acknowledged.stream().filter(value -> !read.contains(value)).count();
        System.out.println("acknowledged " + acknowledged.size() + " lost " + lost + " duplicates " + duplicates
            + " errors " + errors);
    }
}
