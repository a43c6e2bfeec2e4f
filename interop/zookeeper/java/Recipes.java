import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Scanner;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Collectors;
import org.apache.curator.framework.CuratorFramework;
import org.apache.curator.framework.CuratorFrameworkFactory;
import org.apache.curator.framework.recipes.cache.CuratorCache;
import org.apache.curator.framework.recipes.cache.CuratorCacheListener;
import org.apache.curator.framework.recipes.leader.LeaderLatch;
import org.apache.curator.framework.recipes.locks.InterProcessMutex;
import org.apache.curator.retry.RetryOneTime;
import org.apache.curator.x.discovery.ServiceCache;
import org.apache.curator.x.discovery.ServiceDiscovery;
import org.apache.curator.x.discovery.ServiceDiscoveryBuilder;
import org.apache.curator.x.discovery.ServiceInstance;
import org.apache.zookeeper.CreateMode;
import org.apache.zookeeper.KeeperException.Code;
import org.apache.zookeeper.Op;
import org.apache.zookeeper.OpResult;

/** Checks Curator's recipes. The arguments are three members, and each line of stdin names a check. */
public final class Recipes {
    private static final int TIMEOUT_SECONDS = 60;

    /** One client per member. */
    private final List<CuratorFramework> clients = new ArrayList<>();

    private Recipes(String[] members) {
        for (String member : members) {
            CuratorFramework client = CuratorFrameworkFactory.newClient(member, new RetryOneTime(100));
            client.start();
            clients.add(client);
        }
    }

    public static void main(String[] members) {
        Scanner input = new Scanner(System.in);
        while (input.hasNextLine()) {
            String name = input.nextLine();
            Recipes recipes = new Recipes(members);
            try {
                Recipes.class.getDeclaredMethod(name).invoke(recipes);
                System.out.println(name + ": passed");
            } catch (ReflectiveOperationException error) {
                error.printStackTrace();
                System.out.println(name + ": failed");
            }
            recipes.clients.forEach(CuratorFramework::close);
        }
        System.exit(0);
    }

    void mutex() throws Exception {
        clients.get(0).create().forPath("/count", bytes("0"));
        AtomicInteger holders = new AtomicInteger();
        List<Callable<Void>> workers = new ArrayList<>();
        for (int worker = 0; worker < 6; worker++) {
            CuratorFramework client = clients.get(worker % 3);
            workers.add(() -> increment(client, holders));
        }
        ExecutorService pool = Executors.newCachedThreadPool();
        for (Future<Void> result : pool.invokeAll(workers)) {
            result.get();
        }
        waitFor(() -> text(clients.get(0).getData().forPath("/count")), "60");
    }

    private static Void increment(CuratorFramework client, AtomicInteger holders) throws Exception {
        InterProcessMutex mutex = new InterProcessMutex(client, "/mutex");
        for (int round = 0; round < 10; round++) {
            expect(mutex.acquire(TIMEOUT_SECONDS, TimeUnit.SECONDS), true);
            expect(holders.incrementAndGet(), 1);
            int count = Integer.parseInt(text(client.getData().forPath("/count")));
            client.setData().forPath("/count", bytes(String.valueOf(count + 1)));
            holders.decrementAndGet();
            mutex.release();
        }
        return null;
    }

    void latch() throws Exception {
        List<LeaderLatch> latches = new ArrayList<>();
        for (CuratorFramework client : clients) {
            LeaderLatch latch = new LeaderLatch(client, "/latch", "latch-" + latches.size());
            latch.start();
            latches.add(latch);
            waitFor(() -> latch.getOurPath() != null, true);
        }
        Callable<Object> leaders = () -> latches.stream().map(LeaderLatch::hasLeadership).toList();
        waitFor(leaders, List.of(true, false, false));
        expect(latches.get(2).getLeader().getId(), "latch-0");
        latches.get(0).close();
        waitFor(leaders, List.of(false, true, false));
        // The second leader ends its session without leaving the latch.
        clients.get(1).close();
        expect(latches.get(2).await(TIMEOUT_SECONDS, TimeUnit.SECONDS), true);
        expect(latches.get(2).getParticipants().size(), 1);
    }

