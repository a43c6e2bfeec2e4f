import java.io.IOException;
import java.io.OutputStream;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryNTimes;
import org.apache.zookeeper.KeeperException;
import org.apache.zookeeper.ZooKeeper;
import org.apache.zookeeper.data.Stat;

/**
 * Contends for one Curator lock from several sessions, and prints a history for a checker.
 *
 * <pre>java -cp 'classes:lib/*' LockWorker CONNECT_STRING WORKERS</pre>
 *
 * <p>The program runs until stdin closes. It prints one line per event to stdout, in the order of the events:
 *
 * <pre>
 * acquired WORKER SESSION_HEX LOCK_NODE_CZXID   Curator has granted the lock
 * proving WORKER SESSION_HEX HOLD_NUMBER        the worker is about to write to its lock node
 * live WORKER SESSION_HEX HOLD_NUMBER           that write succeeded
 * releasing WORKER SESSION_HEX                  the worker is about to release the lock
 * </pre>
 *
 * <p>Each worker prints these lines in this order, and omits {@code live} if the write failed. WORKER and
 * HOLD_NUMBER count from 0, the latter per worker. SESSION_HEX is the session that owns the lock node, without
 * "0x". The czxid is decimal. The last hold of each worker may be incomplete.
 *
 * <p>A session can expire before its worker notices, so overlapping holds alone are no violation. A checker
 * applies two rules:
 *
 * <ol>
 *   <li>Two overlapping holds are a violation if the earlier holder proved its session live after the later
 *       one acquired. The earlier hold is the one with the lower czxid. It has proved this if it has a
 *       {@code live} line, and its {@code proving} line follows the later hold's {@code acquired} line. The
 *       position of {@code live} proves nothing, because the write's response can be delayed beyond the expiry.
 *   <li>No two holds have the same czxid.
 * </ol>
 */
public final class LockWorker implements Runnable {
    private static final String LOCK = "/torture/lock";

    private final String connectString;
    private final int worker;
    private long holds;

    private LockWorker(String connectString, int worker) {
        this.connectString = connectString;
        this.worker = worker;
    }

    public static void main(String[] args) throws IOException {
        System.setProperty("org.slf4j.simpleLogger.defaultLogLevel", "error");
        System.setProperty("zookeeper.sasl.client", "false");
        for (int worker = 0; worker < Integer.parseInt(args[1]); worker++) {
            new Thread(new LockWorker(args[0], worker)).start();
        }
        System.in.transferTo(OutputStream.nullOutputStream());
        // The monitor keeps the last line whole.
        synchronized (LockWorker.class) {
            Runtime.getRuntime().halt(0);
        }
    }

    /** Replaces the client after an error, since a failed call can leave a lock node in a live session. */
    @Override
    public void run() {
        while (true) {
            try (CuratorFramework client = newClient()) {
                client.start();
                while (true) {
                    hold(client);
                }
            } catch (Exception error) {
                System.err.println("worker " + worker + " starts a new session after " + error);
            }
        }
    }

    private CuratorFramework newClient() {
        return CuratorFrameworkFactory.builder()
                .connectString(connectString)
                .ensembleTracker(false)
                .sessionTimeoutMs(4000 + 1000 * (worker % 3))
                .connectionTimeoutMs(2000)
                .retryPolicy(new RetryNTimes(20, 200))
                .build();
    }

    private void hold(CuratorFramework client) throws Exception {
        Mutex mutex = new Mutex(client);
        if (!mutex.acquire(30, TimeUnit.SECONDS)) {
            throw new IOException("a timeout while waiting for the lock");
        }
        Stat node = client.checkExists().forPath(mutex.node());
        // Without the node, the session has expired since Curator granted the lock.
        if (node != null) {
            long hold = holds++;
            String holder = worker + " " + Long.toHexString(node.getEphemeralOwner());
            print("acquired " + holder + " " + node.getCzxid());
            try {
                Thread.sleep(ThreadLocalRandom.current().nextInt(10, 51));
                print("proving " + holder + " " + hold);
                if (write(client, mutex.node(), node.getEphemeralOwner())) {
                    print("live " + holder + " " + hold);
                }
            } finally {
                print("releasing " + holder);
            }
        }
        mutex.release();
    }

    /** Writes through the plain handle, because Curator would retry in another session. */
    private static boolean write(CuratorFramework client, String node, long session) throws Exception {
        ZooKeeper handle = client.getZookeeperClient().getZooKeeper();
        try {
            return handle.getSessionId() == session && handle.setData(node, new byte[0], -1) != null;
        } catch (KeeperException error) {
            return false;
        }
    }

    private static synchronized void print(String line) {
        System.out.println(line);
        System.out.flush();
    }

    /** Exposes the path of the holder's lock node. */
    private static final class Mutex extends InterProcessMutex {
        Mutex(CuratorFramework client) {
            super(client, LOCK);
        }

        String node() {
            return getLockPath();
        }
    }
}
