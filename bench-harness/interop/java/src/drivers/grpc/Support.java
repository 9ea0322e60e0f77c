package grpc;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.function.Predicate;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientConfigurationBuilder;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageBuilder;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;

/** Clients with their default settings, TLS among them, except for timeouts and retries; and assertions. */
final class Support {
    static final ClientServiceProvider CLIENTS = ClientServiceProvider.loadService();
    static final String NAMESRV = System.getenv("NAMESRV");
    static final Duration PATIENCE = Duration.ofSeconds(120);
    static final Duration REQUEST_TIMEOUT = Duration.ofSeconds(30);
    /** An invisible time that outlasts every scenario. */
    static final Duration HOUR = Duration.ofHours(1);

    private Support() {
    }

    static ClientConfigurationBuilder configuration() {
        return ClientConfiguration.newBuilder().setEndpoints(System.getenv("GRPC")).setRequestTimeout(REQUEST_TIMEOUT).setMaxStartupAttempts(1);
    }

    /** It makes one attempt, so that no retry hides an error. */
    static Producer producer(String topic) throws ClientException {
        return CLIENTS.newProducerBuilder().setClientConfiguration(configuration().build()).setTopics(topic).setMaxAttempts(1).build();
    }

    static SimpleConsumer simpleConsumer(String name) throws ClientException {
        return CLIENTS.newSimpleConsumerBuilder().setClientConfiguration(configuration().build()).setConsumerGroup(name)
            .setSubscriptionExpressions(Map.of(name, FilterExpression.SUB_ALL)).setAwaitDuration(Duration.ofSeconds(5)).build();
    }

    static MessageBuilder message(String topic, String body) {
        return CLIENTS.newMessageBuilder().setTopic(topic).setBody(body.getBytes(StandardCharsets.UTF_8));
    }

    static byte[] bytes(MessageView message) {
        ByteBuffer body = message.getBody();
        byte[] bytes = new byte[body.remaining()];
        body.get(bytes);
        return bytes;
    }

    static String text(MessageView message) {
        return new String(bytes(message), StandardCharsets.UTF_8);
    }

    static List<String> texts(Collection<MessageView> messages) {
        return messages.stream().map(Support::text).toList();
    }

    /** Receives, without acknowledging, until {@code enough} holds for all that came. */
    private static List<MessageView> receive(SimpleConsumer consumer, Predicate<List<MessageView>> enough) throws ClientException {
        long deadline = System.nanoTime() + PATIENCE.toNanos();
        List<MessageView> received = new ArrayList<>();
        while (!enough.test(received)) {
            that(System.nanoTime() < deadline, "within " + PATIENCE.toSeconds() + " s came only " + abridged(texts(received)));
            received.addAll(consumer.receive(16, HOUR));
        }
        return received;
    }

    static List<MessageView> receive(SimpleConsumer consumer, int count) throws ClientException {
        return receive(consumer, received -> received.size() >= count);
    }

    static List<MessageView> receiveThrough(SimpleConsumer consumer, String last) throws ClientException {
        return receive(consumer, received -> texts(received).contains(last));
    }

    /** {@code state} is printed if the time runs out. */
    static void await(String what, Object state, Callable<Boolean> holds) throws Exception {
        long deadline = System.nanoTime() + PATIENCE.toNanos();
        while (!holds.call()) {
            if (System.nanoTime() > deadline) {
                throw new AssertionError("not within " + PATIENCE.toSeconds() + " s: " + what + ": " + abridged(state));
            }
            Thread.sleep(50);
        }
    }

    static void that(boolean holds, String otherwise) {
        if (!holds) {
            throw new AssertionError(otherwise);
        }
    }

    static void equal(String what, Object expected, Object actual) {
        if (!Objects.equals(expected, actual)) {
            throw new AssertionError(what + ": expected " + abridged(expected) + ", got " + abridged(actual));
        }
    }

    private static String abridged(Object value) {
        String text = String.valueOf(value);
        return text.length() > 600 ? text.substring(0, 600) + "..." : text;
    }
}
