package availability;

import availability.Stream.Kind;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;

/** The scenarios in which clients resend to topics with dedup.window. */
record Resends(Cluster cluster, Group group, Report report) {
    static final Map<String, String> BOTH = Map.of("+dedup.window", "300", "+route.aliases", "true");
    private static final Map<String, String> WINDOW = Map.of("+dedup.window", "300");
    private static final List<String> CLIENTS = List.of("java-4", "java-5", "grpc", "go");
    private static final int DROPS = Integer.getInteger("availability.drops");
    private static final int KILLS = Integer.getInteger("availability.kills");
    /** Longer than the clients keep a route. */
    private static final int DOWN_SECONDS = 35;
    private static final ExecutorService SENDERS = Executors.newCachedThreadPool();

    /** Remoting clients reach the relay as the master's outside address. */
    void loseResponses() throws Exception {
        Server master = group.master();
        try (Relay remoting = new Relay(master.port()); Relay grpc = new Relay(master.port("grpcPort"))) {
            Properties outside = new Properties();
            outside.setProperty("outsideAddress", remoting.address());
            group.admin().updateBrokerConfig(master.address(), outside);
            Client.Access access = new Client.Access(cluster.outsideNameServer(), grpc.address(), null);
            for (String client : CLIENTS) {
                Relay relay = client.equals("grpc") ? grpc : remoting;
                // Without a window, each lost response must show as a duplicate. Otherwise the test would prove nothing.
                loseResponses(client, access, relay, Map.of(), 10);
                loseResponses(client, access, relay, WINDOW, DROPS);
            }
        }
    }

    private void loseResponses(String name, Client.Access access, Relay relay, Map<String, String> attributes, int drops) throws Exception {
        String topic = create((attributes.isEmpty() ? "unchecked-" : "checked-") + name, attributes);
        // The Go client notices a closed connection only at its timeout of 3 s.
        int atOnce = name.equals("go") ? 50 : 5;
        AtomicInteger sequence = new AtomicInteger();
        List<Integer> resent = new ArrayList<>();
        Client client = Client.of(kind(name), access.by(cluster.program(name)), topic, null);
        for (int left = drops; left > 0; left -= atOnce) {
            Clock.await(name + " is connected", () -> send(client, sequence).get() > 0);
            long before = group.count(topic);
            relay.mute();
            List<Future<Integer>> sends = new ArrayList<>();
            while (sends.size() < Math.min(left, atOnce)) {
                sends.add(send(client, sequence));
            }
            Clock.await("the first attempts are stored", () -> group.count(topic) >= before + sends.size());
            relay.resetMuted();
            for (Future<Integer> send : sends) {
                try {
                    resent.add(send.get());
                } catch (ExecutionException e) {
                    Clock.log(Clock.now(), topic + ": " + e.getCause());
                }
            }
        }
        client.closeInBackground();
        report.check(resent.size() == drops, topic + ": " + resent.size() + " of " + drops + " sends succeeded despite a lost response");
        checkStored(topic, resent, attributes.isEmpty() ? drops : 0);
    }

    private static Future<Integer> send(Client client, AtomicInteger sequence) {
        return SENDERS.submit(() -> {
            int number = sequence.incrementAndGet();
            client.send(number);
            return number;
        });
    }

