package speed;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.LongStream;
import java.util.stream.Stream;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageQueue;
import speed.Meter.Result;

/** The loads on one broker. A failed send or a missing message throws. */
record Loads(Side side, long durationNs) {
    static final int THREADS = 32;
    static final int BATCH = 128;
    static final int RATE = 2000;
    private static final int STALL_SECONDS = 60;
    private static final ExecutorService SENDERS = Executors.newFixedThreadPool(THREADS);
    private static final byte[] BODY = new byte[1024];

    static {
        new Random(1).nextBytes(BODY);
    }

    Result singleSends(String topic) throws Exception {
        return closedLoop(1, () -> side.producer.send(new Message(topic, BODY)));
    }

    Result batches(String topic) throws Exception {
        return closedLoop(BATCH, () -> side.producer.send(Stream.generate(() -> new Message(topic, BODY)).limit(BATCH).toList()));
    }

    /** All threads share one producer, and each waits for its response. */
    private Result closedLoop(int messagesPerSend, Callable<SendResult> send) throws Exception {
        Meter meter = new Meter(side);
        Callable<long[]> thread = () -> {
            LongStream.Builder latencies = LongStream.builder();
            do {
                long sent = System.nanoTime();
                check(send.call());
                latencies.add(System.nanoTime() - sent);
            } while (System.nanoTime() - meter.begun < durationNs);
            return latencies.build().toArray();
        };
        List<long[]> all = new ArrayList<>();
        for (Future<long[]> ended : SENDERS.invokeAll(Collections.nCopies(THREADS, thread))) {
            all.add(ended.get());
        }
        long sends = all.stream().mapToLong(latencies -> latencies.length).sum();
        return meter.end(sends * messagesPerSend, all.stream().flatMapToLong(LongStream::of));
    }

    /** The rate counts from the first message, and so leaves out the consumer's start. */
    Result drain(String topic, long messages) throws Exception {
        CountDownLatch missing = new CountDownLatch(Math.toIntExact(messages));
        CompletableFuture<Long> first = new CompletableFuture<>();
        Meter meter = new Meter(side);
        DefaultMQPushConsumer consumer = side.consume(topic, message -> {
            if (!first.isDone()) {
                first.complete(System.nanoTime());
            }
            missing.countDown();
        });
        await(missing);
        Result result = meter.end(messages, LongStream.empty(), first.get());
        consumer.shutdown();
        return result;
    }

    /** An open loop. Latency counts from the intended send time to the receipt by a push consumer. */
    Result fixedRate(String topic) throws Exception {
        long intervalNs = TimeUnit.SECONDS.toNanos(1) / RATE;
        long[] latencies = new long[(int) (durationNs / intervalNs)];
        CountDownLatch probes = new CountDownLatch(Side.QUEUES);
        CountDownLatch missing = new CountDownLatch(latencies.length);
        // The first message of each queue only shows that the consumer has started on it.
        for (MessageQueue queue : side.producer.fetchPublishMessageQueues(topic)) {
            check(side.producer.send(new Message(topic, BODY), queue));
        }
        DefaultMQPushConsumer consumer = side.consume(topic, message -> {
            if (message.getQueueOffset() == 0) {
                probes.countDown();
                return;
            }
            ByteBuffer stamp = ByteBuffer.wrap(message.getBody());
            int number = stamp.getInt();
            latencies[number] = System.nanoTime() - stamp.getLong();
            missing.countDown();
        });
        await(probes);

        Meter meter = new Meter(side);
        List<Future<SendResult>> sends = new ArrayList<>();
        for (int number = 0; number < latencies.length; number++) {
            long due = meter.begun + number * intervalNs;
            Message message = new Message(topic, ByteBuffer.wrap(BODY.clone()).putInt(number).putLong(due).array());
            while (due - System.nanoTime() > 0) {
                LockSupport.parkNanos(due - System.nanoTime());
            }
            sends.add(SENDERS.submit(() -> side.producer.send(message)));
        }
        for (Future<SendResult> send : sends) {
            check(send.get());
        }
        await(missing);
        Result result = meter.end(latencies.length, LongStream.of(latencies));
        consumer.shutdown();
        return result;
    }

    private void check(SendResult result) {
        if (result.getSendStatus() != SendStatus.SEND_OK) {
            throw new IllegalStateException(side.title + " responded to a send with " + result.getSendStatus());
        }
    }

    /** Waits for as long as messages keep arriving. */
    private void await(CountDownLatch missing) throws InterruptedException {
        for (long before = missing.getCount(); !missing.await(STALL_SECONDS, TimeUnit.SECONDS); before = missing.getCount()) {
            if (missing.getCount() == before) {
                throw new IllegalStateException(side.title + " did not deliver " + before + " messages within " + STALL_SECONDS + " s");
            }
        }
    }
}
