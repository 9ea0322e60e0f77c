package security;

import java.io.IOException;
import java.util.Map;
import kit.Checks;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.remoting.protocol.RequestCode;

/** {@link SecurityClient} with the commands that need the 5.x API. */
public final class SecurityClient5 {
    private SecurityClient5() {}

    public static void main(String[] args) throws IOException, InterruptedException {
        SecurityClient.serve(Map.of("pop", SecurityClient5::pop));
    }

    /** The group must be in POP mode. */
    private static String pop(SecurityClient client) throws Exception {
        client.sendNumbered(1);
        DefaultMQPushConsumer consumer = client.pushConsumer();
        consumer.setClientRebalance(false);
        client.startReceiving(consumer);
        String bodies = client.awaitMessages(1);
        Checks.await("a successful ACK_MESSAGE", SecurityClient.PATIENCE_SECONDS, () -> client.accepted.contains(RequestCode.ACK_MESSAGE));
        return bodies + " acknowledged";
    }
}
