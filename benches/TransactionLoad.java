import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.function.IntFunction;
import java.util.stream.IntStream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The load generator of benches/transactions. It reads one command per line, so that one JVM stays warm for all rounds:
 *
 * <pre>
 * small         BOOTSTRAP TOPIC SECONDS PRODUCERS
 * exactly-once  BOOTSTRAP TOPIC SECONDS RECORDS_PER_SECOND
 * at-least-once BOOTSTRAP TOPIC SECONDS RECORDS_PER_SECOND
 * </pre>
 *
 * For each command it prints "started" once the clients are connected, then the result as JSON, and "closed" once the
 * clients are closed. Any error ends the program.
 */
public class TransactionLoad {
    private static final int SMALL_RECORD_BYTES = 100;
    private static final int STREAM_RECORD_BYTES = 1024;
    private static final long COMMIT_INTERVAL_NANOS = TimeUnit.MILLISECONDS.toNanos(100);
    private static final ExecutorService THREADS = Executors.newCachedThreadPool();

    private enum Guarantee { EXACTLY_ONCE, AT_LEAST_ONCE }

    private record Round(String bootstrap, String topic, double seconds) {}

    public static void main(String[] arguments) {
        try (var commands = new BufferedReader(new InputStreamReader(System.in))) {
            for (String line = commands.readLine(); line != null; line = commands.readLine()) {
                String[] words = line.split(" ");
                var round = new Round(words[1], words[2], Double.parseDouble(words[3]));
                int amount = Integer.parseInt(words[4]);
                switch (words[0]) {
                    case "small" -> small(round, amount);
                    case "exactly-once" -> stream(round, amount, Guarantee.EXACTLY_ONCE);
                    case "at-least-once" -> stream(round, amount, Guarantee.AT_LEAST_ONCE);
                    default -> throw new IllegalArgumentException("unknown command: " + line);
                }
                System.out.println("closed");
            }
        } catch (Exception error) {
            exitIfFailed(error);
        }
        System.exit(0);
    }

    /** Runs producers that each commit one record per transaction, without a pause. */
    private static void small(Round round, int count) throws Exception {
        var producers = new ArrayList<KafkaProducer<byte[], byte[]>>();
        var records = new ArrayList<ProducerRecord<byte[], byte[]>>();
        for (int number = 0; number < count; number++) {
            var producer = producer(round, Map.of("transactional.id", "small-" + number, "linger.ms", 0));
            int partition = number % producer.partitionsFor(round.topic).size();
            producers.add(producer);
            records.add(new ProducerRecord<>(round.topic, partition, null, randomBytes(SMALL_RECORD_BYTES)));
        }
        inParallel(count, number -> {
            producers.get(number).initTransactions();
            // The first transaction opens the connections, so it is not measured.
            return commitOne(producers.get(number), records.get(number));
        });

        System.out.println("started");
        long began = System.nanoTime();
        var latencies = new ArrayList<Double>();
        inParallel(count, number -> {
            var own = new ArrayList<Double>();
            do {
                own.add(commitOne(producers.get(number), records.get(number)));
            } while (secondsSince(began) < round.seconds);
            return own;
        }).forEach(latencies::addAll);
        double rate = latencies.size() / secondsSince(began);
        Collections.sort(latencies);
        report("{\"rate\": %f, \"p50\": %f, \"p99\": %f}", rate, percentile(latencies, 50), percentile(latencies, 99));
        producers.forEach(KafkaProducer::close);
    }

    /** Returns the seconds from the start of a transaction with one record until its commit is acknowledged. */
    private static double commitOne(KafkaProducer<byte[], byte[]> producer, ProducerRecord<byte[], byte[]> record) {
        long began = System.nanoTime();
        producer.beginTransaction();
        producer.send(record);
        producer.commitTransaction();
        return secondsSince(began);
    }

