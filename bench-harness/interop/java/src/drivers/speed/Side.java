package speed;

import java.util.List;
import java.util.function.Consumer;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/** A running broker with its NameServer, and the clients that use it. */
final class Side {
    static final int QUEUES = 8;
    private static final int TIMEOUT_MS = 30_000;
    private static final int ROUTE_POLL_MS = 50;

    final String title;
    final List<ProcessHandle> processes;
    final DefaultMQProducer producer = new DefaultMQProducer("speed");
    private final DefaultMQAdminExt admin = new DefaultMQAdminExt(TIMEOUT_MS);
    private final String nameServer;
    private final String broker;
    private int topics;

    /** Connects to the servers in {@code "TITLE NAMESERVER BROKER PID..."}. */
    Side(String description) throws MQClientException {
        List<String> words = List.of(description.split(" "));
        title = words.get(0);
        nameServer = words.get(1);
        broker = words.get(2);
        processes = words.stream().skip(3).map(pid -> ProcessHandle.of(Long.parseLong(pid)).orElseThrow()).toList();
        producer.setSendMsgTimeout(TIMEOUT_MS);
        producer.setRetryTimesWhenSendFailed(0);
        configure(producer).start();
        configure(admin).start();
    }

    /** Creates an empty topic, and waits for its route. */
    String newTopic() throws Exception {
        String topic = "Speed" + topics++;
        admin.createAndUpdateTopicConfig(broker, new TopicConfig(topic, QUEUES, QUEUES));
        for (int waited = 0; ; waited += ROUTE_POLL_MS) {
            try {
                producer.fetchPublishMessageQueues(topic);
                return topic;
            } catch (MQClientException noRoute) {
                if (waited >= TIMEOUT_MS) {
                    throw noRoute;
                }
                Thread.sleep(ROUTE_POLL_MS);
            }
        }
    }

    /** Starts a push consumer at the first message of the topic. */
    DefaultMQPushConsumer consume(String topic, Consumer<MessageExt> received) throws MQClientException {
        DefaultMQPushConsumer consumer = configure(new DefaultMQPushConsumer(topic + "Group"));
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            messages.forEach(received);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        return consumer;
    }

    private <T extends ClientConfig> T configure(T client) {
        client.setNamesrvAddr(nameServer);
        client.setMqClientApiTimeout(TIMEOUT_MS);
        return client;
    }
}