    void cache() throws Exception {
        CuratorFramework writer = clients.get(0);
        clients.get(1).create().forPath("/cache", bytes("root"));
        BlockingQueue<String> events = new LinkedBlockingQueue<>();
        Callable<String> next = () -> events.poll(TIMEOUT_SECONDS, TimeUnit.SECONDS);
        try (CuratorCache cache = CuratorCache.build(clients.get(1), "/cache")) {
            cache.listenable().addListener(CuratorCacheListener.builder()
                    .forCreates(node -> events.add("created " + node.getPath() + " " + text(node.getData())))
                    .forChanges((old, node) -> events.add("changed " + node.getPath() + " " + text(node.getData())))
                    .forDeletes(node -> events.add("deleted " + node.getPath()))
                    .forInitialized(() -> events.add("initialized"))
                    .build());
            cache.start();
            expect(next.call(), "created /cache root");
            expect(next.call(), "initialized");
            writer.create().forPath("/cache/a", bytes("1"));
            expect(next.call(), "created /cache/a 1");
            writer.create().forPath("/cache/a/b", bytes("2"));
            expect(next.call(), "created /cache/a/b 2");
            writer.setData().forPath("/cache/a/b", bytes("3"));
            expect(next.call(), "changed /cache/a/b 3");
            writer.delete().deletingChildrenIfNeeded().forPath("/cache/a");
            expect(next.call(), "deleted /cache/a/b");
            expect(next.call(), "deleted /cache/a");
            expect(cache.size(), 1);
        }
    }

    void discovery() throws Exception {
        List<ServiceDiscovery<Void>> registries = new ArrayList<>();
        for (CuratorFramework client : clients) {
            ServiceDiscovery<Void> registry =
                    ServiceDiscoveryBuilder.builder(Void.class).client(client).basePath("/services").build();
            registry.start();
            registries.add(registry);
        }
        registries.get(0).registerService(instance("a", 81));
        try (ServiceCache<Void> cache = registries.get(2).serviceCacheBuilder().name("stock").build()) {
            cache.start();
            Callable<Object> ports =
                    () -> cache.getInstances().stream().map(ServiceInstance::getPort).collect(Collectors.toSet());
            waitFor(ports, Set.of(81));
            expect(List.copyOf(registries.get(2).queryForNames()), List.of("stock"));
            registries.get(1).registerService(instance("b", 82));
            waitFor(ports, Set.of(81, 82));
            registries.get(1).updateService(instance("b", 83));
            waitFor(ports, Set.of(81, 83));
            clients.get(0).close();
            waitFor(ports, Set.of(83));
            registries.get(1).unregisterService(instance("b", 83));
            waitFor(ports, Set.of());
        }
    }

    private static ServiceInstance<Void> instance(String id, int port) throws Exception {
        return ServiceInstance.<Void>builder().name("stock").id(id).address("127.0.0.1").port(port).build();
    }

    void expiry() throws Exception {
        CuratorFramework client = clients.get(0);
        client.create().forPath("/expiry");
        client.create().creatingParentContainersIfNeeded().forPath("/expiry/occupied/a");
        client.create().creatingParentContainersIfNeeded().forPath("/expiry/outer/inner/a");
        client.create().withTtl(100).withMode(CreateMode.PERSISTENT_WITH_TTL).forPath("/expiry/ttl");
        client.create().withTtl(3_600_000).withMode(CreateMode.PERSISTENT_WITH_TTL).forPath("/expiry/hour");
        client.delete().forPath("/expiry/outer/inner/a");
        waitFor(() -> Set.copyOf(client.getChildren().forPath("/expiry")), Set.of("occupied", "hour"));
    }

    void multiRead() throws Exception {
        CuratorFramework client = clients.get(0);
        client.create().creatingParentsIfNeeded().forPath("/read/a", bytes("value"));
        List<Op> reads = List.of(Op.getData("/read/a"), Op.getData("/read/missing"), Op.getChildren("/read"));
        List<OpResult> results = client.getZookeeperClient().getZooKeeper().multi(reads);
        OpResult.GetDataResult found = (OpResult.GetDataResult) results.get(0);
        expect(text(found.getData()), "value");
        expect(found.getStat(), client.checkExists().forPath("/read/a"));
        expect(((OpResult.ErrorResult) results.get(1)).getErr(), Code.NONODE.intValue());
        expect(((OpResult.GetChildrenResult) results.get(2)).getChildren(), List.of("a"));
    }

    private static void waitFor(Callable<Object> read, Object expected) throws Exception {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(TIMEOUT_SECONDS);
        Object actual;
        while (!expected.equals(actual = read.call()) && System.nanoTime() - deadline < 0) {
            Thread.sleep(20);
        }
        expect(actual, expected);
    }

    private static void expect(Object actual, Object expected) {
        if (!Objects.equals(actual, expected)) {
            throw new AssertionError("got " + actual + ", expected " + expected);
        }
    }

    private static byte[] bytes(String text) {
        return text.getBytes(UTF_8);
    }

    private static String text(byte[] bytes) {
        return new String(bytes, UTF_8);
    }
}
