package grpc;

import static grpc.Support.CLIENTS;
import static java.nio.charset.StandardCharsets.UTF_8;

import com.alibaba.fastjson2.JSONObject;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.time.Duration;
import java.util.Base64;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientConfigurationBuilder;
import org.apache.rocketmq.client.apis.ClientException;
import org.apache.rocketmq.client.apis.StaticSessionCredentialsProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.FilterExpressionType;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageBuilder;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.apis.producer.Transaction;
import org.apache.rocketmq.client.apis.producer.TransactionResolution;

/** Drives the Java gRPC client as {@code grpc/table/agent.py} tells it. */
final class Agent {
    private final Map<String, AutoCloseable> clients = new ConcurrentHashMap<>();
    private final Map<Long, MessageView> received = new ConcurrentHashMap<>();
    private final Map<Long, CompletableFuture<Boolean>> questions = new ConcurrentHashMap<>();
    private final AtomicLong numbers = new AtomicLong();
    private final PrintStream output = new PrintStream(System.out, true, UTF_8);

    void main() throws Exception {
        System.setOut(System.err);
        // The client's logger prints a warning if several threads initialize it at once.
        org.apache.rocketmq.shaded.org.slf4j.LoggerFactory.getILoggerFactory();
        new BufferedReader(new InputStreamReader(System.in, UTF_8)).lines().map(JSONObject::parseObject).forEach(c -> {
            if (c.getString("op").equals("answer")) {
                questions.remove(c.getLong("id")).complete(c.getString("answer").equals("yes"));
            } else {
                new Thread(() -> serve(c)).start();
            }
        });
        Runtime.getRuntime().halt(0);
    }

    private void serve(JSONObject c) {
        JSONObject response = JSONObject.of("id", c.get("id"));
        try {
            response.put("result", execute(c));
        } catch (Exception e) {
            StringBuilder text = new StringBuilder();
            for (Throwable cause = e; cause != null; cause = cause.getCause()) {
                text.append(cause).append("; ");
            }
            response.put("error", text.toString());
        }
        output.println(response);
    }

    private Object execute(JSONObject c) throws Exception {
        AutoCloseable client = clients.get(c.getString("client"));
        Duration time = Duration.ofSeconds(c.getLongValue("seconds"));
        switch (c.getString("op")) {
            case "producer", "simple", "push" -> clients.put(c.getString("client"), start(c, time));
            case "send" -> {
                return send((Producer) client, c);
            }
            case "receive" -> {
                return receive((SimpleConsumer) client, time);
            }
            case "ack" -> ((SimpleConsumer) client).ack(received.get(c.getLong("handle")));
            case "hide" -> ((SimpleConsumer) client).changeInvisibleDuration(received.get(c.getLong("handle")), time);
            case "close" -> client.close();
            default -> throw new IllegalArgumentException("unknown command " + c.getString("op"));
        }
        return null;
    }

    private AutoCloseable start(JSONObject c, Duration awaitDuration) throws ClientException {
        String name = c.getString("client");
        if (c.getString("op").equals("producer")) {
            return CLIENTS.newProducerBuilder().setClientConfiguration(configuration(c)).setMaxAttempts(c.getIntValue("attempts"))
                .setTopics(c.getJSONArray("topics").toArray(String.class))
                .setTransactionChecker(message -> ask(name, message) ? TransactionResolution.COMMIT : TransactionResolution.UNKNOWN).build();
        }
        FilterExpressionType type = c.getBooleanValue("sql") ? FilterExpressionType.SQL92 : FilterExpressionType.TAG;
        Map<String, FilterExpression> filters = Map.of(c.getString("topic"), new FilterExpression(c.getString("filter"), type));
        if (c.getString("op").equals("simple")) {
            return CLIENTS.newSimpleConsumerBuilder().setClientConfiguration(configuration(c)).setConsumerGroup(c.getString("group"))
                .setSubscriptionExpressions(filters).setAwaitDuration(awaitDuration).build();
        }
        return CLIENTS.newPushConsumerBuilder().setClientConfiguration(configuration(c)).setConsumerGroup(c.getString("group"))
            .setSubscriptionExpressions(filters).setConsumptionThreadCount(4)
            .setMessageListener(message -> ask(name, message) ? ConsumeResult.SUCCESS : ConsumeResult.FAILURE).build();
    }

    private static ClientConfiguration configuration(JSONObject c) {
        ClientConfigurationBuilder builder = ClientConfiguration.newBuilder().setEndpoints(c.getString("endpoints"))
            .setNamespace(c.getString("namespace")).setRequestTimeout(Duration.ofSeconds(c.getLongValue("timeoutSeconds"))).setMaxStartupAttempts(1);
        if (!c.getString("user").isEmpty()) {
            builder.setCredentialProvider(new StaticSessionCredentialsProvider(c.getString("user"), c.getString("secret")));
        }
        return builder.build();
    }

    private static String send(Producer producer, JSONObject c) throws ClientException {
        MessageBuilder message = CLIENTS.newMessageBuilder().setTopic(c.getString("topic")).setBody(Base64.getDecoder().decode(c.getString("body")))
            .setKeys(c.getJSONArray("keys").toArray(String.class));
        c.getJSONObject("properties").forEach((key, value) -> message.addProperty(key, (String) value));
        if (c.containsKey("tag")) {
            message.setTag(c.getString("tag"));
        }
        if (c.containsKey("messageGroup")) {
            message.setMessageGroup(c.getString("messageGroup"));
        }
        if (c.containsKey("dueMs")) {
            message.setDeliveryTimestamp(c.getLongValue("dueMs"));
        }
        if (!c.containsKey("transaction")) {
            return producer.send(message.build()).getMessageId().toString();
        }
        Transaction transaction = producer.beginTransaction();
        String id = producer.send(message.build(), transaction).getMessageId().toString();
        switch (c.getString("transaction")) {
            case "commit" -> transaction.commit();
            case "rollback" -> transaction.rollback();
            default -> { }
        }
        return id;
    }

    private List<JSONObject> receive(SimpleConsumer consumer, Duration invisible) throws ClientException {
        return consumer.receive(16, invisible).stream().map(message -> {
            long handle = numbers.incrementAndGet();
            received.put(handle, message);
            return describe(message).fluentPut("handle", handle);
        }).toList();
    }

    private boolean ask(String client, MessageView message) {
        long number = numbers.incrementAndGet();
        CompletableFuture<Boolean> answer = new CompletableFuture<>();
        questions.put(number, answer);
        output.println(JSONObject.of("question", number, "client", client, "message", describe(message)));
        return answer.join();
    }

    private static JSONObject describe(MessageView message) {
        return new JSONObject()
            .fluentPut("id", message.getMessageId().toString())
            .fluentPut("topic", message.getTopic())
            .fluentPut("body", Base64.getEncoder().encodeToString(Support.bytes(message)))
            .fluentPut("tag", message.getTag().orElse(null))
            .fluentPut("keys", message.getKeys())
            .fluentPut("properties", message.getProperties())
            .fluentPut("messageGroup", message.getMessageGroup().orElse(null))
            .fluentPut("attempt", message.getDeliveryAttempt())
            .fluentPut("bornMs", message.getBornTimestamp())
            .fluentPut("dueMs", message.getDeliveryTimestamp().orElse(null));
    }
}
