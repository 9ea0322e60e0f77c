package security;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.ArrayDeque;
import java.util.Arrays;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import kit.Checks;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageClientExt;
import org.apache.rocketmq.common.message.MessageConst;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.remoting.RPCHook;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.tools.command.MQAdminStartup;

/**
 * The Java client of {@link Security}, compiled for 5.5.0 and for 4.9.8. It has a process of its own because TLS settings apply to a whole JVM.
 *
 * <p>Each line of the standard input is {@code mqadmin ARGUMENT...} or {@code COMMAND NAMESRV KEY:SECRET TOPIC GROUP}, with {@code -} for no
 * credentials. The output of a command ends with the line {@link #END}.
 */
public final class SecurityClient implements AutoCloseable {
    static final String END = "--end--";
    static final int PATIENCE_SECONDS = 60;
    private static final int NO_PERMISSION = 16;
    private static final AtomicInteger INSTANCES = new AtomicInteger();

    interface Command {
        String run(SecurityClient client) throws Exception;
    }

    private final String nameServer;
    private final String topic;
    private final String group;
    private final RPCHook hook;
    private final Deque<Runnable> stops = new ArrayDeque<>();
    /** The clients only log a refusal of their background requests, such as heartbeats. */
    private final Set<String> refusals = ConcurrentHashMap.newKeySet();
    /** Codes of the requests that succeeded. */
    final Set<Integer> accepted = ConcurrentHashMap.newKeySet();
    private final List<MessageExt> received = new CopyOnWriteArrayList<>();

    private SecurityClient(String nameServer, String credentials, String topic, String group) {
        this.nameServer = nameServer;
        this.topic = topic;
        this.group = group;
        String[] parts = credentials.split(":", 2);
        hook = parts.length < 2 ? null : new AclClientRPCHook(new SessionCredentials(parts[0], parts[1])) {
            @Override
            public void doAfterResponse(String address, RemotingCommand request, RemotingCommand response) {
                if (response == null) {
                    return;
                }
                if (response.getCode() == 0) {
                    accepted.add(request.getCode());
                } else if (response.getCode() == NO_PERMISSION || String.valueOf(response.getRemark()).contains("AclException")) {
                    refusals.add("request " + request.getCode() + ": " + response.getRemark());
                }
            }
        };
    }

    public static void main(String[] args) throws IOException, InterruptedException {
        serve(Map.of());
    }

