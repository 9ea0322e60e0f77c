package example;

import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyContext;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.MQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/** Bills each order once, and schedules a request for a review. */
final class Billing implements MessageListenerConcurrently {
    static final int RETRIES = 2;

    // A real service uses a database table, with the order id as its primary key.
    private final Set<String> invoices = ConcurrentHashMap.newKeySet();
    private final MQProducer producer;
    private final Consumer<String> onLastFailure;

    Billing(MQProducer producer, Consumer<String> onLastFailure) {
        this.producer = producer;
        this.onLastFailure = onLastFailure;
    }

    @Override
    public ConsumeConcurrentlyStatus consumeMessage(List<MessageExt> messages, ConsumeConcurrentlyContext context) {
        for (MessageExt message : messages) {
            try {
                bill(message.getKeys());
            } catch (Exception error) {
                report(message, error);
                context.setDelayLevelWhenNextConsume(1); // Retry after 1 s. Omit this for growing pauses.
                return ConsumeConcurrentlyStatus.RECONSUME_LATER;
            }
        }
        return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
    }

    private void bill(String orderId) throws Exception {
        if (orderId.startsWith("sofa")) {
            throw new IllegalStateException("the card was declined"); // A simulated fault.
        }
        if (invoices.add(orderId)) {
            System.out.println(orderId + ": billed");
        }
        // Send this for a duplicate too, because the earlier attempt may have failed right here.
        Message reminder = Clients.event("review", orderId);
        reminder.setDelayTimeSec(3);
        Clients.requireOk(producer.send(reminder));
    }

    private void report(MessageExt message, Exception error) {
        int attempt = message.getReconsumeTimes() + 1;
        System.out.println(message.getKeys() + ": attempt " + attempt + " failed: " + error.getMessage());
        if (attempt > RETRIES) {
            onLastFailure.accept(message.getKeys());
        }
    }
}
