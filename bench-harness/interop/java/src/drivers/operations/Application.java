package operations;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.compression.CompressionType;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/** Apache's clients, with traces. Each line of standard input is a command with tabs between its words, and gets one line back. */
public final class Application {
    private static final Map<String, DefaultMQPushConsumer> CONSUMERS = new HashMap<>();
    private static volatile boolean refuses;

    private Application() {
    }

    public static void main(String[] args) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer("shop", true, null);
        producer.setNamesrvAddr(args[0]);
        producer.setSendMsgTimeout(30_000);
        producer.setMqClientApiTimeout(30_000);
        producer.setHeartbeatBrokerInterval(1000);
        producer.start();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split("\t");
            String result = "";
            switch (words[0]) {
                case "send" -> {
                    producer.setCompressType(CompressionType.of(words[4]));
                    result = producer.send(new Message(words[1], "paid", words[2], words[3].getBytes(StandardCharsets.UTF_8))).getMsgId();
                }
                case "start" -> CONSUMERS.put(words[1], consumer(args[0], words[1], words[2]));
                case "stop" -> CONSUMERS.remove(words[1]).shutdown();
                case "refuse" -> refuses = Boolean.parseBoolean(words[1]);
                default -> throw new IllegalArgumentException(line);
            }
            System.out.println("done\t" + result);
        }
        System.exit(0);
    }

    /** A message that it refuses becomes a dead letter at once. */
    private static DefaultMQPushConsumer consumer(String namesrv, String group, String topic) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group, true, null);
        consumer.setNamesrvAddr(namesrv);
        consumer.setInstanceName(group);
        consumer.setMqClientApiTimeout(30_000);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setMaxReconsumeTimes(0);
        consumer.setPollNameServerInterval(1000);
        consumer.setPersistConsumerOffsetInterval(500);
        consumer.setAwaitTerminationMillisWhenShutdown(5000);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            if (refuses) {
                return ConsumeConcurrentlyStatus.RECONSUME_LATER;
            }
            for (MessageExt message : messages) {
                System.out.println(String.join("\t", "got", group, message.getTopic(), message.getMsgId()));
            }
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        return consumer;
    }
}
