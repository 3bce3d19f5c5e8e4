// Tries each login of a table with Kafka's Java client. run.sh describes the table and the output.

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.AuthenticationException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Logins {
    static final String SECURITY = "org.apache.kafka.common.security.";

    static Map<String, Object> settings(String address, String mechanism, String user, String secret) {
        var settings = new HashMap<String, Object>(Map.of("bootstrap.servers", address, "security.protocol", "SASL_SSL",
            "ssl.truststore.type", "PEM", "ssl.truststore.location", "ca.pem"));
        var password = " required username=\"" + user + "\" password=\"" + secret + "\"";
        settings.putAll(switch (mechanism) {
            case "certificate" -> Map.of("security.protocol", "SSL", "ssl.keystore.type", "PEM", "ssl.keystore.location", secret);
            case "PLAIN" -> sasl(mechanism, "plain.PlainLoginModule" + password);
            case "token" -> sasl("SCRAM-SHA-512", "scram.ScramLoginModule" + password + " tokenauth=\"true\"");
            case "OAUTHBEARER" -> sasl(mechanism, "oauthbearer.OAuthBearerLoginModule required");
            default -> sasl(mechanism, "scram.ScramLoginModule" + password);
        });
        if (mechanism.equals("OAUTHBEARER")) {
            var url = "file:" + Path.of(secret).toAbsolutePath();
            System.setProperty("org.apache.kafka.sasl.oauthbearer.allowed.urls", url);
            settings.put("sasl.oauthbearer.token.endpoint.url", url);
            settings.put("sasl.login.callback.handler.class", SECURITY + "oauthbearer.OAuthBearerLoginCallbackHandler");
        }
        return settings;
    }

    static Map<String, String> sasl(String mechanism, String module) {
        return Map.of("sasl.mechanism", mechanism, "sasl.jaas.config", SECURITY + module + ";");
    }

    static void exchange(Map<String, Object> settings, String topic) throws Exception {
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.partitionsFor(topic, Duration.ofSeconds(30));
            var partition = new TopicPartition(topic, 0);
            consumer.assign(List.of(partition));
            try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
                consumer.seek(partition, producer.send(new ProducerRecord<>(topic, "java")).get().offset());
            }
            var value = consumer.poll(Duration.ofSeconds(30)).iterator().next().value();
            if (!value.equals("java")) throw new IllegalStateException("read " + value);
        }
    }

    public static void main(String[] arguments) throws Exception {
        for (var line : Files.readAllLines(Path.of("logins"))) {
            var fields = line.split(" ");
            var verdict = "accepted";
            try {
                exchange(settings(fields[1], fields[2], fields[3], fields[4]), fields[2]);
            } catch (AuthenticationException refusal) {
                verdict = "refused " + refusal.getMessage();
            } catch (Exception error) {
                verdict = "error " + error + ", caused by " + error.getCause();
            }
            System.out.println("java " + fields[0] + " " + verdict);
        }
    }
}
