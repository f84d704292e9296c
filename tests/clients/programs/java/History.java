import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Runs random transactions and read_committed consumers until standard input closes, and prints the events that
 * histories.py checks. An instance of this class drives one transactional id, and the group with the same name.
 *
 * <p>Arguments: the brokers, the topic, its number of partitions, and a seed.
 */
public class History {
    private static final int IDS = 4;
    private static final Set<TransactionState> FINISHED =
        Set.of(TransactionState.EMPTY, TransactionState.COMPLETE_COMMIT, TransactionState.COMPLETE_ABORT);

    private static String brokers;
    private static String topic;
    private static int partitions;

    private final String id;
    private final Random random;
    private KafkaConsumer<String, String> group;
    private KafkaProducer<String, String> producer;
    private int number;

    private History(String id, long seed) {
        this.id = id;
        random = new Random(seed);
        group = Reader.consumer(brokers, Map.of("group.id", id));
    }

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        brokers = args[0];
        topic = args[1];
        partitions = Integer.parseInt(args[2]);
        Random seeds = new Random(Long.parseLong(args[3]));

        Future<Void> stop = Reader.endOfInput();
        CompletableFuture<Void> settled = new CompletableFuture<>();
        // Small fetches begin and end inside transactions.
        Map<String, Object> small = Map.of("max.partition.fetch.bytes", 400);
        Map<String, Object> follower = Map.of("client.rack", "rack-" + (1 + seeds.nextInt(3)), "metadata.max.age.ms", 3000);
        List<Thread> readers = new ArrayList<>(List.of(
            spawn(() -> Reader.read(brokers, topic, "small", small, settled)),
            spawn(() -> Reader.read(brokers, topic, "follower", follower, settled))));
        List<History> clients = new ArrayList<>();
        for (int at = 0; at < IDS; at++) {
            clients.add(new History("id" + at, seeds.nextLong()));
        }
        List<Thread> writers = new ArrayList<>(clients.stream().map(it -> spawn(() -> it.run(stop))).toList());
        writers.add(spawn(new History("abandoned", seeds.nextLong())::abandon));
        join(writers);

