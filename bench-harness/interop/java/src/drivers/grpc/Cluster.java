package grpc;

import static grpc.Support.*;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.message.MessageView;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.remoting.exception.RemotingTimeoutException;
import org.apache.rocketmq.remoting.protocol.body.BrokerReplicasInfo.ReplicasInfo;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/** More than one broker. */
final class Cluster {
    /** Producers, and consumers. Each picks an endpoint at random, so nearly always some use the master's port and some the slave's. */
    private static final int CLIENTS_OF_A_KIND = 5;
    /** How many messages are acknowledged before the kill, and again after it. */
    private static final int LOAD = 1000;

    private Cluster() {
    }

    /** The topic has queues on two masters, and the clients reach only one of them. */
    static void twoMasters(String name) throws Exception {
        Set<String> pushed = ConcurrentHashMap.newKeySet();
        pushConsumer(name, message -> {
            pushed.add(text(message));
            return ConsumeResult.SUCCESS;
        });
        try (SimpleConsumer consumer = simpleConsumer(configuration(), name + "-simple", name, FilterExpression.SUB_ALL);
            Producer producer = producer(name)) {
            Set<String> sent = new HashSet<>();
            for (int n = 0; n < 40; n++) {
                producer.send(message(name, "m" + n).build());
                sent.add("m" + n);
            }
            Map<String, Long> stored = Remoting.awaitStored(name, sent.size());
            that(stored.get("broker-a") > 0 && stored.get("broker-b") > 0, "messages by broker: " + stored);
            List<MessageView> received = receive(consumer, sent.size());
            equal("messages of the simple consumer", sent, Set.copyOf(texts(received)));
            for (MessageView message : received) {
                consumer.ack(message);
            }
            await("all messages at the push consumer", pushed, () -> pushed.equals(sent));
        }
    }

    /** Kills the master under load. The clients have the endpoints of both replicas. */
    static void failover(String name, String controller, String master, long masterPid, String slave) throws Exception {
        awaitReplica(name, controller, master, slave);
        Set<String> consumed = ConcurrentHashMap.newKeySet();
        List<Producer> producers = new ArrayList<>();
        for (int n = 0; n < CLIENTS_OF_A_KIND; n++) {
            pushConsumer(name, message -> {
                consumed.add(text(message));
                return ConsumeResult.SUCCESS;
            });
            producers.add(producerBuilder(name).setMaxAttempts(3).build());
        }
        Load load = new Load(producers, name);
        await("load before the kill", load, () -> load.acknowledged.size() >= LOAD && consumed.size() >= LOAD / 2);
        equal("failed sends before the kill; " + load, 0, load.failures.get());

        ProcessHandle process = ProcessHandle.of(masterPid).orElseThrow();
        that(process.destroyForcibly(), "the master could not be killed");
        long killed = System.nanoTime();
        int goal = load.acknowledged.size() + LOAD;
        await("sends after the kill", load, () -> load.acknowledged.size() >= goal);
        Duration resumed = Duration.ofNanos(System.nanoTime() - killed);
        load.stop();
        for (Producer producer : producers) {
            await("a send of each producer", load, () -> load.trySend(producer, name));
        }
        equal("the new master", slave, replicas(controller).getMasterAddress());

        // What the old master delivered to nobody returns after its invisible time, a minute.
        Set<String> missing = new HashSet<>(load.acknowledged);
        await("every acknowledged message is consumed; missing", missing, () -> {
            missing.removeAll(consumed);
            return missing.isEmpty();
        });
        System.out.println("      " + load + "; " + LOAD + " sends were acknowledged within " + resumed.toMillis() + " ms of the kill");
    }

    /** Waits until the slave is in the SyncStateSet, and has copied the topic and the group. */
    private static void awaitReplica(String name, String controller, String master, String slave) throws Exception {
        DefaultMQAdminExt admin = Remoting.admin();
        await("two replicas in sync", slave, () -> hasTwoInSync(controller));
        equal("the first master", master, replicas(controller).getMasterAddress());
        long timeout = REQUEST_TIMEOUT.toMillis();
        await("the slave has the topic and the group", slave, () -> admin.getAllTopicConfig(slave, timeout).getTopicConfigTable().containsKey(name)
            && admin.getAllSubscriptionGroup(slave, timeout).getSubscriptionGroupTable().containsKey(name));
    }

    /** The client's fixed 3 s include loading its classes, so the first poll can time out on a busy host. */
    private static boolean hasTwoInSync(String controller) throws Exception {
        try {
            return replicas(controller).getInSyncReplicas().size() == 2;
        } catch (RemotingTimeoutException unanswered) {
            return false;
        }
    }

    private static ReplicasInfo replicas(String controller) throws Exception {
        return Remoting.admin().getInSyncStateData(controller, List.of("broker-a")).getReplicasInfoTable().get("broker-a");
    }

    /** Threads that send distinct bodies until they are stopped. */
    private static final class Load {
        final Set<String> acknowledged = ConcurrentHashMap.newKeySet();
        final AtomicInteger failures = new AtomicInteger();
        private final AtomicReference<Exception> lastFailure = new AtomicReference<>();
        private final AtomicInteger next = new AtomicInteger();
        private final AtomicBoolean stopped = new AtomicBoolean();
        private final List<Thread> threads = new ArrayList<>();

        Load(List<Producer> producers, String topic) {
            for (Producer producer : producers) {
                threads.add(new Thread(() -> send(producer, topic)));
            }
            threads.forEach(Thread::start);
        }

        private void send(Producer producer, String topic) {
            while (!stopped.get()) {
                if (!trySend(producer, topic)) {
                    LockSupport.parkNanos(Duration.ofMillis(100).toNanos());
                }
            }
        }

        boolean trySend(Producer producer, String topic) {
            String body = "m" + next.getAndIncrement();
            try {
                producer.send(message(topic, body).build());
                return acknowledged.add(body);
            } catch (Exception e) {
                failures.incrementAndGet();
                lastFailure.set(e);
                return false;
            }
        }

        void stop() throws InterruptedException {
            stopped.set(true);
            for (Thread thread : threads) {
                thread.join();
            }
        }

        @Override
        public String toString() {
            return acknowledged.size() + " sends acknowledged, " + failures + " failed" + (lastFailure.get() == null ? "" : ", the last by " + lastFailure);
        }
    }
}
