package grpc;

import static grpc.Support.*;

import java.util.List;
import org.apache.rocketmq.client.apis.ClientConfigurationBuilder;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.java.exception.UnauthorizedException;

/** ACL 2.0, with the users of {@code run_secure} in {@code run-grpc}. */
final class Secure {
    private Secure() {
    }

    /** The topic has one queue, so the last message shows that the refused ones were not stored. */
    static void run(String name) throws Exception {
        refused("no credentials", what -> send(configuration(), name, what));
        refused("a wrong secret", what -> send(user("app", "wrong-secret"), name, what));
        refused("a user without a policy", what -> send(user("stranger", "stranger-secret"), name, what));
        send(user("app", "app-secret"), name, "allowed");
        try (SimpleConsumer consumer = simpleConsumer(user("app", "app-secret"), name, name, FilterExpression.SUB_ALL)) {
            List<MessageView> got = receiveThrough(consumer, "allowed");
            equal("messages", List.of("allowed"), texts(got));
            consumer.ack(got.get(0));
        }
    }

    private static ClientConfigurationBuilder user(String name, String secret) {
        return configuration().setCredentialProvider(new StaticSessionCredentialsProvider(name, secret));
    }

    private static void send(ClientConfigurationBuilder configuration, String topic, String body) throws Exception {
        try (Producer producer = producerBuilder().setClientConfiguration(configuration.build()).build()) {
            producer.send(message(topic, body).build());
        }
    }

    private static void refused(String what, Main.Scenario attempt) throws Exception {
        try {
            attempt.run(what);
        } catch (Exception e) {
            for (Throwable cause = e; cause != null; cause = cause.getCause()) {
                if (cause instanceof UnauthorizedException) {
                    return;
                }
            }
            throw new AssertionError(what + ": not refused with UNAUTHORIZED", e);
        }
        throw new AssertionError(what + ": not refused");
    }
}
