package availability;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.util.List;
import java.util.function.IntConsumer;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/** Apache's remoting client. All settings are the defaults, except for the route refresh of the REMOTING_FRESH producer. */
final class RemotingClient implements Client {
    private final String topic;
    private final boolean ordered;
    private final DefaultMQProducer producer;
    private final DefaultMQPushConsumer consumer;

    RemotingClient(Access access, String topic, Stream.Kind kind, IntConsumer delivered) throws MQClientException {
        this.topic = topic;
        ordered = kind.ordered();
        AclClientRPCHook hook = access.user() == null ? null : new AclClientRPCHook(access.user());
        consumer = new DefaultMQPushConsumer(topic, hook);
        consumer.setNamesrvAddr(access.nameServer());
        consumer.subscribe(topic, "*");
        if (ordered) {
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
                deliver(messages, delivered);
                return ConsumeOrderlyStatus.SUCCESS;
            });
        } else {
            consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                deliver(messages, delivered);
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
        }
        consumer.start();
        producer = new DefaultMQProducer(topic, hook);
        producer.setNamesrvAddr(access.nameServer());
        if (kind == Stream.Kind.REMOTING_FRESH) {
            producer.setPollNameServerInterval(100);
        }
        producer.start();
    }

    private static void deliver(List<MessageExt> messages, IntConsumer delivered) {
        messages.forEach(message -> delivered.accept(Integer.parseInt(new String(message.getBody(), UTF_8))));
    }

    @Override
    public void send(int sequence) throws Exception {
        Message message = new Message(topic, Integer.toString(sequence).getBytes(UTF_8));
        SendResult result = ordered ? producer.send(message, (queues, sent, argument) -> queues.get(Client.key(sequence)), null) : producer.send(message);
        if (result.getSendStatus() != SendStatus.SEND_OK) {
            throw new IOException("status " + result.getSendStatus());
        }
    }

    @Override
    public void close() {
        producer.shutdown();
        consumer.shutdown();
    }
}
