import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintWriter;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.Properties;
import java.util.Random;
import java.util.StringJoiner;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Kafka's Java producer and consumer, controlled by java.rs. Each connection carries one command, and gets one line in response:
 * "ok RESULT" or "failed CAUSE". The load follows the same rules as load.rs.
 */
public final class JavaClient {
    private static final ExecutorService THREADS = Executors.newCachedThreadPool();
    private static final Properties SETTINGS = new Properties();

    private static byte[] valuePool;
    private static int recordBytes;
    private static volatile Sender sender;
    private static volatile Subscriber subscriber;

    /** The arguments are the port, a file with settings for all clients, a file with the records' values, and their size. */
    public static void main(String[] args) throws Exception {
        try (var reader = Files.newBufferedReader(Path.of(args[1]))) {
            SETTINGS.load(reader);
        }
        valuePool = Files.readAllBytes(Path.of(args[2]));
        recordBytes = Integer.parseInt(args[3]);

        var listener = new ServerSocket(Integer.parseInt(args[0]), 0, InetAddress.getByName("127.0.0.1"));
        while (true) {
            Socket connection = listener.accept();
            THREADS.submit(() -> serve(connection));
        }
    }

    private static Void serve(Socket connection) throws Exception {
        try (connection) {
            String command = new BufferedReader(new InputStreamReader(connection.getInputStream())).readLine();
            var output = new PrintWriter(connection.getOutputStream(), true);
            try {
                output.println("ok " + (command == null ? "" : execute(command.split(" "))));
            } catch (Exception error) {
                error.printStackTrace();
                output.println("failed " + error);
            }
        }
        return null;
    }

    private static Object execute(String[] words) throws Exception {
        Object result = "";
        switch (words[0]) {
            case "open" -> sender = new Sender(words);
            case "fill" -> sender.fill();
            case "run" -> result = sender.run(Long.parseLong(words[1]), Long.parseLong(words[2]));
            case "acknowledged" -> result = sender.acknowledged.get();
            case "latencies" -> result = sender.latencies;
            case "close" -> {
                sender.producer.close(Duration.ZERO);
                sender = null;
            }
            case "subscribe" -> subscriber = new Subscriber(words[1], words[2], Integer.parseInt(words[3]));
            case "received" -> result = subscriber.received();
            case "unsubscribe" -> subscriber.close();
            default -> throw new IllegalArgumentException(words[0]);
        }
        return result;
    }

    private static Properties config(String brokers) {
        var config = new Properties();
        config.putAll(SETTINGS);
        config.put("bootstrap.servers", brokers);
        config.put("enable.metrics.push", "false");
        return config;
    }

    /** A producer and its load. Times are readings of System.nanoTime. */
    private static final class Sender {
        private static final long CATCH_UP_NS = 2_000_000_000L;
        private static final long SLEEP_NS_MIN = 200_000;

        final KafkaProducer<byte[], byte[]> producer;
        final AtomicLong acknowledged = new AtomicLong();
        final Histogram latencies = new Histogram();

        private final String topic;
        private final int partitions;
        private final boolean isKeyed;
        private final boolean isEndToEnd;
        /** Records per second, or 0 to send whenever the window allows. */
        private final double rate;
        private final Semaphore window;
        private final byte[][] values = new byte[valuePool.length / recordBytes][];
        private final Random random = new Random();

        private volatile long measuredFrom = Long.MAX_VALUE;
        private volatile Exception failure;
        private long sent;

        Sender(String[] words) {
            topic = words[2];
            partitions = Integer.parseInt(words[3]);
            isKeyed = Boolean.parseBoolean(words[4]);
            isEndToEnd = Boolean.parseBoolean(words[5]);
            rate = Double.parseDouble(words[6]);
            window = new Semaphore(Integer.parseInt(words[7]));

            Arrays.setAll(values, index -> Arrays.copyOfRange(valuePool, index * recordBytes, (index + 1) * recordBytes));

            var config = config(words[1]);
            config.put("acks", "all");
            config.put("linger.ms", words[8]);
            producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
        }

        /** Writes one record to every partition. */
        void fill() throws Exception {
            while (sent < partitions) {
                window.acquire();
                send(System.nanoTime());
            }
            flush();
        }

