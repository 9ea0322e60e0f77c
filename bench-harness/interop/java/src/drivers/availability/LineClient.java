package availability;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Scanner;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.selector.SelectMessageQueueByHash;
import org.apache.rocketmq.common.message.Message;

/**
 * A remoting client at its defaults in a process of its own, which runs on the jars of 4.9 or 5.5. It sends each line of its input as a body,
 * without waiting for earlier ones, and prints {@code sent BODY OUTCOME}. For each delivery it prints {@code got BODY}.
 */
public final class LineClient {
    private LineClient() {
    }

    /** NAMESERVER TOPIC MODE. The mode {@code send} has no consumer, {@code plain} has one, and {@code ordered} also uses a selector. */
    public static void main(String[] args) throws Exception {
        String topic = args[1];
        DefaultMQProducer producer = new DefaultMQProducer(topic);
        producer.setNamesrvAddr(args[0]);
        producer.start();
        // The first request of a JVM can time out on a busy host, which would end the consumer's start.
        Clock.await("a route", () -> !producer.fetchPublishMessageQueues(topic).isEmpty());
        if (!args[2].equals("send")) {
            DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(topic);
            consumer.setNamesrvAddr(args[0]);
            consumer.subscribe(topic, "*");
            consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
                messages.forEach(message -> System.out.println("got " + new String(message.getBody(), UTF_8)));
                return ConsumeOrderlyStatus.SUCCESS;
            });
            consumer.start();
        }
        ExecutorService senders = Executors.newCachedThreadPool();
        for (Scanner lines = new Scanner(System.in, UTF_8); lines.hasNextLine();) {
            String body = lines.nextLine();
            senders.execute(() -> System.out.println("sent " + body + " " + send(producer, topic, body, args[2].equals("ordered"))));
        }
        System.exit(0);
    }

    /** The selector's hash is the whole sequence number, so the messages of one queue pass through every alias. */
    private static String send(DefaultMQProducer producer, String topic, String body, boolean ordered) {
        Message message = new Message(topic, body.getBytes(UTF_8));
        try {
            SendResult result = ordered ? producer.send(message, new SelectMessageQueueByHash(), Integer.valueOf(body)) : producer.send(message);
            return result.getSendStatus().name();
        } catch (Exception e) {
            return String.valueOf(e.getCause() == null ? e : e.getCause());
        }
    }
}
