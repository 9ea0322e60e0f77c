package example;

import static java.nio.charset.StandardCharsets.UTF_8;

import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.remoting.RPCHook;

/** Creates the clients and the messages of the order service. */
final class Clients {
    private static final String TOPIC = "OrdersJava";
    private static final int TIMEOUT_MILLIS = 30_000;

    private Clients() {}

    static TransactionMQProducer producer(String group) {
        var producer = new TransactionMQProducer(group, credentials());
        configure(producer);
        producer.setSendMsgTimeout(TIMEOUT_MILLIS);
        return producer;
    }

    static DefaultMQPushConsumer consumer(String group, String tags, MessageListenerConcurrently listener)
            throws MQClientException {
        var consumer = new DefaultMQPushConsumer(group, credentials());
        configure(consumer);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setAwaitTerminationMillisWhenShutdown(TIMEOUT_MILLIS);
        consumer.subscribe(TOPIC, tags);
        consumer.registerMessageListener(listener);
        return consumer;
    }

    static Message event(String tag, String orderId) {
        Message message = new Message(TOPIC, tag, orderId.getBytes(UTF_8));
        message.setKeys(orderId);
        return message;
    }

    static void requireOk(SendResult result) {
        if (result.getSendStatus() != SendStatus.SEND_OK) {
            throw new IllegalStateException("the send was not confirmed: " + result.getSendStatus());
        }
    }

    private static void configure(ClientConfig client) {
        client.setNamesrvAddr(System.getenv().getOrDefault("NAMESRV_ADDR", "127.0.0.1:9876"));
        client.setMqClientApiTimeout(TIMEOUT_MILLIS);
    }

    private static RPCHook credentials() {
        String user = System.getenv("MQ_USER");
        return user == null ? null : new AclClientRPCHook(new SessionCredentials(user, System.getenv("MQ_PASSWORD")));
    }
}
