package example;

import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.stereotype.Service;

/** Simulates a warehouse that refuses the first request for each order, and ships no order twice. */
@Service
class Warehouse {
    private final Set<String> requested = ConcurrentHashMap.newKeySet();
    private final Map<String, CompletableFuture<Order>> shipments = new ConcurrentHashMap<>();

    void ship(Order order) {
        if (requested.add(order.id())) {
            System.out.println(order.id() + ": the warehouse is busy");
            throw new IllegalStateException("the warehouse is busy");
        }
        shipment(order.id()).complete(order);
    }

    CompletableFuture<Order> shipment(String orderId) {
        return shipments.computeIfAbsent(orderId, id -> new CompletableFuture<>());
    }
}
