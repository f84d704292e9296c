import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Runs the commands on standard input, and answers each with "ok" or with the name of an exception.
 *
 * <p>The argument is the brokers. The commands are "begin ID TOPIC", "offset ID TOPIC OFFSET", "commit ID", "abort ID" and
 * "fence ID". A transaction writes its id to partition 0, and commits offsets for the group with the same name.
 */
public class Transactor {
    private static final Map<String, KafkaProducer<String, String>> PRODUCERS = new HashMap<>();

    public static void main(String[] args) throws Exception {
        for (Scanner input = new Scanner(System.in); input.hasNextLine();) {
            try {
                run(args[0], input.nextLine().split(" "));
                System.out.println("ok");
            } catch (KafkaException error) {
                error.printStackTrace();
                System.out.println(error.getClass().getSimpleName());
            }
        }
        System.exit(0);
    }

    private static void run(String brokers, String[] words) throws Exception {
        String id = words[1];
        switch (words[0]) {
            case "begin" -> {
                var producer = PRODUCERS.computeIfAbsent(id, absent -> start(brokers, id));
                producer.beginTransaction();
                producer.send(new ProducerRecord<>(words[2], 0, null, id)).get();
            }
            case "offset" -> {
                var offsets = Map.of(new TopicPartition(words[2], 0), new OffsetAndMetadata(Long.parseLong(words[3])));
                try (var consumer = Reader.consumer(brokers, Map.of("group.id", id))) {
                    PRODUCERS.get(id).sendOffsetsToTransaction(offsets, consumer.groupMetadata());
                }
            }
            case "commit" -> PRODUCERS.get(id).commitTransaction();
            case "abort" -> PRODUCERS.get(id).abortTransaction();
            case "fence" -> {
                try (Admin admin = Admin.create(Map.<String, Object>of("bootstrap.servers", brokers))) {
                    admin.fenceProducers(List.of(id)).all().get();
                }
            }
            default -> throw new IllegalArgumentException(words[0]);
        }
    }

    private static KafkaProducer<String, String> start(String brokers, String id) {
        Map<String, Object> settings =
            Map.of("bootstrap.servers", brokers, "transactional.id", id, "transaction.timeout.ms", 900_000);
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        return producer;
    }
}
