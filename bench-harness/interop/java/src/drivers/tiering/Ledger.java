package tiering;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Locale;
import java.util.Random;
import java.util.SplittableRandom;

/** The bodies of the messages, and for each queue the offset at which each of them was acknowledged. */
final class Ledger {
    static final int TOPICS = 200;
    static final int QUEUES = TOPICS * availability.Group.QUEUES;
    static final int BODY_BYTES = 2000;
    /** JSON with random values. A body is a piece of it, after its sequence number. */
    private static final byte[] TEXT = text();

    /** By queue and sequence number. */
    final long[][] offsets;

    Ledger(int perQueue) {
        offsets = new long[QUEUES][perQueue];
    }

    static String topic(int queue) {
        return "History" + queue / availability.Group.QUEUES;
    }

    static int queue(String topic, int queueId) {
        return Integer.parseInt(topic.substring("History".length())) * availability.Group.QUEUES + queueId;
    }

    static byte[] body(int queue, int sequence) {
        int from = new SplittableRandom((long) queue << 32 | sequence).nextInt(TEXT.length - BODY_BYTES);
        return ByteBuffer.wrap(Arrays.copyOfRange(TEXT, from, from + BODY_BYTES)).putInt(sequence).array();
    }

    private static byte[] text() {
        Random random = new Random(1);
        StringBuilder text = new StringBuilder();
        while (text.length() < 16 << 20) {
            text.append(String.format(Locale.ROOT, "{\"orderId\":\"%016x\",\"userId\":%d,\"state\":\"paid\",\"items\":[{\"sku\":\"SKU-%d\",\"priceCents\":%d}]}",
                random.nextLong(), random.nextInt(1_000_000), random.nextInt(50_000), random.nextInt(100_000)));
        }
        return text.toString().getBytes(StandardCharsets.US_ASCII);
    }
}
