import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.client.RedisException;
import org.redisson.config.Config;

/** Takes and releases Redisson's lock in a loop. The holder that finds the file `trap` keeps the lock forever. */
public class LockHolder {
    public static void main(String[] arguments) throws Exception {
        Config config = new Config().setLockWatchdogTimeout(15_000);
        config.useSingleServer().setAddress("redis://127.0.0.1:" + System.getenv("PORT"));
        RLock lock = Redisson.create(config).getLock("lock");

        for (long turn = 0; ; turn++) {
            try {
                lock.lock();
                work(turn);

                // The lock is reentrant, so a request that Redisson sent again may have taken it twice.
                do {
                    lock.unlock();
                } while (lock.isHeldByCurrentThread());
            } catch (RedisException error) {
                System.err.println(error);
            }

            Thread.sleep(10);
        }
    }

    private static void work(long turn) throws IOException, InterruptedException {
        report("entered", turn);
        if (Files.deleteIfExists(Path.of("trap"))) {
            report("stuck", turn);
            Thread.currentThread().join();
        }

        Thread.sleep(10);
        report("left", turn);
    }

    private static void report(String event, long turn) throws IOException {
        Files.writeString(Path.of("events"), event + " " + System.getenv("NAME") + " " + turn + "\n", StandardOpenOption.APPEND);
    }
}
