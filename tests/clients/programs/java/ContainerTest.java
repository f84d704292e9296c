import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.IntegerDeserializer;
import org.apache.kafka.common.serialization.IntegerSerializer;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts the image of its argument with each of Testcontainers' three classes for Kafka, and prints the name of each that works. */
public class ContainerTest {
    private static final int RECORDS = 100;

    @SuppressWarnings("deprecation")
    public static void main(String[] args) throws Exception {
        DockerImageName apache = DockerImageName.parse(args[0]).asCompatibleSubstituteFor("apache/kafka");
        DockerImageName confluent = DockerImageName.parse(args[0]).asCompatibleSubstituteFor("confluentinc/cp-kafka");

        try (var kafka = new KafkaContainer(apache)) {
            kafka.start();
            check("apache", kafka.getBootstrapServers());
        }
        try (var kafka = new ConfluentKafkaContainer(confluent)) {
            kafka.start();
            check("confluent", kafka.getBootstrapServers());
        }
        try (var kafka = new org.testcontainers.containers.KafkaContainer(confluent)) {
            kafka.start();
            check("deprecated", kafka.getBootstrapServers());
        }
    }

    /** Expects the records in the order of their keys, which holds only if a new topic has one partition, as in Kafka. */
    private static void check(String name, String bootstrap) throws Exception {
        List<Integer> sent = IntStream.range(0, RECORDS).boxed().toList();
        Map<String, Object> producerConfig = Map.of("bootstrap.servers", bootstrap);
        try (var producer = new KafkaProducer<>(producerConfig, new IntegerSerializer(), new IntegerSerializer())) {
            for (int number : sent) {
                producer.send(new ProducerRecord<>("events", number, number));
            }
        }

        List<Integer> received = new ArrayList<>();
        Map<String, Object> consumerConfig = Map.of("bootstrap.servers", bootstrap, "group.id", "readers", "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(consumerConfig, new IntegerDeserializer(), new IntegerDeserializer())) {
            consumer.subscribe(List.of("events"));

            long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(60);
            while (received.size() < RECORDS && System.nanoTime() < deadline) {
                consumer.poll(Duration.ofMillis(100)).forEach(record -> received.add(record.value()));
            }
        }

        if (!received.equals(sent)) {
            throw new AssertionError(name + " returned " + received);
        }
        System.out.println(name);
    }
}
