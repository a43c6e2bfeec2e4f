import java.io.IOException;
import java.io.OutputStream;
import java.util.Scanner;
import java.util.Set;
import java.util.TreeSet;
import org.apache.dubbo.config.ApplicationConfig;
import org.apache.dubbo.config.ProtocolConfig;
import org.apache.dubbo.config.ReferenceConfig;
import org.apache.dubbo.config.RegistryConfig;
import org.apache.dubbo.config.ServiceConfig;
import org.apache.dubbo.config.bootstrap.DubboBootstrap;
import org.apache.dubbo.rpc.RpcException;
import org.apache.dubbo.rpc.cluster.ClusterInvoker;

/**
 * A Dubbo provider or consumer, which runs until stdin closes. ZooKeeper is its registry, its configuration
 * center and its metadata store, as by default.
 *
 * <pre>DubboApp MEMBER provider PORT | DubboApp MEMBER consumer</pre>
 */
public final class DubboApp {
    public interface Stock {
        /** Returns the provider's port. */
        int port();
    }

    private DubboApp() {}

    public static void main(String[] args) throws IOException {
        // This logger warns repeatedly if loopback is the only interface.
        System.setProperty("org.slf4j.simpleLogger.log.org.apache.dubbo.common.utils.NetUtils", "off");
        // These timeouts decide when a killed provider leaves the registry.
        System.setProperty("curator-default-session-timeout", "8000");
        RegistryConfig registry = new RegistryConfig("zookeeper://" + args[0] + "?session=8000&delay-notification=0");
        ApplicationConfig application = new ApplicationConfig(args[1]);
        application.setQosEnable(false);
        application.setEnableFileCache(false);
        DubboBootstrap dubbo = DubboBootstrap.getInstance().application(application).registry(registry);
        if (args[1].equals("provider")) {
            provide(dubbo, Integer.parseInt(args[2]));
        } else {
            consume(dubbo);
        }
        Runtime.getRuntime().halt(0);
    }

    private static void provide(DubboBootstrap dubbo, int port) throws IOException {
        ServiceConfig<Stock> service = new ServiceConfig<>();
        service.setInterface(Stock.class);
        service.setRef(new Provider(port));
        dubbo.protocol(new ProtocolConfig("dubbo", port)).service(service).start();
        System.out.println("provider: started");
        System.in.transferTo(OutputStream.nullOutputStream());
    }

    public record Provider(int port) implements Stock {}

    /** Prints, for each line of stdin, the providers that the registry lists and those that respond. */
    @SuppressWarnings("deprecation") // getInvoker
    private static void consume(DubboBootstrap dubbo) {
        ReferenceConfig<Stock> reference = new ReferenceConfig<>();
        reference.setInterface(Stock.class);
        reference.setLoadbalance("roundrobin");
        dubbo.reference(reference).start();
        Stock stock = reference.get();
        Scanner input = new Scanner(System.in);
        while (input.hasNextLine()) {
            input.nextLine();
            Set<Integer> listed = new TreeSet<>();
            Set<Integer> responded = new TreeSet<>();
            // Dubbo stops calling a provider whose connection breaks, so calls alone do not test the registry.
            ClusterInvoker<?> cluster = (ClusterInvoker<?>) reference.getInvoker();
            cluster.getDirectory().getAllInvokers().forEach(invoker -> listed.add(invoker.getUrl().getPort()));
            for (int call = 0; call < 10; call++) {
                try {
                    responded.add(stock.port());
                } catch (RpcException error) {
                    System.out.println(error);
                }
            }
            System.out.println("consumer: listed " + listed + ", responded " + responded);
        }
    }
}
