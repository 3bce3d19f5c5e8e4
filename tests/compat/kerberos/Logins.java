// Kafka's and ZooKeeper's Java code with Kerberos: their mapping rules must give the names of a table, and their
// clients log in. Prints a line for each result. Usage: Logins TABLE BROKER COORDINATOR; the JAAS file is a property.

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.MetricName;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.security.kerberos.KerberosName;
import org.apache.kafka.common.security.kerberos.KerberosShortNamer;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.Watcher.Event.KeeperState;
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.ZooKeeper;

public class Logins {
    /** `parse` reads the rules, and returns what applies them. */
    static String outcome(Callable<Callable<String>> parse) {
        var failure = "(invalid)";
        try {
            var apply = parse.call();
            failure = "(refused)";
            return apply.call();
        } catch (Exception error) {
            return failure;
        }
    }

    static void rules(Path table) throws Exception {
        for (var line : Files.readAllLines(table)) {
            if (line.startsWith("#")) continue;
            var fields = line.split("\t");
            var ofKafka = outcome(() -> {
                var namer = KerberosShortNamer.fromUnparsedRules("EXAMPLE.TEST", List.of(fields[0].split("\\s*,\\s*")));
                return () -> namer.shortName(KerberosName.parse(fields[1]));
            });
            var ofZooKeeper = outcome(() -> {
                System.setProperty("zookeeper.security.auth_to_local", fields[0]);
                org.apache.zookeeper.server.auth.KerberosName.setConfiguration();
                return () -> new org.apache.zookeeper.server.auth.KerberosName(fields[1]).getShortName();
            });
            System.out.println(String.join("\t", "rule", fields[0], fields[1], ofKafka, ofZooKeeper));
        }
    }

    static void kafka(String address) throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", address, "security.protocol", "SASL_PLAINTEXT",
            "sasl.kerberos.service.name", "kafka");
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
             var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            var partition = new TopicPartition("of-alice", 0);
            consumer.assign(List.of(partition));
            consumer.seek(partition, producer.send(new ProducerRecord<>("of-alice", "java")).get().offset());
            System.out.println("read\t" + consumer.poll(Duration.ofSeconds(60)).iterator().next().value());
            var renewals = new MetricName("successful-reauthentication-total", "consumer-metrics", "",
                consumer.metrics().keySet().stream().filter(it -> it.group().equals("consumer-metrics")).findAny().get().tags());
            while ((double) consumer.metrics().get(renewals).metricValue() == 0) consumer.poll(Duration.ofMillis(200));
            System.out.println("reauthenticated");
        }
    }

    static void zookeeper(String address) throws Exception {
        var loggedIn = new CountDownLatch(1);
        try (var client = new ZooKeeper(address, 30000, event -> {
            if (event.getState() == KeeperState.SaslAuthenticated) loggedIn.countDown();
        })) {
            if (!loggedIn.await(60, TimeUnit.SECONDS)) throw new IllegalStateException("ZooKeeper's client did not log in");
            client.create("/of-java", new byte[0], ZooDefs.Ids.CREATOR_ALL_ACL, CreateMode.PERSISTENT);
            var owner = client.getACL("/of-java", null).get(0).getId();
            System.out.println("owner\t" + owner.getScheme() + ":" + owner.getId());
        }
    }

    public static void main(String[] arguments) throws Exception {
        kafka(arguments[1]);
        zookeeper(arguments[2]);
        rules(Path.of(arguments[0]));
    }
}
