import java.util.Arrays;
import java.util.Properties;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.kstream.*;
import org.apache.kafka.streams.processor.*;
import org.apache.kafka.streams.state.*;

/**
 * Counts the words of the topic `lines` into `counts`, in a store that exists only in memory. Prints a line
 * whenever its state changes: its tasks, the endpoints that it knows, and the changelog records that it has read
 * for standby tasks (replicated) and for active ones (restored). Usage: WordCount PROPERTIES_FILE
 */
public class WordCount {
    static final AtomicLong replicated = new AtomicLong();
    static final AtomicLong restored = new AtomicLong();

    public static void main(String[] arguments) throws Exception {
        Properties properties = Utils.loadProps(arguments[0]);
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream("lines", Consumed.with(Serdes.String(), Serdes.String()))
            .flatMapValues(line -> Arrays.asList(line.split(" ")))
            .groupBy((key, word) -> word, Grouped.with(Serdes.String(), Serdes.String()))
            .count(Materialized.<String, Long>as(Stores.inMemoryKeyValueStore("words")).withCachingDisabled())
            .toStream()
            .map((word, count) -> KeyValue.pair(word, word + "=" + count))
            .to("counts", Produced.with(Serdes.String(), Serdes.String()));
        KafkaStreams streams = new KafkaStreams(builder.build(), properties);
        streams.setGlobalStateRestoreListener(new StateRestoreListener() {
            public void onRestoreStart(TopicPartition partition, String store, long start, long end) {}
            public void onRestoreEnd(TopicPartition partition, String store, long records) {}
            public void onBatchRestored(TopicPartition partition, String store, long end, long records) {
                restored.addAndGet(records);
            }
        });
        streams.setStandbyUpdateListener(new StandbyUpdateListener() {
            public void onUpdateStart(TopicPartition partition, String store, long start) {}
            public void onUpdateSuspended(TopicPartition partition, String store, long at, long end, SuspendReason reason) {}
            public void onBatchLoaded(TopicPartition partition, String store, TaskId task, long at, long records, long end) {
                replicated.addAndGet(records);
            }
        });
        streams.start();
        for (String last = ""; streams.state() != KafkaStreams.State.ERROR; Thread.sleep(200)) {
            String now = streams.state() == KafkaStreams.State.RUNNING ? state(streams) : last;
            if (!now.equals(last)) {
                System.out.println(last = now);
            }
        }
        System.exit(1);
    }

    static String state(KafkaStreams streams) {
        try {
            ThreadMetadata thread = streams.metadataForLocalThreads().iterator().next();
            return "STATE active=" + thread.activeTasks().size() + " standby=" + thread.standbyTasks().size()
                + " endpoints=" + streams.metadataForAllStreamsClients().size()
                + " replicated=" + replicated + " restored=" + restored;
        } catch (RuntimeException rebalancing) {
            return "";
        }
    }
}
