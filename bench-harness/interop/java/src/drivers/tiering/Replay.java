package tiering;

import availability.Clock;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * An orderly push consumer of all topics, from their first offsets. Each queue must yield consecutive offsets, intact bodies, and every
 * acknowledged message at its offset. A batch that was sent again may also appear at an earlier offset.
 */
final class Replay {
    final AtomicLong found = new AtomicLong();
    private final AtomicReference<String> violation = new AtomicReference<>();
    private final long[] nextOffsets = new long[Ledger.QUEUES];
    private final int[] nextSequences = new int[Ledger.QUEUES];
    private final DefaultMQPushConsumer consumer;
    private final Ledger ledger;
    private final double begun = Clock.now();

    Replay(String nameServer, String group, Ledger ledger) throws Exception {
        this.ledger = ledger;
        consumer = new DefaultMQPushConsumer(group);
        consumer.setNamesrvAddr(nameServer);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        // The default would let 800 queues buffer more than this JVM's heap.
        consumer.setPullThresholdForQueue(64);
        consumer.setConsumeMessageBatchMaxSize(32);
        for (int topic = 0; topic < Ledger.TOPICS; topic++) {
            consumer.subscribe("History" + topic, "*");
        }
        consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> take(messages));
        consumer.start();
    }

    private ConsumeOrderlyStatus take(List<MessageExt> messages) {
        for (MessageExt message : messages) {
            int queue = Ledger.queue(message.getTopic(), message.getQueueId());
            int sequence = ByteBuffer.wrap(message.getBody()).getInt();
            long offset = message.getQueueOffset();
            if (offset != nextOffsets[queue]++ || !Arrays.equals(message.getBody(), Ledger.body(queue, sequence))) {
                violation.compareAndSet(null, "queue " + queue + " gave a wrong message at offset " + offset + ", after " + (nextOffsets[queue] - 2));
            } else if (nextSequences[queue] < ledger.offsets[queue].length && ledger.offsets[queue][nextSequences[queue]] == offset) {
                if (sequence != nextSequences[queue]++) {
                    violation.compareAndSet(null, "queue " + queue + " has message " + sequence + " at offset " + offset);
                }
                found.incrementAndGet();
            }
        }
        return ConsumeOrderlyStatus.SUCCESS;
    }

    void await(long count) throws Exception {
        while (found.get() < count) {
            long before = found.get();
            Clock.await("the replay gets past " + before + " of " + count, () -> found.get() > before || violation.get() != null);
            if (violation.get() != null) {
                throw new AssertionError(violation.get());
            }
        }
    }

    /** Waits for all messages, and describes the replay. */
    String finish() throws Exception {
        await((long) Ledger.QUEUES * ledger.offsets[0].length);
        double seconds = Clock.now() - begun;
        consumer.shutdown();
        return found + " messages in order, " + (Arrays.stream(nextOffsets).sum() - found.get()) + " repeated sends, " + Math.round(seconds) + " s";
    }
}
