package availability;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.common.message.MessageRequestMode;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/** Sends every kind of message to every queue of a route with aliases, and checks what consumers and mqadmin's library make of it. */
final class Aliases implements TransactionListener {
    private static final String TOPIC = "aliased";
    private static final int SEND_QUEUES = 3 * Group.QUEUES;

    private final String nameServer;
    private final Group group;
    private final Report report;
    private final List<Runnable> shutdowns = new ArrayList<>();
    private final Map<String, List<String>> received = new TreeMap<>();
    private final List<String> expected = new ArrayList<>();

    Aliases(Cluster cluster, Group group, Report report) {
        nameServer = cluster.nameServer();
        this.group = group;
        this.report = report;
    }

    void run() throws Exception {
        group.create(TOPIC, false, Resends.BOTH);
        group.awaitCreated(TOPIC);
        Clock.await("both slaves are aliases", () -> group.admin().examineTopicRouteInfo(TOPIC).getBrokerDatas().stream()
            .map(broker -> broker.selectBrokerAddr()).distinct().count() == 3);
        group.admin().setMessageRequestMode(group.master().address(), TOPIC, "pop", MessageRequestMode.POP, 0, 20_000);
        push("pop");
        for (DefaultMQPushConsumer member : List.of(push("push"), push("push"))) {
            Clock.await("a member has half of the queues", () -> group.admin().getConsumeStatus(TOPIC, "push", member.buildMQClientId())
                .get(member.buildMQClientId()).size() == Group.QUEUES / 2);
        }
        DefaultLitePullConsumer puller = new DefaultLitePullConsumer("lite-pull");
        puller.setNamesrvAddr(nameServer);
        puller.subscribe(TOPIC, "*");
        puller.start();
        shutdowns.add(puller::shutdown);
        send();
        Clock.tryAwait("every group has every message", 180, () -> {
            receive("lite-pull", puller.poll(100));
            return received.values().stream().allMatch(bodies -> bodies.containsAll(expected));
        });
        expected.sort(null);
        received.forEach((name, bodies) -> report.check(bodies.stream().sorted().toList().equals(expected),
            "aliases: " + name + " got " + bodies.size() + " of " + expected.size() + " messages, each once"));
        inspect(group.admin());
        shutdowns.forEach(Runnable::run);
    }

    private DefaultMQPushConsumer push(String name) throws Exception {
        receive(name, List.of());
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(name);
        consumer.setNamesrvAddr(nameServer);
        consumer.setClientRebalance(!name.equals("pop"));
        consumer.subscribe(TOPIC, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            receive(name, messages);
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        shutdowns.add(consumer::shutdown);
        return consumer;
    }

    private synchronized void receive(String name, List<MessageExt> messages) {
        List<String> bodies = received.computeIfAbsent(name, absent -> new CopyOnWriteArrayList<>());
        messages.forEach(message -> bodies.add(new String(message.getBody(), UTF_8)));
    }

    private void send() throws Exception {
        TransactionMQProducer producer = new TransactionMQProducer(TOPIC);
        producer.setNamesrvAddr(nameServer);
        producer.setSendMsgTimeout(60_000);
        producer.setTransactionListener(this);
        producer.start();
        shutdowns.add(producer::shutdown);
        for (MessageQueue queue : producer.fetchPublishMessageQueues(TOPIC)) {
            producer.send(message("plain", true), queue);
            producer.send(List.of(message("batch", true), message("batch", true)), queue);
            producer.sendOneway(message("one-way", true), queue);
            // The recalled timer is due first, so the other one's delivery ends the wait for it.
            for (boolean recalled : List.of(true, false)) {
                Message timer = message("timer", !recalled);
                timer.setDelayTimeSec(recalled ? 30 : 32);
                SendResult result = producer.send(timer, queue);
                if (recalled) {
                    producer.recallMessage(TOPIC, result.getRecallHandle());
                }
            }
        }
        for (LocalTransactionState state : LocalTransactionState.values()) {
            Set<MessageQueue> used = new HashSet<>();
            for (int sent = 0; sent < SEND_QUEUES; sent++) {
                used.add(producer.sendMessageInTransaction(message(state.name(), state != LocalTransactionState.ROLLBACK_MESSAGE), state).getMessageQueue());
            }
            checkCount("queues with a half message for " + state, used.size(), SEND_QUEUES);
        }
    }

    private Message message(String key, boolean delivered) {
        String body = key + "-" + delivered + "-" + expected.size();
        if (delivered) {
            expected.add(body);
        }
        return new Message(TOPIC, "", key, body.getBytes(UTF_8));
    }

    @Override
    public LocalTransactionState executeLocalTransaction(Message message, Object state) {
        return (LocalTransactionState) state;
    }

    /** Reverses the outcome of a transaction that has ended, so that a lost END_TRANSACTION shows. */
    @Override
    public LocalTransactionState checkLocalTransaction(MessageExt message) {
        return message.getKeys().equals("COMMIT_MESSAGE") ? LocalTransactionState.ROLLBACK_MESSAGE : LocalTransactionState.COMMIT_MESSAGE;
    }

    private void inspect(DefaultMQAdminExt admin) throws Exception {
        checkCount("messages in topicStatus", group.count(TOPIC), expected.size());
        checkCount("messages with a key", admin.queryMessage(TOPIC, "plain", 64, 0, Long.MAX_VALUE).getMessageList().size(), SEND_QUEUES);
        checkCount("queues in consumerProgress", admin.examineConsumeStats("pop", TOPIC).getOffsetTable().size(), Group.QUEUES);
        checkCount("time spans", admin.queryConsumeTimeSpan(TOPIC, "push").size(), Group.QUEUES);
        checkCount("consumer connections", admin.examineConsumerConnectionInfo("push").getConnectionSet().size(), 2);
        checkCount("clusters", admin.getTopicClusterList(TOPIC).size(), 1);
        checkCount("queues that were reset", admin.resetOffsetByTimestamp(TOPIC, "push", 0, true).size(), Group.QUEUES);
        Clock.await("the reset group gets its messages again", () -> received.get("push").size() >= 2 * expected.size());
    }

    private void checkCount(String what, long found, long wanted) {
        report.check(found == wanted, "aliases: " + found + " " + what + ", " + wanted + " expected");
    }
}
