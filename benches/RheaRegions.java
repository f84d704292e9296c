import com.alipay.sofa.jraft.JRaftUtils;
import com.alipay.sofa.jraft.rhea.client.DefaultRheaKVStore;
import com.alipay.sofa.jraft.rhea.options.PlacementDriverOptions;
import com.alipay.sofa.jraft.rhea.options.RegionEngineOptions;
import com.alipay.sofa.jraft.rhea.options.RheaKVStoreOptions;
import com.alipay.sofa.jraft.rhea.options.RocksDBOptions;
import com.alipay.sofa.jraft.rhea.options.StoreEngineOptions;
import com.alipay.sofa.jraft.rhea.storage.KVEntry;
import com.alipay.sofa.jraft.rhea.storage.StorageType;
import com.alipay.sofa.jraft.rpc.RaftRpcFactory;
import com.alipay.sofa.jraft.rpc.RpcServer;
import com.alipay.sofa.jraft.rpc.impl.BoltRaftRpcFactory;
import com.alipay.sofa.jraft.rpc.impl.BoltRpcServer;
import com.alipay.sofa.jraft.util.Endpoint;
import com.alipay.sofa.jraft.util.SPI;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.IntStream;

/**
 * RheaKV on RocksDB for benches/ranges, with several regions, a fsynced log and ReadIndex reads.
 *
 * <p>The arguments are "ID DIRECTORY ADDRESS...". It answers the benchmark's lines as broker/range-store/examples/range_load.rs does.
 */
public final class RheaRegions {
    private static final int SCAN_KEYS = 100;
    private static final int BATCH_BYTES = 64 << 10;
    private static final int KEY_BYTES = 16;

    private final Path directory;
    private final String peers;
    private final Endpoint self;
    private final DefaultRheaKVStore store = new DefaultRheaKVStore();
    /** Values are slices of these random bytes, so they cannot be compressed. */
    private final byte[] noise = new byte[1 << 20];
    private int regions;
    private long keysPerRegion;
    private int valueBytes;
    private int[] targets;
    private Load load;

