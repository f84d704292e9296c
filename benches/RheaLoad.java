import com.alipay.sofa.jraft.rhea.client.DefaultRheaKVStore;
import com.alipay.sofa.jraft.rhea.client.RheaKVStore;
import com.alipay.sofa.jraft.rhea.options.PlacementDriverOptions;
import com.alipay.sofa.jraft.rhea.options.RegionRouteTableOptions;
import com.alipay.sofa.jraft.rhea.options.RheaKVStoreOptions;
import com.alipay.sofa.jraft.rhea.options.StoreEngineOptions;
import com.alipay.sofa.jraft.rhea.storage.StorageType;
import com.alipay.sofa.jraft.util.Endpoint;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicLong;

/**
 * RheaKV for benches/redis, with its memory store and otherwise its defaults: a fsynced log, and linearizable reads.
 *
 * <p>"server PEERS PORT DIRECTORY" runs one server. "load PEERS KEYS CLIENTS" sends the load of programs/go/redis/load, and reports as that does.
 */
public final class RheaLoad {
    private static final int PIPELINE = 100;
    private static final byte[] VALUE = new byte[100];

    public static void main(String[] args) throws Exception {
        var placement = new PlacementDriverOptions();
        placement.setFake(true);
        var options = new RheaKVStoreOptions();
        options.setInitialServerList(args[1]);
        options.setPlacementDriverOptions(placement);
        if (args[0].equals("server")) {
            var engine = new StoreEngineOptions();
            engine.setStorageType(StorageType.Memory);
            engine.setServerAddress(new Endpoint("127.0.0.1", Integer.parseInt(args[2])));
            engine.setRaftDataPath(args[3]);
            options.setStoreEngineOptions(engine);
            start(options);
            System.out.println("started");
            Thread.currentThread().join();
        }
        var route = new RegionRouteTableOptions();
        route.setRegionId(-1L);
        route.setInitialServerList(args[1]);
        placement.setRegionRouteTableOptionsList(List.of(route));
        options.setFailoverRetries(20);
        options.setFutureTimeoutMillis(60_000);
        load(start(options), Integer.parseInt(args[2]), Integer.parseInt(args[3]));
    }

    private static RheaKVStore start(RheaKVStoreOptions options) {
        var store = new DefaultRheaKVStore();
        if (!store.init(options)) {
            throw new IllegalStateException("RheaKV did not start");
        }
        return store;
    }

    private static void load(RheaKVStore store, int count, int clients) throws Exception {
        byte[][] keys = new byte[count][];
        var writes = new CompletableFuture<?>[count];
        store.bPut("first", VALUE);
        for (int number = 0; number < count; number++) {
            keys[number] = String.format("key:%012d", number).getBytes();
            writes[number] = store.put(keys[number], VALUE);
        }
        CompletableFuture.allOf(writes).join();
        var operations = new AtomicLong();
        for (int client = 0; client < clients; client++) {
            var thread = new Thread(() -> {
                var random = ThreadLocalRandom.current();
                var replies = new CompletableFuture<?>[PIPELINE];
                while (true) {
                    for (int position = 0; position < PIPELINE; position++) {
                        byte[] key = keys[random.nextInt(count)];
                        replies[position] = random.nextInt(10) == 0 ? store.put(key, VALUE) : store.get(key, true);
                    }
                    CompletableFuture.allOf(replies).join();
                    operations.addAndGet(PIPELINE);
                }
            });
            thread.setUncaughtExceptionHandler((failed, error) -> {
                error.printStackTrace();
                System.exit(1);
            });
            thread.start();
        }
        var lines = new BufferedReader(new InputStreamReader(System.in));
        while (lines.readLine() != null) {
            System.out.println("{\"operations\": " + operations.getAndSet(0) + "}");
        }
        System.exit(0);
    }
}
