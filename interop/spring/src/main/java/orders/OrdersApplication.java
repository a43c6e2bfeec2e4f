package orders;

import java.util.List;
import java.util.Map;

import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.cloud.context.config.annotation.RefreshScope;
import org.springframework.core.env.Environment;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** A Spring Boot app that serves its own properties. It has no code or settings for Synod. */
@SpringBootApplication
public class OrdersApplication {
    public static void main(String[] args) {
        SpringApplication.run(OrdersApplication.class, args);
    }

    record Shop(String greeting, String currency, String tier, List<String> hosts) {}

    @RefreshScope
    @RestController
    static class SettingsController {
        private final Map<String, Object> settings;

        SettingsController(@Value("${limit}") int limit, Environment environment) {
            Shop shop = Binder.get(environment).bind("shop", Shop.class).get();
            settings = Map.of("limit", limit, "shop", shop, "pid", ProcessHandle.current().pid());
        }

        @GetMapping("/settings")
        public Map<String, Object> settings() {
            return settings;
        }
    }
}
