import java.time.Duration;
import java.util.*;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Uses Java's clients as applications in public bug reports did. Takes the brokers, a situation and a topic, and prints one number. */
public class Situations {
    static final Duration WAIT = Duration.ofSeconds(30);
    static final String LAST_VALUE = "99";
    static String bootstrap;

    public static void main(String[] args) throws Exception {
        bootstrap = args[0];
        var topic = args[2];

        System.out.println(switch (args[1]) {
            case "pattern" -> read("consumer", topic, consumer -> consumer.subscribe(new SubscriptionPattern(topic + ".*")));
            case "resume" -> read("classic", topic, consumer -> consumer.subscribe(List.of(topic)));
            case "subscribe" -> read("consumer", topic, consumer -> consumer.subscribe(names(topic, 2501)));
            case "create" -> create(names(topic, 1000));
            case "split" -> produceLargeFirstBatch(topic);
            default -> throw new IllegalArgumentException(args[1]);
        });
    }

    /** Returns the topic and further names. */
    static List<String> names(String topic, int count) {
        return IntStream.range(0, count).mapToObj(number -> number == 0 ? topic : topic + "-" + number).toList();
    }

    /** Counts the records that a member of the group with the topic's name reads, up to the last one. */
    static int read(String protocol, String group, java.util.function.Consumer<Consumer<String, String>> subscribe) {
        var config = Map.<String, Object>of(
            "bootstrap.servers", bootstrap, "group.id", group, "group.protocol", protocol, "auto.offset.reset", "earliest");
        var values = new ArrayList<String>();
        var deadline = System.nanoTime() + WAIT.toNanos();

        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            subscribe.accept(consumer);
            while (!values.contains(LAST_VALUE) && System.nanoTime() < deadline) {
                consumer.poll(Duration.ofMillis(100)).forEach(record -> values.add(record.value()));
            }
        }
        return values.size();
    }

    static long create(List<String> names) {
        try (var admin = Admin.create(Map.of("bootstrap.servers", bootstrap))) {
            var topics = names.stream().map(name -> new NewTopic(name, 1, (short) 3)).toList();
            return successes(admin.createTopics(topics).values().values());
        }
    }

    /** Sends a first batch that the topic rejects as too large, and a small one directly behind it. */
    static long produceLargeFirstBatch(String topic) {
        var config = Map.<String, Object>of(
            "bootstrap.servers", bootstrap, "batch.size", 101_200, "linger.ms", 1000, "request.timeout.ms", 5000, "delivery.timeout.ms", 20_000);

        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            var sent = IntStream.range(0, 110).mapToObj(_ -> producer.send(new ProducerRecord<>(topic, "x".repeat(1000)))).toList();
            producer.flush();
            return successes(sent);
        }
    }

    static long successes(Collection<? extends Future<?>> results) {
        return results.stream().filter(result -> {
            try {
                result.get();
                return true;
            } catch (ExecutionException | InterruptedException error) {
                System.err.println(error);
                return false;
            }
        }).count();
    }
}