        awaitCompletion();
        settled.complete(null);
        readers.add(spawn(() -> Reader.read(brokers, topic, "final", Map.of(), settled)));
        readers.add(spawn(() -> Reader.read(brokers, topic, "uncommitted", Map.of("isolation.level", "read_uncommitted"), settled)));
        clients.forEach(it -> it.printOffset(Duration.ofSeconds(60)));
        join(readers);
        System.exit(0);
    }

    private void run(Future<Void> stop) {
        while (!stop.isDone()) {
            if (producer == null) {
                producer = start();
            }
            number++;
            boolean hasOffset = random.nextBoolean();
            String outcome = write(hasOffset) ? finish() : abort("aborted");
            print("end", id, number, outcome, System.currentTimeMillis());
            if (hasOffset && producer != null) {
                try {
                    printOffset(Duration.ofSeconds(1));
                } catch (TimeoutException unavailable) {
                    // The offset is read again after a later transaction, and at the end. That needs a new consumer:
                    // this one keeps the unanswered request, and would return its outdated response to the next call.
                    group.close(Duration.ZERO);
                    group = Reader.consumer(brokers, Map.of("group.id", id));
                }
            }
            pause(40);
        }
        discard();
    }

    /** Leaves a transaction open, which only its timeout can end. */
    private void abandon() {
        pause(5000);
        producer = start();
        number++;
        write(true);
        producer.flush();
        discard();
        print("end", id, number, "aborted", System.currentTimeMillis());
    }

    /** Begins a transaction and sends its records. Returns false if it must be aborted. */
    private boolean write(boolean hasOffset) {
        int count = 2 + random.nextInt(5);
        print("begin", id, number, count, hasOffset, System.currentTimeMillis());
        try {
            producer.beginTransaction();
            for (int at = 0; at < count; at++) {
                String value = id + "/" + number + "/" + at;
                producer.send(new ProducerRecord<>(topic, random.nextInt(partitions), null, value), (written, error) -> {
                    if (error == null) {
                        print("ack", value, written.partition(), written.offset());
                    }
                });
                pause(10);
            }
            if (hasOffset) {
                var offsets = Map.of(new TopicPartition(topic, 0), new OffsetAndMetadata(number));
                producer.sendOffsetsToTransaction(offsets, group.groupMetadata());
            }
            return true;
        } catch (KafkaException | IllegalStateException error) {
            report(error);
            return false;
        }
    }

    /** Ends the transaction in a random way, and returns the outcome that the client may rely on. */
    private String finish() {
        int choice = random.nextInt(100);
        if (choice < 70) {
            return commit();
        } else if (choice < 80) {
            return abort("aborted");
        }
        producer.flush();
        if (choice < 90) {
            return abort("aborted");
        }
        return choice < 95 ? commitAsZombie() : crashDuringCommit();
    }

    private String commit() {
        try {
            producer.commitTransaction();
            return "committed";
        } catch (TimeoutException error) {
            report(error);
            discard();
            return "unknown";
        } catch (KafkaException | IllegalStateException error) {
            report(error);
            return abort("unknown");
        }
    }

    /** Aborts the transaction. If that fails, discards the producer and returns {@code otherwise}. */
    private String abort(String otherwise) {
        try {
            producer.abortTransaction();
            return "aborted";
        } catch (KafkaException | IllegalStateException error) {
            report(error);
            discard();
            return otherwise;
        }
    }

    /** Starts the next instance, then tries to commit with the previous one. */
    private String commitAsZombie() {
        var zombie = producer;
        producer = start();
        try {
            zombie.commitTransaction();
        } catch (KafkaException | IllegalStateException expected) {
            return "fenced";
        } finally {
            zombie.close(Duration.ZERO);
        }
        throw new AssertionError("a fenced producer committed transaction " + number + " of " + id);
    }

    private String crashDuringCommit() {
        var crashing = producer;
        CompletableFuture<Void> committing = CompletableFuture.runAsync(crashing::commitTransaction, History::spawn);
        pause(8);
        discard();
        return committing.handle((done, error) -> error == null ? "committed" : "unknown").join();
    }

    private KafkaProducer<String, String> start() {
        // The timeouts are shorter than some faults, so that requests are repeated and outcomes stay unknown.
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", brokers,
            "transactional.id", id,
            "transaction.timeout.ms", 5000,
            "request.timeout.ms", 1500,
            "delivery.timeout.ms", 4000,
            "max.block.ms", 2500,
            "linger.ms", 0);
        var started = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        for (int attempt = 1; ; attempt++) {
            try {
                started.initTransactions();
                return started;
            } catch (TimeoutException error) {
                if (attempt == 30) {
                    throw error;
                }
            }
        }
    }

    private void discard() {
        if (producer != null) {
            producer.close(Duration.ZERO);
            producer = null;
        }
    }

    /** Prints the group's stable offset, which is the number of the transaction that committed it, or 0. */
    private void printOffset(Duration timeout) {
        TopicPartition partition = new TopicPartition(topic, 0);
        OffsetAndMetadata found = group.committed(Set.of(partition), timeout).get(partition);
        print("offset", id, number, found == null ? 0 : found.offset());
    }

    /** Waits until no coordinator and no partition has an open transaction, then prints each id's epoch. */
    private static void awaitCompletion() throws Exception {
        try (Admin admin = Admin.create(Map.<String, Object>of("bootstrap.servers", brokers))) {
            List<TopicPartition> all = new ArrayList<>();
            admin.describeTopics(List.of(topic, "__consumer_offsets")).allTopicNames().get().forEach((name, described) ->
                described.partitions().forEach(it -> all.add(new TopicPartition(name, it.partition()))));
            long deadline = System.nanoTime() + Duration.ofSeconds(60).toNanos();
            while (true) {
                var listed = admin.listTransactions().all().get();
                List<Object> open = new ArrayList<>(listed.stream().filter(it -> !FINISHED.contains(it.state())).toList());
                admin.describeProducers(all).all().get().forEach((partition, state) -> state.activeProducers().stream()
                    .filter(it -> it.currentTransactionStartOffset().isPresent()).forEach(it -> open.add(partition + " " + it)));
                if (open.isEmpty()) {
                    admin.describeTransactions(listed.stream().map(it -> it.transactionalId()).toList()).all().get()
                        .forEach((id, described) -> print("epoch", id, described.producerEpoch()));
                    return;
                } else if (System.nanoTime() > deadline) {
                    throw new AssertionError("hanging transactions: " + open);
                }
                Thread.sleep(300);
            }
        }
    }

    private void pause(int millisecondsMax) {
        LockSupport.parkNanos(random.nextInt(millisecondsMax * 1000) * 1000L);
    }

    private void report(Exception error) {
        print("error", id, number, error.getClass().getSimpleName(), error.getCause() == null ? error.getMessage() : error.getCause());
    }

    private static Thread spawn(Runnable work) {
        Thread thread = new Thread(work);
        thread.start();
        return thread;
    }

    private static void join(List<Thread> threads) throws InterruptedException {
        for (Thread thread : threads) {
            thread.join();
        }
    }

    private static void print(Object... words) {
        System.out.println(Stream.of(words).map(String::valueOf).collect(Collectors.joining(" ")));
    }
}
