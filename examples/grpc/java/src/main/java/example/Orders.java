package example;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.apache.rocketmq.client.apis.consumer.FilterExpression.SUB_ALL;
import static org.apache.rocketmq.client.apis.producer.TransactionResolution.COMMIT;
import static org.apache.rocketmq.client.apis.producer.TransactionResolution.ROLLBACK;

import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.PushConsumer;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageBuilder;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;

/** Sends a plain, an ordered, a delayed and a transactional message, and consumes them. */
final class Orders {
    private static final String PLACED = "Orders-java-placed";
    private static final String STEPS = "Orders-java-steps";
    private static final String REMINDERS = "Orders-java-reminders";
    private static final String REFUNDS = "Orders-java-refunds";
    private static final Duration DEMO_TIMEOUT = Duration.ofMinutes(3);

    private final ClientServiceProvider clients = ClientServiceProvider.loadService();
    /** The first outcome of each refund. A real service keeps it in a database that all its instances share. */
    private final Map<String, TransactionResolution> refunds = new ConcurrentHashMap<>();
    private final BlockingQueue<String> mailed = new LinkedBlockingQueue<>();

    @SuppressWarnings("try") // The push consumer only has to be closed.
    void main() throws Exception {
        ClientConfiguration config = configuration();
        try (Producer producer = clients.newProducerBuilder().setClientConfiguration(config)
                    .setTopics(PLACED, STEPS, REMINDERS, REFUNDS).setTransactionChecker(this::check).build();
                PushConsumer mails = clients.newPushConsumerBuilder().setClientConfiguration(config)
                    .setConsumerGroup("orders-java-mails").setMessageListener(this::consume)
                    .setSubscriptionExpressions(Map.of(PLACED, SUB_ALL, REMINDERS, SUB_ALL, REFUNDS, SUB_ALL)).build();
                SimpleConsumer steps = clients.newSimpleConsumerBuilder().setClientConfiguration(config)
                    .setConsumerGroup("orders-java-steps").setAwaitDuration(Duration.ofSeconds(20))
                    .setSubscriptionExpressions(Map.of(STEPS, SUB_ALL)).build()) {
            long run = System.currentTimeMillis();
            sendAll(producer, run);

            // A real service would run until it is stopped.
            trackUntilDelivered(steps, "lamp-" + run);
            awaitMails(List.of("book-" + run, "sofa-" + run, "desk-" + run));
        }
    }

    private static ClientConfiguration configuration() {
        var config = ClientConfiguration.newBuilder()
                .setEndpoints(System.getenv().getOrDefault("MQ_ENDPOINTS", "127.0.0.1:8081"))
                .setRequestTimeout(Duration.ofSeconds(10));
        String user = System.getenv("MQ_USER");
        if (user != null) {
            config.setCredentialProvider(new StaticSessionCredentialsProvider(user, System.getenv("MQ_PASSWORD")));
        }
        return config.build();
    }

    private MessageBuilder event(String topic, String order, String text) {
        return clients.newMessageBuilder().setTopic(topic).setKeys(order).setBody(text.getBytes(UTF_8));
    }

    private void sendAll(Producer producer, long run) throws ClientException {
        producer.send(event(PLACED, "book-" + run, "placed").build());

        for (String text : List.of("packed", "shipped", "delivered")) {
            // The messages of one group keep their order.
            producer.send(event(STEPS, "lamp-" + run, text).setMessageGroup("lamp-" + run).build());
        }

        long due = System.currentTimeMillis() + 3000;
        producer.send(event(REMINDERS, "sofa-" + run, "reminded").setDeliveryTimestamp(due).build());

        refund(producer, "piano-" + run, ROLLBACK);
        refund(producer, "desk-" + run, COMMIT);
    }

    private void refund(Producer producer, String order, TransactionResolution outcome) throws ClientException {
        Transaction transaction = producer.beginTransaction();
        producer.send(event(REFUNDS, order, "refunded").build(), transaction);
        if (refunds.computeIfAbsent(order, _ -> outcome) == COMMIT) { // The local transaction.
            transaction.commit();
        } else {
            transaction.rollback();
            IO.println(order + ": rolled back");
        }
    }

    private TransactionResolution check(MessageView message) {
        // Saving the rollback keeps a slow local transaction from committing after it.
        return refunds.computeIfAbsent(orderOf(message), _ -> ROLLBACK);
    }

    private ConsumeResult consume(MessageView message) {
        try {
            mail(message);
            return ConsumeResult.SUCCESS;
        } catch (IOException error) {
            IO.println(orderOf(message) + ": attempt " + message.getDeliveryAttempt() + " failed: " + error.getMessage());
            return ConsumeResult.FAILURE;
        }
    }

    private void mail(MessageView message) throws IOException {
        String text = textOf(message);
        if (text.equals("placed") && message.getDeliveryAttempt() == 1) {
            throw new IOException("the mail server timed out");
        }
        if (text.equals("reminded")) {
            text += " after " + Math.round((System.currentTimeMillis() - message.getBornTimestamp()) / 1000.0) + " s";
        }
        IO.println(orderOf(message) + ": " + text);
        mailed.add(orderOf(message));
    }

    private static void trackUntilDelivered(SimpleConsumer steps, String order) throws ClientException, TimeoutException {
        Instant deadline = Instant.now().plus(DEMO_TIMEOUT);
        Set<String> seen = new HashSet<>();
        while (!seen.contains(order + ": delivered")) {
            if (Instant.now().isAfter(deadline)) {
                throw new TimeoutException(order + " was not delivered");
            }
            for (MessageView message : steps.receive(16, Duration.ofSeconds(30))) {
                String step = orderOf(message) + ": " + textOf(message);
                IO.println(step);
                steps.ack(message);
                seen.add(step);
            }
        }
    }

    private void awaitMails(List<String> orders) throws InterruptedException, TimeoutException {
        Set<String> waiting = new HashSet<>(orders);
        while (!waiting.isEmpty()) {
            String order = mailed.poll(DEMO_TIMEOUT.toSeconds(), TimeUnit.SECONDS);
            if (order == null) {
                throw new TimeoutException("no mail for " + waiting);
            }
            waiting.remove(order);
        }
    }

    private static String orderOf(MessageView message) {
        return String.join(" ", message.getKeys());
    }

    private static String textOf(MessageView message) {
        return UTF_8.decode(message.getBody()).toString();
    }
}
