import java.util.Map;
import java.util.Scanner;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * An idempotent producer that sends each line "PARTITION VALUE" of standard input, and fails if a record does.
 *
 * <p>Arguments: the brokers and the topic.
 */
public class Writer {
    public static void main(String[] args) {
        Map<String, Object> settings = Map.of("bootstrap.servers", args[0], "linger.ms", 50);
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (Scanner input = new Scanner(System.in); input.hasNext();) {
                producer.send(new ProducerRecord<>(args[1], input.nextInt(), null, input.next()), (written, error) -> {
                    if (error != null) {
                        error.printStackTrace();
                        Runtime.getRuntime().halt(1);
                    }
                });
            }
        }
    }
}