    /** Runs commands until the standard input ends. */
    static void serve(Map<String, Command> more) throws IOException, InterruptedException {
        Map<String, Command> commands = new HashMap<>(more);
        commands.putAll(Map.of("send", SecurityClient::send, "pull", SecurityClient::pull, "retry", SecurityClient::retry,
            "transaction", SecurityClient::transaction, "orderly", SecurityClient::orderly, "lite-pull", SecurityClient::litePull));
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split(" ");
            runWithQuickShutdown(words[0].equals("mqadmin")
                ? () -> MQAdminStartup.main(Arrays.copyOfRange(words, 1, words.length))
                : () -> System.out.println(new SecurityClient(words[1], words[2], words[3], words[4]).run(commands.get(words[0]))));
            System.out.printf("%n%s%n", END); // some mqadmin commands do not end their last line
        }
        System.exit(0);
    }

    /** After its last request, a client that shuts down waits up to 3 s for an idle service thread. An interrupt ends that wait. */
    private static void runWithQuickShutdown(Runnable command) throws InterruptedException {
        Thread worker = new Thread(command);
        worker.start();
        while (worker.isAlive()) { // the driver's deadline ends the process
            worker.join(20);
            if (Arrays.stream(worker.getStackTrace())
                .anyMatch(frame -> frame.getClassName().endsWith(".ServiceThread") && frame.getMethodName().equals("shutdown"))) {
                worker.interrupt();
            }
        }
    }

    private String run(Command command) {
        String result;
        try (this) {
            result = command.run(this);
        } catch (Exception | AssertionError e) {
            StringBuilder causes = new StringBuilder("error:");
            for (Throwable cause = e; cause != null; cause = cause.getCause()) {
                causes.append(' ').append(cause);
            }
            result = causes + "; received: " + bodies();
        }
        return refusals.isEmpty() ? result : result + "; refused: " + refusals;
    }

    private String send() throws Exception {
        SendResult result = start(new DefaultMQProducer("producers", hook)).send(message("sent"));
        return result.getSendStatus() + " at offset " + result.getQueueOffset();
    }

    /** Only the deprecated pull consumer reports a refusal to its caller. */
    @SuppressWarnings("deprecation")
    private String pull() throws Exception {
        var consumer = configure(new org.apache.rocketmq.client.consumer.DefaultMQPullConsumer(group, hook));
        stops.push(consumer::shutdown);
        consumer.start();
        List<MessageExt> found = consumer.pull(new MessageQueue(topic, "broker-a", 0), "*", 0, 32).getMsgFoundList();
        return "pulled " + (found == null ? 0 : found.size());
    }

    /** Fails the first delivery of the topic's only message and waits for the second. */
    private String retry() throws Exception {
        DefaultMQPushConsumer consumer = pushConsumer();
        consumer.registerMessageListener((MessageListenerConcurrently) (batch, context) -> {
            received.addAll(batch);
            context.setDelayLevelWhenNextConsume(1);
            return batch.get(0).getReconsumeTimes() == 0 ? ConsumeConcurrentlyStatus.RECONSUME_LATER : ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        String bodies = awaitMessages(2);
        // After a failed send-back the client publishes the copy itself, with the unique key as its origin.
        String stored = ((MessageClientExt) received.get(0)).getOffsetMsgId();
        boolean sentBack = stored.equals(received.get(1).getProperty(MessageConst.PROPERTY_ORIGIN_MESSAGE_ID));
        return bodies + (sentBack ? " by send-back" : "");
    }

    /** Commits one message at once and one in response to the broker's check. */
    private String transaction() throws Exception {
        TransactionMQProducer producer = new TransactionMQProducer("transactions", hook);
        producer.setTransactionListener(new TransactionListener() {
            @Override
            public LocalTransactionState executeLocalTransaction(Message message, Object unused) {
                return body(message).equals("committed") ? LocalTransactionState.COMMIT_MESSAGE : LocalTransactionState.UNKNOW;
            }

            @Override
            public LocalTransactionState checkLocalTransaction(MessageExt message) {
                return body(message).equals("checked") ? LocalTransactionState.COMMIT_MESSAGE : LocalTransactionState.UNKNOW;
            }
        });
        start(producer);
        startReceiving(pushConsumer());
        producer.sendMessageInTransaction(message("committed"), null);
        awaitMessages(1);
        producer.sendMessageInTransaction(message("checked"), null);
        return awaitMessages(2);
    }

    private String orderly() throws Exception {
        sendNumbered(5);
        DefaultMQPushConsumer consumer = pushConsumer();
        consumer.registerMessageListener((MessageListenerOrderly) (batch, context) -> {
            received.addAll(batch);
            return ConsumeOrderlyStatus.SUCCESS;
        });
        consumer.start();
        return awaitMessages(5);
    }

    /** Commits its offset, which the consumer sends to the broker at shutdown. */
    @SuppressWarnings("deprecation") // 4.9.8 has only commitSync
    private String litePull() throws Exception {
        sendNumbered(3);
        DefaultLitePullConsumer consumer = configure(new DefaultLitePullConsumer(group, hook));
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        stops.push(consumer::shutdown);
        consumer.start();
        Checks.await("3 messages", PATIENCE_SECONDS, () -> {
            received.addAll(consumer.poll(100));
            return received.size() >= 3;
        });
        consumer.commitSync();
        return bodies();
    }

    void sendNumbered(int count) throws Exception {
        DefaultMQProducer producer = start(new DefaultMQProducer("producers", hook));
        for (int n = 0; n < count; n++) {
            producer.send(message("m" + n));
        }
    }

    /** Subscribed, but not started. */
    DefaultMQPushConsumer pushConsumer() throws Exception {
        DefaultMQPushConsumer consumer = configure(new DefaultMQPushConsumer(group, hook, new AllocateMessageQueueAveragely()));
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        stops.push(consumer::shutdown);
        return consumer;
    }

    void startReceiving(DefaultMQPushConsumer consumer) throws Exception {
        consumer.registerMessageListener((MessageListenerConcurrently) (batch, context) -> {
            received.addAll(batch);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
    }

    String awaitMessages(int count) throws Exception {
        Checks.await(count + " messages", PATIENCE_SECONDS, () -> received.size() >= count);
        return bodies();
    }

    private DefaultMQProducer start(DefaultMQProducer producer) throws Exception {
        configure(producer).setRetryTimesWhenSendFailed(0);
        producer.setSendMsgTimeout(20_000);
        stops.push(producer::shutdown);
        producer.start();
        try {
            // If a cold JVM's first lookup timed out in a send, that would use the default topic's queues.
            producer.fetchPublishMessageQueues(topic);
        } catch (MQClientException ignored) {
            // The send looks again, and reports a lasting failure.
        }
        return producer;
    }

    private <T extends ClientConfig> T configure(T client) {
        client.setNamesrvAddr(nameServer);
        client.setInstanceName("security" + INSTANCES.incrementAndGet());
        client.setHeartbeatBrokerInterval(1000);
        client.setPollNameServerInterval(500); // the group's first heartbeat creates its retry topic
        client.setMqClientApiTimeout(20_000);
        return client;
    }

    private Message message(String body) {
        return new Message(topic, body.getBytes(StandardCharsets.UTF_8));
    }

    private static String body(Message message) {
        return new String(message.getBody(), StandardCharsets.UTF_8);
    }

    private String bodies() {
        return String.join(", ", received.stream().map(SecurityClient::body).toList());
    }

    @Override
    public void close() {
        while (!stops.isEmpty()) {
            stops.pop().run();
        }
    }
}
