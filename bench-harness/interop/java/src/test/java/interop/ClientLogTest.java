package interop;

import static org.junit.jupiter.api.Assertions.assertThrows;

import java.util.concurrent.CompletableFuture;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.junit.jupiter.api.Test;

/** The judge of the other tests must not be blind, nor blame a test for its neighbour. */
class ClientLogTest extends Interop {
    @Test
    void lineOfAClientsThreadFailsItsTestAlone() throws Exception {
        sendAll(producerFor(topic, 1), topic, "m", 1);
        CompletableFuture<Void> logged = new CompletableFuture<>();
        DefaultMQPushConsumer consumer = clients.push(group);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            ClientLog.add(true, "planted", "CODE: 2 DESC: broker busy", null);
            logged.complete(null);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        logged.get();

        ClientLog.assertQuiet(PREFIX + "neighbour-", begun, null);
        assertThrows(AssertionError.class, () -> ClientLog.assertQuiet(name, begun, null));
        stop(consumer::shutdown);
        assertThrows(AssertionError.class, () -> ClientLog.assertQuiet(name, begun, expected), "a stop excuses no answer of the broker");
        expectWarnings("planted");
    }
}
