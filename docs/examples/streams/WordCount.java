import java.util.Arrays;
import java.util.Locale;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Produced;

/** Counts the words in the topic "lines" into the topic "word-counts", exactly once. The argument is the state folder. */
public class WordCount {
    public static void main(String[] args) {
        var builder = new StreamsBuilder();
        builder.stream("lines", Consumed.with(Serdes.String(), Serdes.String()))
                .flatMapValues(line -> Arrays.asList(line.toLowerCase(Locale.ROOT).split("\\P{L}+")))
                .filter((key, word) -> !word.isEmpty())
                .groupBy((key, word) -> word, Grouped.with(Serdes.String(), Serdes.String()))
                .count()
                .toStream()
                .mapValues(count -> Long.toString(count))
                .to("word-counts", Produced.with(Serdes.String(), Serdes.String()));

        var config = new Properties();
        config.put("bootstrap.servers", System.getenv().getOrDefault("OTTLA_BOOTSTRAP_SERVER", "127.0.0.1:9092"));
        config.put("application.id", "word-count");
        config.put("state.dir", args[0]);
        // Input offsets, changes of the counts and output records are committed in one transaction.
        config.put("processing.guarantee", "exactly_once_v2");
        config.put("producer.transaction.timeout.ms", 60_000);
        // A restarted instance takes its old place at once, without waiting for the session to expire.
        config.put("group.instance.id", "word-count-1");
        // Without a cache, each word of the input gives one update of its count.
        config.put("statestore.cache.max.bytes", 0);

        var streams = new KafkaStreams(builder.build(), config);
        Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
        streams.start();
    }
}
