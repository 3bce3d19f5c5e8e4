import java.util.Scanner;
import org.apache.kafka.tools.ConsumerPerformance;
import org.apache.kafka.tools.ProducerPerformance;

/**
 * Keeps Kafka's two benchmark tools compiled between runs. Each line of standard input is `producer` or `consumer`
 * and the tool's arguments, separated by tabs. The tool's output is followed by the line `end of run`.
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
                default -> throw new IllegalArgumentException("no such tool: " + toolAndArguments[0]);
            }
            System.out.println("end of run");
        }
    }
}
