import com.alipay.sofa.jraft.Closure;
import com.alipay.sofa.jraft.Iterator;
import com.alipay.sofa.jraft.JRaftUtils;
import com.alipay.sofa.jraft.Node;
import com.alipay.sofa.jraft.RaftGroupService;
import com.alipay.sofa.jraft.Status;
import com.alipay.sofa.jraft.closure.ReadIndexClosure;
import com.alipay.sofa.jraft.core.StateMachineAdapter;
import com.alipay.sofa.jraft.entity.PeerId;
import com.alipay.sofa.jraft.entity.Task;
import com.alipay.sofa.jraft.option.NodeOptions;
import com.alipay.sofa.jraft.option.ReadOnlyOption;
import com.alipay.sofa.jraft.rpc.RaftRpcServerFactory;
import com.alipay.sofa.jraft.rpc.RpcServer;
import com.alipay.sofa.jraft.storage.impl.RocksDBLogStorage;
import com.alipay.sofa.jraft.util.BytesUtil;
import com.alipay.sofa.jraft.util.StorageOptionsFactory;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.rocksdb.RocksDB;

/**
 * Counters on SOFAJRaft for benches/library, with a fsynced log and ReadIndex reads.
 *
 * <p>The arguments are "ID DIRECTORY ADDRESS...". It answers the benchmark's lines as broker/embed/examples/counter_load.rs does.
 */
public final class JRaftCounter {
    private final Path directory;
    private final String peers;
    private final PeerId self;
    private final RpcServer server;
    private final List<Counter> counters = new ArrayList<>();
    private List<Counter> targets = counters;
    private Load load;

    public static void main(String[] args) {
        // The libraries print to standard output too.
        var answers = System.out;
        System.setOut(System.err);

        try (var lines = new BufferedReader(new InputStreamReader(System.in))) {
            var driver = new JRaftCounter(Integer.parseInt(args[0]), Path.of(args[1]), List.of(args).subList(2, args.length));
            answers.println("ready");

            for (String line = lines.readLine(); line != null; line = lines.readLine()) {
                answers.println(driver.execute(line.split(" ")));
            }
        } catch (Throwable error) {
            error.printStackTrace();
            System.exit(1);
        }
        System.exit(0);
    }

    private JRaftCounter(int id, Path directory, List<String> addresses) {
        this.directory = directory;
        peers = String.join(",", addresses);
        self = JRaftUtils.getPeerId(addresses.get(id - 1));

        // The default server would listen on all interfaces.
        var listener = new com.alipay.remoting.rpc.RpcServer(self.getIp(), self.getPort(), true);
        server = new com.alipay.sofa.jraft.rpc.impl.BoltRpcServer(listener);
        RaftRpcServerFactory.addRaftRequestProcessors(server);
        server.init(null);
    }

    private Object execute(String[] words) throws Exception {
        return switch (words[0]) {
            case "open" -> open(Integer.parseInt(words[1]));
            case "lead" -> {
                targets = counters.stream().filter(counter -> counter.node.isLeader()).toList();
                yield targets.size();
            }
            case "start" -> {
                load = new Load(targets, words[1].equals("read"), Integer.parseInt(words[2]));
                yield load.start();
            }
            case "stop" -> load.stop();
            case "total" -> total();
            default -> throw new IllegalArgumentException("unknown command: " + words[0]);
        };
    }

    private int open(int count) throws IOException {
        if (count > 1) {
            shrinkLogStores();
        }

        for (int number = 0; number < count; number++) {
            var name = "counter-" + number;
            var folder = Files.createDirectories(directory.resolve(name));
            var counter = new Counter();

            var options = count > 1 ? multiGroupOptions() : new NodeOptions();
            options.setFsm(counter);
            options.setInitialConf(JRaftUtils.getConfiguration(peers));
            options.setLogUri(folder.resolve("log").toString());
            options.setRaftMetaUri(folder.resolve("meta").toString());
            options.getRaftOptions().setSync(true);
            options.getRaftOptions().setReadOnlyOptions(ReadOnlyOption.ReadOnlySafe);

            counter.node = new RaftGroupService(name, self, options, server, true).start(false);
            counters.add(counter);
        }
        return count;
    }

