import java.util.HexFormat;
import java.util.List;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchema;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.exceptions.RestClientException;
import org.apache.flink.formats.avro.registry.confluent.ConfluentRegistryAvroDeserializationSchema;
import org.apache.flink.formats.avro.registry.confluent.ConfluentRegistryAvroSerializationSchema;

/**
 * Confluent's Java client of the registry, as Apache Flink ships it, and Flink's Avro serialisers over it. Prints the record that it was
 * given, then the bytes of the same record with the id 8.
 *
 * <p>Arguments: the registries of two brokers, a schema with a field `id`, a record of that schema in hexadecimal.
 */
public class Registry {
    private static final String SUBJECT = "java/numbers";

    public static void main(String[] args) throws Exception {
        var schema = new AvroSchema(args[2]).rawSchema();
        var reader = ConfluentRegistryAvroDeserializationSchema.forGeneric(schema, args[0]);
        var record = reader.deserialize(HexFormat.of().parseHex(args[3]));
        System.out.println(record);
        record.put("id", 8L);
        var writer = ConfluentRegistryAvroSerializationSchema.forGeneric("from-java-value", schema, args[1]);
        System.out.println(HexFormat.of().formatHex(writer.serialize(record)));
        administer(new CachedSchemaRegistryClient(args[0], 10), new CachedSchemaRegistryClient(args[1], 10));
    }

    /** What is done at one broker is seen at the other. */
    private static void administer(CachedSchemaRegistryClient one, CachedSchemaRegistryClient other) throws Exception {
        AvroSchema first = new AvroSchema("\"int\""), second = new AvroSchema("\"long\""), unfit = new AvroSchema("\"string\"");
        int id = one.register(SUBJECT, first);
        expect(first, other.getSchemaById(id));
        expect(id, other.getId(SUBJECT, first));
        expect(true, other.testCompatibility(SUBJECT, second));
        expect(false, other.testCompatibilityVerbose(SUBJECT, unfit).isEmpty());
        try {
            one.register(SUBJECT, unfit);
            throw new AssertionError("a schema that cannot read what is there was taken");
        } catch (RestClientException refusal) {
            expect(409, refusal.getErrorCode());
        }
        expect(one.register(SUBJECT, second, true), other.getLatestSchemaMetadata(SUBJECT).getId());
        expect(2, other.getVersion(SUBJECT, second));
        expect(List.of(SUBJECT), other.getAllSubjectsById(id));
        expect(List.of(first, second), other.getSchemas(SUBJECT, false, false));
        one.updateCompatibility(SUBJECT, "FULL");
        expect("FULL", other.getCompatibility(SUBJECT));
        one.deleteCompatibility(SUBJECT);
        one.setMode("READONLY", SUBJECT);
        expect("READONLY", other.getMode(SUBJECT));
        one.deleteMode(SUBJECT);
        expect(1, one.deleteSchemaVersion(SUBJECT, "1"));
        expect(List.of(2), other.getAllVersions(SUBJECT));
        expect(List.of(2), one.deleteSubject(SUBJECT));
        expect(List.of(1, 2), other.deleteSubject(SUBJECT, true));
    }

    private static void expect(Object expected, Object found) {
        if (!expected.equals(found)) {
            throw new AssertionError(found + ", not " + expected);
        }
    }
}
