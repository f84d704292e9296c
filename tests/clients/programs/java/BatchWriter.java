import java.util.ArrayList;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** Sends a batch for each line that old_client_cases/producers.py writes, and prints "ok" or the error. */
public class BatchWriter {
    public static void main(String[] args) throws InterruptedException {
        for (Scanner input = new Scanner(System.in); input.hasNextLine();) {
            try {
                send(input.nextLine().split(" "));
                System.out.println("ok");
            } catch (ExecutionException error) {
                System.out.println(error.getCause());
            }
        }
    }

    private static void send(String[] words) throws ExecutionException, InterruptedException {
        Map<String, Object> settings = Map.of("bootstrap.servers", words[0], "compression.type", words[2], "acks", "all", "linger.ms", 5000);
        var results = new ArrayList<Future<?>>();

        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            for (int word = 3; word < words.length; word++) {
                String[] fields = words[word].split(":");
                Long time = fields[2].equals("0") ? null : Long.valueOf(fields[2]);
                results.add(producer.send(new ProducerRecord<>(words[1], 0, time, fields[0], fields[1])));
            }
        }

        for (var result : results) {
            result.get();
        }
    }
}