    /** Shares the timers, and reduces the threads, memory and heartbeats of each group. */
    private static NodeOptions multiGroupOptions() {
        var options = new NodeOptions();
        options.setSharedTimerPool(true);
        options.setSharedElectionTimer(true);
        options.setSharedVoteTimer(true);
        options.setSharedStepDownTimer(true);
        options.setSharedSnapshotTimer(true);

        options.setRpcProcessorThreadPoolSize(3);
        options.setElectionTimeoutMs(20_000);
        options.getRaftOptions().setMaxElectionDelayMs(10_000);
        options.getRaftOptions().setElectionHeartbeatFactor(4);
        options.getRaftOptions().setDisruptorBufferSize(1024);
        options.getRaftOptions().setOpenStatistics(false);
        return options;
    }

    /** Each group has its own RocksDB, which reserves memory and disk space in proportion to its write buffer. */
    private static void shrinkLogStores() {
        RocksDB.loadLibrary();

        var family = StorageOptionsFactory.getDefaultRocksDBColumnFamilyOptions().setWriteBufferSize(1 << 20);
        StorageOptionsFactory.registerRocksDBColumnFamilyOptions(RocksDBLogStorage.class, family);

        var database = StorageOptionsFactory.getDefaultRocksDBOptions().setManifestPreallocationSize(64 << 10);
        StorageOptionsFactory.registerRocksDBOptions(RocksDBLogStorage.class, database);
    }

    private long total() {
        long total = 0;
        for (var counter : counters) {
            var outcome = new CompletableFuture<Status>();
            counter.read(outcome::complete);
            if (!outcome.join().isOk()) {
                throw new IllegalStateException("failed to read a counter: " + outcome.join());
            }
            total += counter.value;
        }
        return total;
    }

    private static final class Counter extends StateMachineAdapter {
        Node node;
        volatile long value;

        @Override
        public void onApply(Iterator entries) {
            for (; entries.hasNext(); entries.next()) {
                var data = entries.getData();
                value += data.getLong(data.position());
                if (entries.done() != null) {
                    entries.done().run(Status.OK());
                }
            }
        }

        void add(Closure done) {
            node.apply(new Task(ByteBuffer.allocate(Long.BYTES).putLong(0, 1), done));
        }

        void read(Closure done) {
            node.readIndex(BytesUtil.EMPTY_BYTES, new ReadIndexClosure() {
                @Override
                public void run(Status status, long index, byte[] context) {
                    done.run(status);
                }
            });
        }
    }

    /** A closed loop without threads of its own: each completion sends the next operation. */
    private static final class Load {
        final List<Counter> targets;
        final boolean isRead;
        final int inFlight;
        final CountDownLatch running;
        final AtomicLong turn = new AtomicLong();
        final AtomicLong operations = new AtomicLong();
        final AtomicLong failures = new AtomicLong();
        final AtomicLong replySum = new AtomicLong();
        final List<Long> latencies = new ArrayList<>();
        volatile boolean isStopped;

        Load(List<Counter> targets, boolean isRead, int inFlight) {
            this.targets = targets;
            this.isRead = isRead;
            this.inFlight = inFlight;
            running = new CountDownLatch(inFlight);
        }

        int start() {
            for (int worker = 0; worker < inFlight; worker++) {
                send();
            }
            return inFlight;
        }

        void send() {
            if (isStopped) {
                running.countDown();
                return;
            }

            var counter = targets.get((int) (turn.getAndIncrement() % targets.size()));
            long began = inFlight == 1 ? System.nanoTime() : 0;
            Closure done = status -> complete(status, counter.value, began);
            if (isRead) {
                counter.read(done);
            } else {
                counter.add(done);
            }
        }

        void complete(Status status, long reply, long began) {
            if (!status.isOk()) {
                failures.incrementAndGet();
                running.countDown();
                return;
            }

            if (inFlight == 1) {
                latencies.add(System.nanoTime() - began);
            }
            replySum.addAndGet(reply);
            operations.incrementAndGet();
            send();
        }

        String stop() throws InterruptedException {
            isStopped = true;
            if (!running.await(60, TimeUnit.SECONDS)) {
                throw new IllegalStateException("operations are still in flight after 60 s");
            }

            latencies.sort(null);
            Long median = latencies.isEmpty() ? null : latencies.get(latencies.size() / 2);
            return "{\"operations\": %s, \"failures\": %s, \"reply_sum\": %s, \"median_ns\": %s}".formatted(operations, failures, replySum, median);
        }
    }
}
