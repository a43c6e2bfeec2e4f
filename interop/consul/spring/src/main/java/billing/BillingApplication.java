package billing;

import java.util.List;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.core.env.Environment;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;

/** Serves what Spring Cloud Consul has read. It has no code or settings for Synod. */
@SpringBootApplication
@RestController
public class BillingApplication {
    private final DiscoveryClient discovery;
    private final Environment environment;

    BillingApplication(DiscoveryClient discovery, Environment environment) {
        this.discovery = discovery;
        this.environment = environment;
    }

    public static void main(String[] args) {
        SpringApplication.run(BillingApplication.class, args);
    }

    @GetMapping("/property/{name}")
    String property(@PathVariable("name") String name) {
        return environment.getProperty(name, "unset");
    }

    @GetMapping("/services")
    List<String> services() {
        return discovery.getServices();
    }

    @GetMapping("/services/{name}")
    List<String> instances(@PathVariable("name") String name) {
        return discovery.getInstances(name).stream().map(instance -> instance.getUri().toString()).toList();
    }
}
