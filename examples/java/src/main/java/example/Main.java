package example;

import java.util.HashSet;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.common.message.MessageExt;

/** Places three orders: one is out of stock, one is billed, and one becomes a dead letter. */
public final class Main {
    private Main() {}

    public static void main(String[] args) throws Exception {
        BlockingQueue<String> finished = new LinkedBlockingQueue<>();

        var producer = Clients.producer("orders-java-checkout");
        producer.setTransactionListener(new Checkout());

        var billing = Clients.consumer("orders-java-billing", "placed", new Billing(producer, finished::add));
        billing.setMaxReconsumeTimes(Billing.RETRIES);

        var reviews = Clients.consumer("orders-java-reviews", "review", (messages, context) -> {
            for (MessageExt message : messages) {
                long seconds = (message.getStoreTimestamp() - message.getBornTimestamp()) / 1000;
                System.out.println(message.getKeys() + ": review requested after " + seconds + " s");
                finished.add(message.getKeys());
            }
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });

        try {
            producer.start();
            billing.start();
            reviews.start();
            long run = System.currentTimeMillis();
            for (String orderId : List.of("piano-" + run, "book-" + run, "sofa-" + run)) {
                Clients.requireOk(producer.sendMessageInTransaction(Clients.event("placed", orderId), null));
            }
            // A real service would run until it is stopped.
            waitFor(finished, List.of("book-" + run, "sofa-" + run));
        } finally {
            reviews.shutdown();
            billing.shutdown();
            producer.shutdown();
        }
    }

    private static void waitFor(BlockingQueue<String> finished, List<String> orderIds)
            throws InterruptedException, TimeoutException {
        var pending = new HashSet<>(orderIds);
        while (!pending.isEmpty()) {
            String orderId = finished.poll(3, TimeUnit.MINUTES);
            if (orderId == null) {
                throw new TimeoutException("still waiting for " + pending);
            }
            pending.remove(orderId);
        }
    }
}
