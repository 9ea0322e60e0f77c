package example;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/** Saves an order, and lets its message be delivered only if the order was accepted. */
final class Checkout implements TransactionListener {
    private enum Status { ACCEPTED, REJECTED }

    // A real service uses a database table that all its instances share, with the order id as its primary key.
    private final Map<String, Status> orders = new ConcurrentHashMap<>();

    @Override
    public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
        String orderId = message.getKeys();
        return saveIfAbsent(orderId, inStock(orderId) ? Status.ACCEPTED : Status.REJECTED);
    }

    @Override
    public LocalTransactionState checkLocalTransaction(MessageExt message) {
        // Saving the rejection keeps a slow checkout from accepting the order after this rollback.
        return saveIfAbsent(message.getKeys(), Status.REJECTED);
    }

    private LocalTransactionState saveIfAbsent(String orderId, Status status) {
        if (orders.putIfAbsent(orderId, status) == null) {
            System.out.println(orderId + ": " + status);
        }
        return switch (orders.get(orderId)) {
            case ACCEPTED -> LocalTransactionState.COMMIT_MESSAGE;
            case REJECTED -> LocalTransactionState.ROLLBACK_MESSAGE;
        };
    }

    private static boolean inStock(String orderId) {
        return !orderId.startsWith("piano");
    }
}
