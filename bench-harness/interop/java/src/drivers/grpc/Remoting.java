package grpc;

import static grpc.Support.*;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.compression.CompressionType;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/** Messages between the gRPC client and the remoting client 5.5.0. */
final class Remoting {
    /** The remoting producer compresses bodies from 4 KiB on. */
    private static final String LARGE = "compress me ".repeat(2000);

    private static DefaultMQAdminExt admin;

    private Remoting() {
    }

    static void from(String name) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer(name);
        producer.setNamesrvAddr(NAMESRV);
        producer.setInstanceName(name);
        producer.setSendMsgTimeout((int) REQUEST_TIMEOUT.toMillis());
        producer.setMqClientApiTimeout((int) REQUEST_TIMEOUT.toMillis());
        producer.start();
        try (SimpleConsumer consumer = simpleConsumer(name)) {
            Map<String, String> sent = new HashMap<>();
            sent.put(send(producer, name, "small"), "small");
            for (CompressionType type : List.of(CompressionType.ZLIB, CompressionType.LZ4, CompressionType.ZSTD)) {
                producer.setCompressType(type);
                sent.put(send(producer, name, type + LARGE), type + LARGE);
            }
            Map<String, String> received = new HashMap<>();
            for (MessageView got : receive(consumer, sent.size())) {
                received.put(got.getMessageId().toString(), text(got));
                equal("tag", Optional.of("paid"), got.getTag());
                equal("keys", Set.of("order-7", "user-9"), Set.copyOf(got.getKeys()));
                equal("properties", Map.of("city", "Zürich 杭州"), got.getProperties());
                consumer.ack(got);
            }
            equal("ids", sent.keySet(), received.keySet());
            sent.forEach((id, body) -> equal("body", body, received.get(id)));
        } finally {
            producer.shutdown();
        }
    }

    private static String send(DefaultMQProducer producer, String topic, String body) throws Exception {
        Message message = new Message(topic, "paid", "order-7 user-9", body.getBytes(StandardCharsets.UTF_8));
        message.putUserProperty("city", "Zürich 杭州");
        return producer.send(message).getMsgId();
    }

    static void to(String name) throws Exception {
        List<MessageExt> consumed = new CopyOnWriteArrayList<>();
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(name);
        consumer.setNamesrvAddr(NAMESRV);
        consumer.setInstanceName(name);
        consumer.setMqClientApiTimeout((int) REQUEST_TIMEOUT.toMillis());
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(name, "paid");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            consumed.addAll(messages);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        try (Producer producer = producer(name)) {
            String id = producer.send(message(name, LARGE).setTag("paid").setKeys("order-7", "user-9").addProperty("city", "Zürich 杭州").build())
                .getMessageId().toString();
            await("a message", consumed, () -> !consumed.isEmpty());
            MessageExt got = consumed.get(0);
            equal("id", id, got.getMsgId());
            equal("body", ByteBuffer.wrap(LARGE.getBytes(StandardCharsets.UTF_8)), ByteBuffer.wrap(got.getBody()));
            equal("tag", "paid", got.getTags());
            equal("keys", Set.of("order-7", "user-9"), Set.of(got.getKeys().split(" ")));
            equal("property", "Zürich 杭州", got.getUserProperty("city"));
        } finally {
            consumer.shutdown();
        }
    }

    private static synchronized DefaultMQAdminExt admin() throws Exception {
        if (admin == null) {
            admin = new DefaultMQAdminExt(REQUEST_TIMEOUT.toMillis());
            admin.setNamesrvAddr(NAMESRV);
            admin.start();
        }
        return admin;
    }

    /** Waits until the topic's consume queues have that many messages. */
    static void awaitStored(String topic, long count) throws Exception {
        Map<String, Long> stored = new TreeMap<>();
        await(count + " messages in the queues", stored, () -> {
            stored.clear();
            admin().examineTopicStats(topic).getOffsetTable()
                .forEach((queue, offsets) -> stored.merge(queue.getBrokerName(), offsets.getMaxOffset(), Long::sum));
            return stored.values().stream().mapToLong(Long::longValue).sum() >= count;
        });
    }
}
