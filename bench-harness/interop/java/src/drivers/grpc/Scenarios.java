package grpc;

import static grpc.Support.*;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.LitePushConsumer;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.SendReceipt;

/** What only the Java client is tested with. {@code grpc/table} has the scenarios of all clients. */
final class Scenarios {
    private Scenarios() {
    }

    static Map<String, Main.Scenario> all() {
        Map<String, Main.Scenario> all = new LinkedHashMap<>();
        all.put("recall", Scenarios::recall);
        all.put("priority", Scenarios::priority);
        all.put("from-remoting", Remoting::from);
        all.put("to-remoting", Remoting::to);
        if (System.getenv("TARGET").equals("apache")) {
            System.out.println("skip  " + Main.PREFIX + ": lite: Apache's proxy has no lite topics in local mode");
        } else {
            all.put("lite", Scenarios::lite);
        }
        return all;
    }

    /** The recalled message was due before the other one. */
    private static void recall(String name) throws Exception {
        try (SimpleConsumer consumer = simpleConsumer(name); Producer producer = producer(name)) {
            long due = System.currentTimeMillis() + 18_000;
            SendReceipt recalled = producer.send(message(name, "recalled").setDeliveryTimestamp(due).build());
            equal("id", recalled.getMessageId(), producer.recallMessage(name, recalled.getRecallHandle()).getMessageId());
            producer.send(message(name, "kept").setDeliveryTimestamp(due + 2000).build());
            equal("messages", List.of("kept"), texts(receiveThrough(consumer, "kept")));
        }
    }

    private static void priority(String name) throws Exception {
        try (SimpleConsumer consumer = simpleConsumer(name); Producer producer = producer(name)) {
            for (int priority : List.of(1, 3, 0, 2)) {
                producer.send(message(name, "p" + priority).setPriority(priority).build());
            }
            Remoting.awaitStored(name, 4);
            List<String> order = new ArrayList<>();
            await("four messages", order, () -> {
                consumer.receive(1, HOUR).forEach(message -> order.add(text(message) + "=" + message.getPriority().orElse(null)));
                return order.size() >= 4;
            });
            equal("order", List.of("p3=3", "p2=2", "p1=1", "p0=0"), order);
        }
    }

    /** A consumer gets the lite topics that it subscribes to, each in order, and no other. */
    private static void lite(String name) throws Exception {
        Map<String, List<String>> consumed = new ConcurrentHashMap<>();
        LitePushConsumer consumer = CLIENTS.newLitePushConsumerBuilder().setClientConfiguration(configuration().build()).setConsumerGroup(name)
            .bindTopic(name).setConsumptionThreadCount(4).setMessageListener(message -> {
                consumed.computeIfAbsent(message.getLiteTopic().orElse(""), any -> new CopyOnWriteArrayList<>()).add(text(message));
                return ConsumeResult.SUCCESS;
            }).build();
        consumer.subscribeLite("a");
        consumer.subscribeLite("b");
        List<String> bodies = List.of("0", "1", "2", "3", "4");
        try (Producer producer = producer(name)) {
            for (String body : bodies) {
                for (String liteTopic : List.of("other", "a", "b")) {
                    producer.send(message(name, body).setLiteTopic(liteTopic).build());
                }
            }
            await("10 messages", consumed, () -> consumed.values().stream().mapToInt(List::size).sum() >= 10);
            equal("messages", Map.of("a", bodies, "b", bodies), consumed);

            consumer.unsubscribeLite("a");
            producer.send(message(name, "5").setLiteTopic("a").build());
            producer.send(message(name, "5").setLiteTopic("b").build());
            await("the last message of b", consumed, () -> consumed.get("b").contains("5"));
            equal("messages of a after its subscription ended", bodies, consumed.get("a"));
        }
    }
}
