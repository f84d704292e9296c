import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * A read_committed consumer that prints "read NAME PARTITION OFFSET KEY VALUE" for each record of a topic.
 *
 * <p>Arguments: the brokers and the topic. After standard input closes, it reads up to the high watermarks and exits.
 */
public class Reader {
    private static final Duration PATIENCE = Duration.ofSeconds(90);

    public static void main(String[] args) {
        read(args[0], args[1], "live", Map.of(), endOfInput());
    }

    /** Returns a future that completes when standard input closes. */
    static Future<Void> endOfInput() {
        return CompletableFuture.runAsync(() -> {
            try {
                System.in.readAllBytes();
            } catch (IOException error) {
                throw new IllegalStateException(error);
            }
        });
    }

    /** Reads until {@code stop} completes, then up to the high watermarks. Fails if an open transaction is in the way. */
    static void read(String brokers, String topic, String name, Map<String, Object> settings, Future<?> stop) {
        try (var consumer = consumer(brokers, settings)) {
            List<TopicPartition> partitions = consumer.partitionsFor(topic).stream()
                .map(it -> new TopicPartition(topic, it.partition())).toList();
            consumer.assign(partitions);
            partitions.forEach(it -> consumer.seek(it, 0));
            while (!stop.isDone()) {
                poll(consumer, name);
            }
            Map<TopicPartition, Long> ends;
            try (var uncommitted = consumer(brokers, Map.of("isolation.level", "read_uncommitted"))) {
                ends = uncommitted.endOffsets(partitions);
            }
            long deadline = System.nanoTime() + PATIENCE.toNanos();
            for (TopicPartition partition : partitions) {
                while (consumer.position(partition) < ends.get(partition)) {
                    if (System.nanoTime() > deadline) {
                        throw new IllegalStateException(name + " is stuck in " + partition + " at offset "
                            + consumer.position(partition) + " of " + ends.get(partition));
                    }
                    poll(consumer, name);
                }
            }
        }
    }

    /** Creates a consumer that throws, instead of skipping or repeating records, if its position is out of range. */
    static KafkaConsumer<String, String> consumer(String brokers, Map<String, Object> overrides) {
        Map<String, Object> settings = new HashMap<>(Map.of(
            "bootstrap.servers", brokers,
            "isolation.level", "read_committed",
            "enable.auto.commit", false,
            "auto.offset.reset", "none",
            "request.timeout.ms", 3000));
        settings.putAll(overrides);
        return new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
    }

    private static void poll(KafkaConsumer<String, String> consumer, String name) {
        for (var it : consumer.poll(Duration.ofMillis(200))) {
            System.out.println("read " + name + " " + it.partition() + " " + it.offset() + " " + it.key() + " " + it.value());
        }
    }
}
