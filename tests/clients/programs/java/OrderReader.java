import java.io.File;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.avro.Conversions;
import org.apache.avro.Schema;
import org.apache.avro.generic.GenericData;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericRecord;
import org.apache.avro.io.DecoderFactory;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;

/** Prints the id and total of one Avro order. Arguments: bootstrap servers, schema file, offset. */
public class OrderReader {
    public static void main(String[] args) throws Exception {
        var schema = new Schema.Parser().parse(new File(args[1]));
        var data = new GenericData();
        data.addLogicalTypeConversion(new Conversions.DecimalConversion());
        var reader = new GenericDatumReader<GenericRecord>(schema, schema, data);

        Map<String, Object> configs = Map.of("bootstrap.servers", args[0], "enable.metrics.push", false);
        try (var consumer = new KafkaConsumer<>(configs, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            var partition = new TopicPartition("orders", 0);
            consumer.assign(List.of(partition));
            consumer.seek(partition, Long.parseLong(args[2]));

            byte[] value = consumer.poll(Duration.ofSeconds(60)).iterator().next().value();
            var order = reader.read(null, DecoderFactory.get().binaryDecoder(value, 5, value.length - 5, null));
            System.out.println(order.get("id") + " " + order.get("total"));
        }
    }
}
