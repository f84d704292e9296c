import com.rabbitmq.client.ConnectionFactory;
import com.rabbitmq.client.MessageProperties;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The load of benches/queues. It reads commands of the form "NAME ADDRESS COUNT ARGUMENT...", and answers each with one line. */
public final class QueueLoad {
    private static final String QUEUE = "jobs";
    private static final int CONSUMERS = 4;
    private static final int IN_FLIGHT = 500;
    private static final byte[] VALUE = new byte[100];

    public static void main(String[] args) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            String address = words[1], answer = "done";
            int count = Integer.parseInt(words[2]);
            switch (words[0]) {
                case "configure" -> configure(address, Arrays.copyOfRange(words, 3, words.length));
                case "fill" -> fill(address, count, 0, 0);
                case "drain" -> drain(address, count, record -> { });
                case "schedule" -> fill(address, count, Long.parseLong(words[3]), Integer.parseInt(words[4]));
                case "await" -> answer = lateness(address, count);
                case "fill-amqp" -> fillAmqp(address, count);
                case "drain-amqp" -> drainAmqp(address, count);
                default -> throw new IllegalArgumentException(line);
            }
            System.out.println(answer);
        }
        System.exit(0);
    }

    private static void configure(String address, String[] configs) throws Exception {
        var changes = Arrays.stream(configs).map(config -> config.split("="))
                .map(pair -> new AlterConfigOp(new ConfigEntry(pair[0], pair[1]), AlterConfigOp.OpType.SET)).toList();
        try (var admin = Admin.create(Map.of("bootstrap.servers", address))) {
            admin.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, QUEUE), changes)).all().get();
        }
    }

    /** Produces records. If `spanMillis` is positive, each is due at a random time in that span after `firstDue`. */
    private static void fill(String address, int count, long firstDue, int spanMillis) {
        var random = new Random(1);
        Map<String, Object> settings = Map.of("bootstrap.servers", address);
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            for (int sent = 0; sent < count; sent++) {
                var record = new ProducerRecord<byte[], byte[]>(QUEUE, VALUE);
                if (spanMillis > 0) {
                    record.headers().add("due", Long.toString(firstDue + random.nextInt(spanMillis)).getBytes());
                }
                producer.send(record);
            }
        }
    }

    private static void drain(String address, int count, Consumer<ConsumerRecord<byte[], byte[]>> process) throws Exception {
        Map<String, Object> settings = Map.of(
                "bootstrap.servers", address,
                "group.id", QUEUE,
                "share.acknowledgement.mode", "explicit",
                "max.poll.records", IN_FLIGHT);
        var left = new AtomicInteger(count);
        Callable<Void> worker = () -> {
            try (var consumer = new KafkaShareConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
                consumer.subscribe(List.of(QUEUE));
                while (left.get() > 0) {
                    var records = consumer.poll(Duration.ofMillis(100));
                    records.forEach(process.andThen(consumer::acknowledge));
                    left.addAndGet(-records.count());
                }
            }
            return null;
        };
        var pool = Executors.newFixedThreadPool(CONSUMERS);
        for (var done : pool.invokeAll(java.util.Collections.nCopies(CONSUMERS, worker))) {
            done.get();
        }
        pool.shutdown();
    }

    /** Consumes delayed records, and returns the lowest, the median, the 99th percentile and the highest lateness in ms. */
    private static String lateness(String address, int count) throws Exception {
        var late = java.util.Collections.synchronizedList(new ArrayList<Long>());
        drain(address, count, record -> late.add(System.currentTimeMillis() - Long.parseLong(new String(record.headers().lastHeader("due").value()))));
        late.sort(null);
        return late.get(0) + " " + late.get(count / 2) + " " + late.get(count / 100 * 99) + " " + late.get(count - 1);
    }

    private static ConnectionFactory amqp(String address) throws Exception {
        var factory = new ConnectionFactory();
        factory.setUri("amqp://" + address.split(",")[0]);
        return factory;
    }

    private static void fillAmqp(String address, int count) throws Exception {
        try (var connection = amqp(address).newConnection()) {
            var channel = connection.createChannel();
            channel.queueDeclare(QUEUE, true, false, false, Map.of("x-queue-type", "quorum"));
            channel.confirmSelect();
            for (int sent = 1; sent <= count; sent++) {
                channel.basicPublish("", QUEUE, MessageProperties.MINIMAL_PERSISTENT_BASIC, VALUE);
                if (sent % 2000 == 0 || sent == count) {
                    channel.waitForConfirmsOrDie();
                }
            }
        }
    }

    private static void drainAmqp(String address, int count) throws Exception {
        var left = new CountDownLatch(count);
        var connections = new ArrayList<com.rabbitmq.client.Connection>();
        while (connections.size() < CONSUMERS) {
            var connection = amqp(address).newConnection();
            connections.add(connection);
            var channel = connection.createChannel();
            channel.basicQos(IN_FLIGHT);
            channel.basicConsume(QUEUE, false, (tag, delivery) -> {
                channel.basicAck(delivery.getEnvelope().getDeliveryTag(), false);
                left.countDown();
            }, tag -> { });
        }
        left.await();
        for (var connection : connections) {
            connection.close();
        }
    }
}
