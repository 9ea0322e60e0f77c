package availability;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.EnumMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageDecoder;
import org.apache.rocketmq.common.message.MessageQueue;

/** Damages a backlog on the disks of a running group. Then consumers read it, the logs are compared, and a new replica joins. */
final class Damage {
    private static final List<Stream.Kind> READERS = List.of(Stream.Kind.REMOTING_PLAIN, Stream.Kind.GRPC_PLAIN);
    private static final int MESSAGES = 1000;
    private static final int PLACES = 100;
    /** More than UringMQ keeps of the end of its log in memory. */
    private static final int PADDING_MIB = 96;
    private static final String PADDING = "padding";
    private static final int WAIT_SECONDS = 75;

    private final Cluster cluster;
    private final Group group;
    private final Report report;
    private final Random random = new Random(1);
    /** The log offsets of the backlog's records, and of the last record of the padding. */
    private final List<Long> records = new ArrayList<>();
    private long end;

    Damage(Cluster cluster, Group group, Report report) {
        this.cluster = cluster;
        this.group = group;
        this.report = report;
    }

    void run() throws Exception {
        fill();
        Clock.await("the logs are identical before the damage", () -> identical(group.brokers()));
        for (int place = 0; place < PLACES; place++) {
            int stride = records.size() / PLACES;
            flipBit(group.brokers().get(place % group.brokers().size()), records.get(place * stride + random.nextInt(stride)));
        }
        report.check(!identical(group.brokers()), "damage: the logs differ after " + PLACES + " bits were flipped");
        consume();

        setScrub(1, 32 << 20);
        String healed = "the logs are identical again";
        report.require(Clock.tryAwait(healed, WAIT_SECONDS, () -> identical(group.brokers())), "damage: " + healed);
        setScrub(86_400, 4 << 20); // the defaults

        Server added = cluster.start(group.name() + "-" + group.brokers().size());
        List<Server> all = new ArrayList<>(group.brokers());
        all.add(added);
        String joined = "a new replica joins the SyncStateSet";
        report.require(Clock.tryAwait(joined, WAIT_SECONDS, () -> group.members() == all.size()), "damage: " + joined);
        report.require(identical(all), "damage: all four logs are identical");
        added.signal("TERM");
        added.awaitExit();
    }

    private static String topic(Stream.Kind reader) {
        return "backlog-" + reader;
    }

    private void fill() throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer(PADDING);
        producer.setNamesrvAddr(cluster.nameServer());
        producer.start();
        for (Stream.Kind reader : READERS) {
            String topic = topic(reader);
            group.create(topic, false);
            group.awaitCreated(topic);
            for (int queue = 0; queue < Group.QUEUES; queue++) {
                group.admin().updateConsumeOffset(group.master().address(), topic, new MessageQueue(topic, group.name(), queue), 0);
            }
            for (int sequence = 0; sequence < MESSAGES; sequence++) {
                records.add(send(producer, topic, String.format(Locale.ROOT, "%01024d", sequence).getBytes(UTF_8)));
            }
        }
        group.create(PADDING, false);
        group.awaitCreated(PADDING);
        byte[] incompressible = new byte[1 << 20];
        random.nextBytes(incompressible);
        for (int sent = 0; sent < PADDING_MIB; sent++) {
            end = send(producer, PADDING, incompressible);
        }
        producer.shutdown();
    }

    /** Returns the log offset of the record. */
    private static long send(DefaultMQProducer producer, String topic, byte[] body) throws Exception {
        return MessageDecoder.decodeMessageId(producer.send(new Message(topic, body), 30_000).getOffsetMsgId()).getOffset();
    }

    /** At any byte of the record. A digit of the body becomes a letter, so a damaged body never counts as delivered. */
    private void flipBit(Server broker, long record) throws IOException {
        try (RandomAccessFile file = new RandomAccessFile(broker.segment(record).toFile(), "rwd")) {
            long start = record % broker.segmentBytes();
            file.seek(start);
            long at = start + random.nextInt(file.readInt());
            file.seek(at);
            int original = file.read();
            file.seek(at);
            file.write(original ^ 0x40);
        }
    }

    private void consume() throws Exception {
        Map<Stream.Kind, Set<Integer>> delivered = new EnumMap<>(Stream.Kind.class);
        List<Client> clients = new ArrayList<>();
        for (Stream.Kind reader : READERS) {
            delivered.put(reader, ConcurrentHashMap.newKeySet());
            clients.add(Client.of(reader, cluster.access(List.of(group)), topic(reader), delivered.get(reader)::add));
        }
        Clock.tryAwait("the backlog is delivered", WAIT_SECONDS, () -> delivered.values().stream().allMatch(got -> got.size() == MESSAGES));
        delivered.forEach((reader, got) ->
            report.require(got.size() == MESSAGES, "damage " + reader + ": " + got.size() + " of " + MESSAGES + " messages of the backlog delivered"));
        clients.forEach(Client::closeInBackground);
    }

    /** Apache's broker has no scrub, and ignores the keys. */
    private void setScrub(int seconds, int bytesPerSecond) throws Exception {
        Properties change = new Properties();
        change.setProperty("scrubIntervalSeconds", Integer.toString(seconds));
        change.setProperty("scrubBytesPerSecond", Integer.toString(bytesPerSecond));
        for (Server broker : group.brokers()) {
            group.admin().updateBrokerConfig(broker.address(), change);
        }
    }

    /** Compares the segments that were complete at the end of the padding. */
    private boolean identical(List<Server> brokers) throws IOException {
        Server first = brokers.get(0);
        for (long at = 0; at + first.segmentBytes() <= end; at += first.segmentBytes()) {
            for (Server broker : brokers) {
                Path segment = broker.segment(at);
                if (!Files.exists(segment) || Files.mismatch(first.segment(at), segment) >= 0) {
                    return false;
                }
            }
        }
        return true;
    }
}