    void killMasters() throws Exception {
        List<Stream> streams = new ArrayList<>();
        for (String client : CLIENTS) {
            streams.add(start(client, client, kind(client)));
        }
        streams.add(start("selector", "java-5", Kind.REMOTING_ORDERED));
        Load load = new Load(streams);
        List<Double> times = new ArrayList<>();
        for (int kill = 0; kill < KILLS; kill++) {
            Server master = group.master();
            times.add(Clock.now());
            Clock.log(Clock.now(), "SIGKILL " + master + " (master)");
            master.end("KILL");
            Thread.sleep(DOWN_SECONDS * 1000L);
            master.start();
            group.awaitHealthy();
            if (!load.awaitSends()) {
                report.check(false, "every stream sends again after the kill");
            }
        }
        List<Result> results = load.finish();
        for (Stream stream : streams) {
            Result result = results.get(streams.indexOf(stream));
            Report.table(stream.topic, List.of(result), times);
            checkStored(stream.topic, stream.acknowledgedSince(0), 0);
            report.requireNoLoss(stream.topic, result);
            // A send with a selector is never retried, and the Go client may retry on the same broker.
            if (stream.kind.ordered()) {
                report.requireNone(stream.topic, result, "messages out of order", result.outOfOrder());
            } else if (!stream.topic.equals("go")) {
                report.requireNone(stream.topic, result, "failed sends", result.failures);
            }
        }
    }

    private Stream start(String topic, String client, Kind kind) throws Exception {
        Stream stream = new Stream(kind, create(topic, BOTH));
        stream.start(cluster.access(List.of(group)).by(cluster.program(client)));
        return stream;
    }

    /** Apache's broker and then UringMQ open a copy of the master's store, alone and under Apache's NameServer. */
    void openWithApache() throws Exception {
        String topic = create("reopened", BOTH);
        // Enough for the broker to write lists of its stamps to the log.
        int count = 200;
        sendTwice(cluster.nameServer(), topic, count);
        Stored written = Stored.read(cluster.nameServer(), topic, group.count(topic));
        report.check(written.bodies().size() == count, topic + ": " + written.bodies().size() + " stored of " + count + " that were sent twice");
        Server master = group.master();
        master.end("TERM");
        String copy = master.store().getParent().resolveSibling("copy").toString();
        report.check(new ProcessBuilder("cp", "-a", master.store().toString(), copy).inheritIO().start().waitFor() == 0, "the store is copied");
        master.start();
        Server nameServer = cluster.start("apache-namesrv");
        nameServer.awaitReady();
        for (String name : List.of("copy-apache", "copy-ours")) {
            Server broker = cluster.start(name);
            broker.awaitReady();
            Stored found = Stored.read(nameServer.address(), topic, written.bodies().size());
            report.check(found.equals(written), name + " serves the same " + found.bodies().size() + " messages");
            sendTwice(nameServer.address(), topic, 1);
            int added = name.equals("copy-ours") ? 1 : 2;
            written = Stored.read(nameServer.address(), topic, found.bodies().size() + added);
            report.check(written.bodies().size() == found.bodies().size() + added, name + " stores " + added + " of two equal sends");
            broker.end("TERM");
        }
        nameServer.end("TERM");
        group.awaitHealthy();
    }

    private static void sendTwice(String nameServer, String topic, int count) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer(topic);
        producer.setNamesrvAddr(nameServer);
        producer.setSendMsgTimeout(60_000);
        producer.start();
        for (int sent = 0; sent < count; sent++) {
            Message message = new Message(topic, new byte[64 << 10]);
            new Random().nextBytes(message.getBody());
            producer.send(message);
            producer.send(message);
        }
        producer.shutdown();
    }

    private void checkStored(String topic, List<Integer> acknowledged, int duplicates) throws Exception {
        Stored stored = Stored.read(cluster.nameServer(), topic, group.count(topic));
        report.check(stored.duplicates() == duplicates, topic + ": " + stored.duplicates() + " stored twice, " + duplicates + " expected");
        long missing = stored.missing(acknowledged);
        report.check(!acknowledged.isEmpty() && missing == 0, topic + ": " + missing + " of " + acknowledged.size() + " not stored");
    }

    private String create(String topic, Map<String, String> attributes) throws Exception {
        group.create(topic, false, attributes);
        group.awaitCreated(topic);
        return topic;
    }

    private static Kind kind(String client) {
        return client.equals("grpc") ? Kind.GRPC_PLAIN : Kind.REMOTING_PLAIN;
    }
}
