import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Java's counterpart of job_worker.py, with the same arguments, jobs and output. */
public final class JobWorker {
    public static void main(String[] args) throws Exception {
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", args[0],
                "group.id", args[1],
                "share.acknowledgement.mode", "explicit",
                "max.poll.records", args[2]);
        var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(args[1]));

        for (int polls = 1; ; polls++) {
            var records = consumer.poll(Duration.ofMillis(200));
            if (polls == 25) {
                System.out.println("ready -");
            }

            var verdict = AcknowledgeType.ACCEPT;
            for (var record : records) {
                System.out.println("started " + record.key());
                switch (record.value()) {
                    case "crash" -> Runtime.getRuntime().halt(9);
                    case "release" -> verdict = AcknowledgeType.RELEASE;
                    default -> Thread.sleep(Long.parseLong(record.value()));
                }
            }

            for (var record : records) {
                consumer.acknowledge(record, verdict);
            }
            boolean isConfirmed = consumer.commitSync().values().stream().allMatch(failure -> failure.isEmpty());
            if (isConfirmed && verdict == AcknowledgeType.ACCEPT) {
                records.forEach(record -> System.out.println("done " + record.key()));
            }
        }
    }
}
