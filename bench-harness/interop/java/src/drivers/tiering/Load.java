package tiering;

import availability.Group;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageQueue;

/** Sends every queue its messages in order, and repeats a batch until it is acknowledged. */
final class Load {
    static final int BATCH = 16;
    private static final int THREADS = 8;
    private static final int TRIES_MAX = 3000;

    final AtomicLong acknowledged = new AtomicLong();
    /** Sending pauses at this many messages, so that every fault meets uploads. */
    volatile long allowed;
    private final DefaultMQProducer producer = new DefaultMQProducer("history");
    private final List<Thread> threads = new ArrayList<>();
    private final Ledger ledger;

    Load(String nameServer, Ledger ledger) throws Exception {
        this.ledger = ledger;
        producer.setNamesrvAddr(nameServer);
        producer.setInstanceName("load");
        producer.setPollNameServerInterval(2000);
        producer.start();
        for (int index = 0; index < THREADS; index++) {
            int first = index;
            threads.add(new Thread(() -> run(first)));
        }
        threads.forEach(Thread::start);
    }

    private void run(int first) {
        try {
            for (int sequence = 0; sequence < ledger.offsets[0].length; sequence += BATCH) {
                for (int queue = first; queue < Ledger.QUEUES; queue += THREADS) {
                    while (acknowledged.get() >= allowed) {
                        Thread.sleep(10);
                    }
                    send(queue, sequence);
                }
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    private void send(int queue, int first) throws InterruptedException {
        List<Message> batch = new ArrayList<>();
        for (int sequence = first; sequence < first + BATCH; sequence++) {
            batch.add(new Message(Ledger.topic(queue), Ledger.body(queue, sequence)));
        }
        Object last = null;
        for (int tries = 0; tries < TRIES_MAX; tries++, Thread.sleep(100)) {
            try {
                SendResult result = producer.send(batch, new MessageQueue(Ledger.topic(queue), "broker-a", queue % Group.QUEUES));
                if (result.getSendStatus() == SendStatus.SEND_OK) {
                    for (int index = 0; index < BATCH; index++) {
                        ledger.offsets[queue][first + index] = result.getQueueOffset() + index;
                    }
                    acknowledged.addAndGet(BATCH);
                    return;
                }
                last = result;
            } catch (Exception e) {
                last = e;
            }
        }
        throw new AssertionError("a batch was never acknowledged: " + last);
    }

    void finish() throws InterruptedException {
        allowed = Long.MAX_VALUE;
        for (Thread thread : threads) {
            thread.join();
        }
        producer.shutdown();
    }
}