    public static void main(String[] args) {
        // The libraries print to standard output too.
        var answers = System.out;
        System.setOut(System.err);

        try (var lines = new BufferedReader(new InputStreamReader(System.in))) {
            var driver = new RheaRegions(Integer.parseInt(args[0]), Path.of(args[1]), List.of(args).subList(2, args.length));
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

    private RheaRegions(int id, Path directory, List<String> addresses) {
        this.directory = directory;
        peers = String.join(",", addresses);
        self = JRaftUtils.getEndPoint(addresses.get(id - 1));
        new Random(0).nextBytes(noise);
    }

    private Object execute(String[] words) throws InterruptedException {
        return switch (words[0]) {
            case "open" -> {
                regions = Integer.parseInt(words[1]);
                keysPerRegion = Long.parseLong(words[2]);
                valueBytes = Integer.parseInt(words[3]);
                yield open();
            }
            case "fill" -> fill();
            case "lead" -> {
                targets = IntStream.range(0, regions).filter(region -> store.isLeader(region)).toArray();
                yield targets.length;
            }
            case "start" -> {
                load = new Load(words[1].equals("scan"), Integer.parseInt(words[2]));
                yield load.start();
            }
            case "stop" -> load.stop();
            default -> throw new IllegalArgumentException("unknown command: " + words[0]);
        };
    }

    private int open() {
        var ranges = new ArrayList<RegionEngineOptions>();
        for (int region = 0; region < regions; region++) {
            var range = new RegionEngineOptions();
            range.setRegionId((long) region);
            if (region > 0) {
                range.setStartKeyBytes(key(region * keysPerRegion));
            }
            if (region + 1 < regions) {
                range.setEndKeyBytes(key((region + 1) * keysPerRegion));
            }
            ranges.add(range);
        }

        var database = new RocksDBOptions();
        database.setDbPath(directory.resolve("state").toString());

        var engine = new StoreEngineOptions();
        engine.setStorageType(StorageType.RocksDB);
        engine.setRocksDBOptions(database);
        engine.setRaftDataPath(directory.resolve("raft").toString());
        engine.setServerAddress(self);
        engine.setRegionEngineOptionsList(ranges);
        engine.getCommonNodeOptions().getRaftOptions().setSync(true);
        // With the default of 1 s, a saturated machine would cause elections.
        engine.getCommonNodeOptions().setElectionTimeoutMs(5000);

        var placement = new PlacementDriverOptions();
        placement.setFake(true);

        var options = new RheaKVStoreOptions();
        options.setInitialServerList(peers);
        options.setPlacementDriverOptions(placement);
        options.setStoreEngineOptions(engine);
        options.setFailoverRetries(20);
        options.setFutureTimeoutMillis(60_000);
        if (!store.init(options)) {
            throw new IllegalStateException("RheaKV did not start");
        }
        return regions;
    }

    /** Writes every key, with one batch in flight for each region. */
    private long fill() {
        long batchKeys = Math.max(1, BATCH_BYTES / (KEY_BYTES + valueBytes));
        long written = 0;

        for (long from = 0; from < keysPerRegion; from += batchKeys) {
            var writes = new ArrayList<CompletableFuture<Boolean>>();
            for (int region = 0; region < regions; region++) {
                var batch = new ArrayList<KVEntry>();
                for (long number = from; number < Math.min(from + batchKeys, keysPerRegion); number++) {
                    batch.add(new KVEntry(key(region * keysPerRegion + number), value()));
                }
                written += batch.size();
                writes.add(store.put(batch));
            }

            for (var write : writes) {
                if (!write.join()) {
                    throw new IllegalStateException("RheaKV refused a batch");
                }
            }
        }
        return written;
    }

    private static byte[] key(long number) {
        return ByteBuffer.allocate(KEY_BYTES).putLong(KEY_BYTES - Long.BYTES, number).array();
    }

    private byte[] value() {
        int from = ThreadLocalRandom.current().nextInt(noise.length - valueBytes);
        return Arrays.copyOfRange(noise, from, from + valueBytes);
    }

    /** A closed loop without threads of its own: each completion sends the next operation. */
    private final class Load {
        final boolean isScan;
        final int inFlight;
        final CountDownLatch running;
        final AtomicLong operations = new AtomicLong();
        final AtomicLong failures = new AtomicLong();
        volatile boolean isStopped;
        volatile boolean hasWrongResult;

        Load(boolean isScan, int inFlight) {
            this.isScan = isScan;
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

            var random = ThreadLocalRandom.current();
            long first = targets[random.nextInt(targets.length)] * keysPerRegion;
            if (isScan) {
                long from = first + random.nextLong(keysPerRegion - SCAN_KEYS + 1);
                store.scan(key(from), key(from + SCAN_KEYS), true)
                        .whenComplete((pairs, error) -> complete(error, pairs != null && pairs.size() == SCAN_KEYS));
                return;
            }

            byte[] key = key(first + random.nextLong(keysPerRegion));
            if (random.nextInt(10) == 0) {
                store.put(key, value()).whenComplete((isWritten, error) -> complete(error, Boolean.TRUE.equals(isWritten)));
            } else {
                store.get(key, true).whenComplete((value, error) -> complete(error, value != null && value.length == valueBytes));
            }
        }

        void complete(Throwable error, boolean isCorrect) {
            if (error != null) {
                error.printStackTrace();
                failures.incrementAndGet();
                running.countDown();
                return;
            }

            if (!isCorrect) {
                hasWrongResult = true;
            }
            operations.incrementAndGet();
            send();
        }

        String stop() throws InterruptedException {
            isStopped = true;
            if (!running.await(60, TimeUnit.SECONDS)) {
                throw new IllegalStateException("operations are still in flight after 60 s");
            }
            if (hasWrongResult) {
                throw new IllegalStateException("a read or a scan missed a key, or a write was refused");
            }

            return "{\"operations\": %s, \"failures\": %s}".formatted(operations, failures);
        }
    }

    /** The default RPC factory, except that a server listens only on its own address. benches/ranges registers it. */
    @SPI(priority = 1)
    public static final class LoopbackRpc extends BoltRaftRpcFactory {
        @Override
        public RpcServer createRpcServer(Endpoint endpoint, RaftRpcFactory.ConfigHelper<RpcServer> helper) {
            var server = new BoltRpcServer(new com.alipay.remoting.rpc.RpcServer(endpoint.getIp(), endpoint.getPort(), true));
            if (helper != null) {
                helper.config(server);
            }
            return server;
        }
    }
}