    /** Writes records at a fixed rate, and waits until a consumer has read them all. */
    private static void stream(Round round, int rate, Guarantee guarantee) throws Exception {
        boolean isTransactional = guarantee == Guarantee.EXACTLY_ONCE;
        long total = Math.round(rate * round.seconds);
        byte[] value = randomBytes(STREAM_RECORD_BYTES);
        try (var producer = producer(round, isTransactional ? Map.of("transactional.id", "stream") : Map.of());
                var consumer = consumerAtEnd(round, isTransactional ? "read_committed" : "read_uncommitted")) {
            int partitions = producer.partitionsFor(round.topic).size();
            if (isTransactional) {
                producer.initTransactions();
                producer.beginTransaction();
            }

            System.out.println("started");
            Future<Long> consumed = THREADS.submit(() -> consume(consumer, total));
            long began = System.nanoTime();
            long commitDue = began + COMMIT_INTERVAL_NANOS;
            long commits = 0;
            for (long sent = 0; sent < total; sent++) {
                while (sent > secondsSince(began) * rate) {
                    LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(1));
                }
                if (isTransactional && System.nanoTime() >= commitDue) {
                    // The interval includes the commit. A slow commit must not cause a series of empty transactions.
                    commitDue = System.nanoTime() + COMMIT_INTERVAL_NANOS;
                    producer.commitTransaction();
                    producer.beginTransaction();
                    commits++;
                }
                var record = new ProducerRecord<byte[], byte[]>(round.topic, (int) (sent % partitions), null, value);
                producer.send(record, (metadata, error) -> exitIfFailed(error));
            }
            producer.flush();
            if (isTransactional) {
                producer.commitTransaction();
                commits++;
            }
            double seconds = secondsSince(began);
            if (consumed.get() != total) {
                throw new IllegalStateException("consumed " + consumed.get() + " records, but produced " + total);
            }
            report("{\"records\": %d, \"seconds\": %f, \"commits\": %d}", total, seconds, commits);
        }
    }

    private static long consume(KafkaConsumer<byte[], byte[]> consumer, long total) {
        long count = 0;
        while (count < total) {
            count += consumer.poll(Duration.ofSeconds(1)).count();
        }
        return count;
    }

    private static KafkaProducer<byte[], byte[]> producer(Round round, Map<String, Object> extraSettings) {
        var settings = new HashMap<>(extraSettings);
        settings.putAll(Map.of("bootstrap.servers", round.bootstrap, "acks", "all", "enable.idempotence", true));
        return new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
    }

    private static KafkaConsumer<byte[], byte[]> consumerAtEnd(Round round, String isolation) {
        Map<String, Object> settings = Map.of("bootstrap.servers", round.bootstrap, "isolation.level", isolation);
        var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        var partitions = consumer.partitionsFor(round.topic).stream()
                .map(info -> new TopicPartition(round.topic, info.partition()))
                .toList();
        consumer.assign(partitions);
        consumer.seekToEnd(partitions);
        // A seek is lazy: asking for the position performs it.
        partitions.forEach(consumer::position);
        return consumer;
    }

    private static <T> List<T> inParallel(int count, IntFunction<T> task) throws Exception {
        var tasks = IntStream.range(0, count).<Callable<T>>mapToObj(number -> () -> task.apply(number)).toList();
        var results = new ArrayList<T>();
        for (Future<T> result : THREADS.invokeAll(tasks)) {
            results.add(result.get());
        }
        return results;
    }

    private static double percentile(List<Double> sorted, int percent) {
        return sorted.get((int) Math.ceil(sorted.size() * percent / 100.0) - 1);
    }

    private static byte[] randomBytes(int count) {
        var bytes = new byte[count];
        new Random(0).nextBytes(bytes);
        return bytes;
    }

    private static double secondsSince(long nanos) {
        return (System.nanoTime() - nanos) / 1e9;
    }

    private static void report(String format, Object... values) {
        System.out.println(String.format(Locale.ROOT, format, values));
    }

    private static void exitIfFailed(Exception error) {
        if (error != null) {
            error.printStackTrace();
            System.exit(1);
        }
    }
}
