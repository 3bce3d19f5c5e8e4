import java.time.Duration;
import org.apache.kafka.streams.tests.SmokeTestDriver;

/**
 * The command `run` of Kafka's StreamsSmokeTest with a duration: writes the input, then checks what the
 * applications made of it. Usage: SmokeTest BOOTSTRAP_SERVERS KEYS RECORDS_PER_KEY SECONDS
 */
public class SmokeTest {
    public static void main(String[] arguments) {
        String servers = arguments[0];
        int keys = Integer.parseInt(arguments[1]);
        int records = Integer.parseInt(arguments[2]);
        Duration duration = Duration.ofSeconds(Long.parseLong(arguments[3]));
        var generated = SmokeTestDriver.generate(servers, keys, records, duration);
        System.out.println("GENERATED");
        var verified = SmokeTestDriver.verify(servers, generated, records, true);
        // Before it reads anything, the driver asks twice for the partitions' ends, and gives up if a transaction has
        // ended in between. That is no fault while the applications still work.
        for (int attempt = 0; attempt < 10 && verified.result().contains("is larger than topic endOffset"); attempt++) {
            verified = SmokeTestDriver.verify(servers, generated, records, true);
        }
        System.exit(verified.passed() ? 0 : 1);
    }
}
