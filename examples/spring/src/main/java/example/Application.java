package example;

import java.util.concurrent.TimeUnit;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.springframework.boot.CommandLineRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;

/** Sends an unpaid order and a paid one, and waits until the paid one is shipped. */
@SpringBootApplication
public class Application {
    public static void main(String[] args) {
        // A real service omits close(), and runs until it is stopped.
        SpringApplication.run(Application.class, args).close();
    }

    @Bean
    CommandLineRunner placeOrders(RocketMQTemplate template, Warehouse warehouse) {
        return args -> {
            long run = System.currentTimeMillis();
            send(template, "placed", new Order("lamp-" + run, "Lisbon"));
            send(template, "paid", new Order("book-" + run, "Hangzhou"));
            Order shipped = warehouse.shipment("book-" + run).get(3, TimeUnit.MINUTES);
            System.out.println(shipped.id() + ": shipped to " + shipped.city());
        };
    }

    private static void send(RocketMQTemplate template, String tag, Order order) {
        SendStatus status = template.syncSend("OrdersSpring:" + tag, order).getSendStatus();
        if (status != SendStatus.SEND_OK) {
            throw new IllegalStateException("the send was not confirmed: " + status);
        }
    }
}
