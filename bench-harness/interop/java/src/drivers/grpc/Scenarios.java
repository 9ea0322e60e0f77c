package grpc;

import static grpc.Support.*;

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.IntStream;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.FilterExpressionType;
import org.apache.rocketmq.client.apis.consumer.LitePushConsumer;
import org.apache.rocketmq.client.apis.consumer.PushConsumer;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageId;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.SendReceipt;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;

/** What an application does with the gRPC client. Every group allows three attempts, a second apart. */
final class Scenarios {
    /** Apache's timer rounds a delivery time down to the second before it. */
    private static final long EARLY_MILLIS = System.getenv("TARGET").equals("apache") ? 1000 : 0;

    private Scenarios() {
    }

    static Map<String, Main.Scenario> all() {
        Map<String, Main.Scenario> all = new LinkedHashMap<>();
        all.put("normal", Scenarios::normal);
        all.put("push", Scenarios::push);
        all.put("fifo", Scenarios::fifo);
        all.put("delay", Scenarios::delay);
        all.put("recall", Scenarios::recall);
        all.put("transaction", Scenarios::transaction);
        all.put("ack", Scenarios::ack);
        all.put("invisible", Scenarios::invisible);
        all.put("tag", name -> filter(name, new FilterExpression("red || blue"), List.of("0", "2", "3", "5")));
        all.put("sql", name -> filter(name, new FilterExpression("n > 2 AND TAGS <> 'red'", FilterExpressionType.SQL92), List.of("4", "5")));
        all.put("retry", Scenarios::retry);
        all.put("dead", Scenarios::dead);
        all.put("fifo-dead", Scenarios::fifoDead);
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

    /** The body is larger than HTTP/2's initial window. */
    private static void normal(String name) throws Exception {
        byte[] body = new byte[300_000];
        new Random(1).nextBytes(body);
        try (SimpleConsumer consumer = simpleConsumer(name); Producer producer = producer(name)) {
            long before = System.currentTimeMillis();
            SendReceipt receipt = producer.send(CLIENTS.newMessageBuilder().setTopic(name).setBody(body).setTag("paid").setKeys("order-7", "user-9")
                .addProperty("city", "Zürich 杭州").addProperty("formula", "a=b, c").build());
            long after = System.currentTimeMillis();
            MessageView got = receive(consumer, 1).get(0);
            equal("id", receipt.getMessageId(), got.getMessageId());
            equal("topic", name, got.getTopic());
            equal("body", ByteBuffer.wrap(body), got.getBody());
            equal("tag", Optional.of("paid"), got.getTag());
            equal("keys", Set.of("order-7", "user-9"), Set.copyOf(got.getKeys()));
            equal("properties", Map.of("city", "Zürich 杭州", "formula", "a=b, c"), got.getProperties());
            equal("attempt", 1, got.getDeliveryAttempt());
            that(before <= got.getBornTimestamp() && got.getBornTimestamp() <= after, "born at " + got.getBornTimestamp() + ", sent at " + before);
            consumer.ack(got);
        }
    }

    private static void push(String name) throws Exception {
        Map<MessageId, String> sent = new HashMap<>();
        Map<MessageId, String> consumed = new ConcurrentHashMap<>();
        try (Producer producer = producer(name); PushConsumer consumer = pushConsumer(name, message -> {
            consumed.put(message.getMessageId(), text(message));
            return ConsumeResult.SUCCESS;
        })) {
            for (int n = 0; n < 50; n++) {
                sent.put(producer.send(message(name, "m" + n).build()).getMessageId(), "m" + n);
            }
            await("50 messages", consumed, () -> consumed.size() >= sent.size());
            equal("messages", sent, consumed);
        }
    }

    /** One message fails once; the later ones of its message group must wait for it. */
    private static void fifo(String name) throws Exception {
        Map<String, List<String>> consumed = new ConcurrentHashMap<>();
        pushConsumer(name, message -> {
            if (text(message).equals("3") && message.getDeliveryAttempt() == 1) {
                return ConsumeResult.FAILURE;
            }
            consumed.computeIfAbsent(message.getMessageGroup().orElse(""), any -> new CopyOnWriteArrayList<>()).add(text(message));
            return ConsumeResult.SUCCESS;
        });
        List<String> bodies = IntStream.range(0, 15).mapToObj(String::valueOf).toList();
        try (Producer producer = producer(name)) {
            for (String body : bodies) {
                for (String group : List.of("a", "b", "c")) {
                    producer.send(message(name, body).setMessageGroup(group).build());
                }
            }
        }
        await("45 messages", consumed, () -> consumed.values().stream().mapToInt(List::size).sum() >= 45);
        equal("order", Map.of("a", bodies, "b", bodies, "c", bodies), consumed);
    }

    private static void delay(String name) throws Exception {
        try (SimpleConsumer consumer = simpleConsumer(name); Producer producer = producer(name)) {
            long due = (System.currentTimeMillis() / 1000 + 18) * 1000;
            SendReceipt receipt = producer.send(message(name, "late").setDeliveryTimestamp(due).build());
            MessageView got = receive(consumer, 1).get(0);
            long early = due - System.currentTimeMillis();
            that(early <= EARLY_MILLIS, "delivered " + early + " ms early");
            equal("id", receipt.getMessageId(), got.getMessageId());
            equal("delivery time", Optional.of(due), got.getDeliveryTimestamp());
        }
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

    /** The checker decides only the open transaction, so the other two depend on the producer's own commit and rollback. */
    private static void transaction(String name) throws Exception {
        Map<MessageId, MessageView> checked = new ConcurrentHashMap<>();
        try (SimpleConsumer consumer = simpleConsumer(name); Producer producer = producerBuilder(name).setTransactionChecker(message -> {
            checked.put(message.getMessageId(), message);
            return text(message).equals("open") ? TransactionResolution.COMMIT : TransactionResolution.UNKNOWN;
        }).build()) {
            Transaction rolledBack = producer.beginTransaction();
            producer.send(message(name, "rolled back").build(), rolledBack);
            rolledBack.rollback();
            Transaction committed = producer.beginTransaction();
            MessageId id = producer.send(message(name, "committed").build(), committed).getMessageId();
            committed.commit();
            List<MessageView> got = receive(consumer, 1);
            equal("messages", List.of("committed"), texts(got));
            equal("id", id, got.get(0).getMessageId());

            MessageId open = producer.send(message(name, "open").addProperty("order", "7").build(), producer.beginTransaction()).getMessageId();
            got = receiveThrough(consumer, "open");
            equal("messages after the check", Set.of("open"), Set.copyOf(texts(got)));
            equal("id after the check", open, got.get(0).getMessageId());
            that(checked.containsKey(open), "the open transaction was delivered without a check");
            equal("topic in the check", name, checked.get(open).getTopic());
            equal("property in the check", "7", checked.get(open).getProperties().get("order"));
        }
    }

    /** When the last of three messages returns, the invisible time of the first two has ended too. */
    private static void ack(String name) throws Exception {
        try (SimpleConsumer consumer = simpleConsumer(name); Producer producer = producer(name)) {
            for (String body : List.of("acknowledged", "extended", "left")) {
                producer.send(message(name, body).build());
            }
            long before = System.currentTimeMillis();
            List<MessageView> got = receive(consumer, Duration.ofSeconds(15), received -> received.size() >= 3);
            equal("messages", List.of("acknowledged", "extended", "left"), texts(got));
            consumer.ack(got.get(0));
            consumer.changeInvisibleDuration(got.get(1), HOUR);
            List<MessageView> again = receiveThrough(consumer, "left");
            that(System.currentTimeMillis() - before >= 14_000, "a message returned before its invisible time had ended");
            equal("messages that returned", List.of("left"), texts(again));
            equal("attempt", 2, again.get(0).getDeliveryAttempt());
            consumer.ack(got.get(1)); // with the receipt handle of the change
        }
    }

    private static void invisible(String name) throws Exception {
        try (SimpleConsumer consumer = simpleConsumer(name); Producer producer = producer(name)) {
            MessageId id = producer.send(message(name, "shortened").build()).getMessageId();
            MessageView first = receive(consumer, 1).get(0);
            long before = System.currentTimeMillis();
            consumer.changeInvisibleDuration(first, Duration.ofSeconds(4));
            MessageView second = receive(consumer, 1).get(0);
            that(System.currentTimeMillis() - before >= 3000, "the message returned before its new invisible time had ended");
            equal("id", id, second.getMessageId());
            equal("topic", name, second.getTopic());
            equal("attempt", 2, second.getDeliveryAttempt());
            consumer.ack(second);
        }
    }

    /** Message n has the property n, and the tags go red, green, blue. The last one matches. */
    private static void filter(String name, FilterExpression filter, List<String> expected) throws Exception {
        try (SimpleConsumer consumer = simpleConsumer(configuration(), name, name, filter); Producer producer = producer(name)) {
            for (int n = 0; n < 6; n++) {
                producer.send(message(name, "" + n).setTag(List.of("red", "green", "blue").get(n % 3)).addProperty("n", "" + n).build());
            }
            equal("messages", expected, texts(receiveThrough(consumer, "5")));
        }
    }

    private static void retry(String name) throws Exception {
        List<String> deliveries = new CopyOnWriteArrayList<>();
        pushConsumer(name, message -> {
            deliveries.add(message.getTopic() + " " + message.getMessageId() + " " + message.getDeliveryAttempt());
            return message.getDeliveryAttempt() < 3 ? ConsumeResult.FAILURE : ConsumeResult.SUCCESS;
        });
        try (Producer producer = producer(name)) {
            String sent = name + " " + producer.send(message(name, "again").build()).getMessageId();
            await("three attempts", deliveries, () -> deliveries.size() >= 3);
            equal("deliveries", List.of(sent + " 1", sent + " 2", sent + " 3"), deliveries);
        }
    }

    private static void dead(String name) throws Exception {
        List<Integer> attempts = new CopyOnWriteArrayList<>();
        pushConsumer(name, message -> {
            attempts.add(message.getDeliveryAttempt());
            return ConsumeResult.FAILURE;
        });
        try (Producer producer = producer(name)) {
            deadLetter(name, producer.send(message(name, "poison").addProperty("order", "7").build()).getMessageId());
            equal("attempts", List.of(1, 2, 3), attempts);
        }
    }

    /** The client itself retries a FIFO message and forwards it. Then its message group goes on. */
    private static void fifoDead(String name) throws Exception {
        List<String> deliveries = new CopyOnWriteArrayList<>();
        pushConsumer(name, message -> {
            deliveries.add(text(message));
            return text(message).equals("poison") ? ConsumeResult.FAILURE : ConsumeResult.SUCCESS;
        });
        try (Producer producer = producer(name)) {
            deadLetter(name, producer.send(message(name, "poison").setMessageGroup("a").addProperty("order", "7").build()).getMessageId());
            producer.send(message(name, "next").setMessageGroup("a").build());
            await("the next message", deliveries, () -> deliveries.contains("next"));
            equal("deliveries", List.of("poison", "poison", "poison", "next"), deliveries);
        }
    }

    private static void deadLetter(String group, MessageId id) throws Exception {
        try (SimpleConsumer reader = simpleConsumer(configuration(), group + "-reader", "%DLQ%" + group, FilterExpression.SUB_ALL)) {
            MessageView got = receive(reader, 1).get(0);
            equal("dead letter", "poison", text(got));
            equal("id of the dead letter", id, got.getMessageId());
            equal("property of the dead letter", "7", got.getProperties().get("order"));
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
