import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** A share consumer that acknowledges each record as its value says, and prints "VALUE DELIVERY" for each delivery. */
public final class ShareWorker {
    public static void main(String[] args) throws Exception {
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", args[0],
                "group.id", args[2],
                "share.acknowledgement.mode", "explicit",
                "share.acquire.mode", "record_limit",
                "max.poll.records", 2);
        try (var consumer = new KafkaShareConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(args[1]));
            long renewUntil = 0;
            while (System.in.available() == 0) {
                var records = consumer.poll(Duration.ofMillis(200));
                if (records.count() > 2) {
                    throw new AssertionError("the record limit was exceeded: " + records.count());
                }
                for (var record : records) {
                    AcknowledgeType type = AcknowledgeType.ACCEPT;
                    if (record.value().equals("slow")) {
                        // The job takes twice as long as the lock lasts.
                        renewUntil = renewUntil > 0 ? renewUntil : System.currentTimeMillis() + 2L * consumer.acquisitionLockTimeoutMs().get();
                        type = System.currentTimeMillis() < renewUntil ? AcknowledgeType.RENEW : type;
                    } else if (!record.value().equals("accept")) {
                        type = AcknowledgeType.valueOf(record.value().toUpperCase());
                    }
                    consumer.acknowledge(record, type);
                    if (type != AcknowledgeType.RENEW) {
                        System.out.println(record.value() + " " + record.deliveryCount().get());
                    }
                }
                for (var failure : consumer.commitSync().values()) {
                    if (failure.isPresent()) {
                        throw failure.get();
                    }
                }
            }
        }
    }
}