        /** Applies the load, and returns the number of scheduled records that were never sent. */
        long run(long leadInNs, long measuredNs) throws Exception {
            long start = System.nanoTime();
            measuredFrom = start + leadInNs;
            long end = measuredFrom + measuredNs;

            long unsent = 0;
            if (rate > 0) {
                unsent = runOpen(start, end);
            } else {
                runClosed(end);
            }

            flush();
            return unsent;
        }

        void recordLatency(long due) {
            if (due >= measuredFrom) {
                latencies.record((System.nanoTime() - due) / 1000);
            }
        }

        private long runOpen(long start, long end) throws Exception {
            long unsent = 0;
            for (long number = 0; ; number++) {
                long due = start + (long) (number * 1e9 / rate);
                if (due >= end) {
                    return unsent;
                }

                if (System.nanoTime() > end + CATCH_UP_NS) {
                    recordLatency(due);
                    unsent++;
                    continue;
                }

                while (System.nanoTime() < due) {
                    LockSupport.parkNanos(Math.max(due - System.nanoTime(), SLEEP_NS_MIN));
                }
                window.acquire();
                send(due);
            }
        }

        private void runClosed(long end) throws Exception {
            while (System.nanoTime() < end) {
                window.acquire();
                send(System.nanoTime());
            }
        }

        private void send(long due) {
            // The producer copies the value before send returns, so the array can be reused.
            byte[] value = values[(int) (sent % values.length)];
            ByteBuffer.wrap(value).putLong(due);
            int partition = isKeyed && sent >= partitions ? random.nextInt(partitions) : (int) (sent % partitions);

            sent++;
            producer.send(new ProducerRecord<>(topic, partition, null, value), (metadata, error) -> settle(due, error));
        }

        private void settle(long due, Exception error) {
            if (error != null) {
                failure = error;
            } else {
                acknowledged.incrementAndGet();
                if (!isEndToEnd) {
                    recordLatency(due);
                }
            }
            window.release();
        }

        private void flush() throws Exception {
            producer.flush();
            if (failure != null) {
                throw failure;
            }
        }
    }

    /** A consumer that reads all partitions from the start, and reports each record to the sender if there is one. */
    private static final class Subscriber {
        private final AtomicLong received = new AtomicLong();
        private final Future<?> task;
        private volatile boolean isClosed;

        Subscriber(String brokers, String topic, int partitions) {
            task = THREADS.submit(() -> consume(brokers, topic, partitions));
        }

        long received() throws Exception {
            if (task.isDone()) {
                task.get();
            }
            return received.get();
        }

        void close() throws Exception {
            isClosed = true;
            task.get();
        }

        private void consume(String brokers, String topic, int partitions) {
            try (var consumer = new KafkaConsumer<>(config(brokers), new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
                var assignment = IntStream.range(0, partitions).mapToObj(index -> new TopicPartition(topic, index)).toList();
                consumer.assign(assignment);
                consumer.seekToBeginning(assignment);

                while (!isClosed) {
                    for (var record : consumer.poll(Duration.ofMillis(100))) {
                        Sender origin = sender;
                        if (origin != null) {
                            origin.recordLatency(ByteBuffer.wrap(record.value()).getLong());
                        }
                        received.incrementAndGet();
                    }
                }
            }
        }
    }

    /** Counts of values, which are rounded down to three significant digits or better. */
    private static final class Histogram {
        private static final int BITS = 11;

        private final AtomicLongArray counts = new AtomicLongArray(Long.SIZE << BITS);

        void record(long value) {
            int shift = Math.max(0, Long.SIZE - Long.numberOfLeadingZeros(value) - BITS);
            counts.incrementAndGet((shift << BITS) + (int) (value >> shift));
        }

        /** Returns pairs of the form "VALUE:COUNT", separated by spaces. */
        @Override
        public String toString() {
            var pairs = new StringJoiner(" ");
            for (int bucket = 0; bucket < counts.length(); bucket++) {
                if (counts.get(bucket) > 0) {
                    long value = (long) (bucket % (1 << BITS)) << (bucket >> BITS);
                    pairs.add(value + ":" + counts.get(bucket));
                }
            }
            return pairs.toString();
        }
    }
}
