package tiering;

import availability.Clock;
import availability.Group;
import availability.Server;
import com.alibaba.fastjson.JSON;
import com.alibaba.fastjson.JSONObject;
import java.io.File;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.tools.admin.DefaultMQAdminExt;

/** Faults during uploads, a replay, a drill, and a restore of the whole group. {@code run-tiering} builds and starts this. */
public final class Main {
    private static final int TIMERS = 100;
    private static final long CEILING_KIB = 256 << 10;

    private final Path work;
    private final String program;
    private final DefaultMQAdminExt admin = new DefaultMQAdminExt(20_000);
    private final List<Server> brokers = new ArrayList<>();
    private final Random random = new Random();
    private final Server nameServer;
    private final Server controller;
    private final Server minio;
    private final Group group;
    private long peakKib;
    private static int passed;

    private Main(Path work, String program) throws Exception {
        this.work = work;
        this.program = program;
        minio = new Server(work.resolve("minio")).start();
        nameServer = new Server(work.resolve("namesrv")).start();
        controller = new Server(work.resolve("controller")).start();
        nameServer.awaitReady();
        admin.setNamesrvAddr(nameServer.address());
        admin.start();
        for (int index = 0; index < 3; index++) {
            brokers.add(new Server(work.resolve("broker-a-" + index)).start());
        }
        group = new Group("broker-a", brokers, controller.address(), admin);
        group.awaitHealthy();
    }

    /** WORK PROGRAM MEGABYTES KILLS FAILOVERS OUTAGE_SECONDS */
    public static void main(String[] args) {
        Runtime.getRuntime().addShutdownHook(new Thread(Main::killServers));
        int failed = 0;
        try {
            int batches = (int) Math.ceil(Long.parseLong(args[2]) * 1e6 / Ledger.BODY_BYTES / Ledger.QUEUES / Load.BATCH);
            Ledger ledger = new Ledger(batches * Load.BATCH);
            Main main = new Main(Path.of(args[0]), args[1]);
            main.sendWithFaults(ledger, Integer.parseInt(args[3]), Integer.parseInt(args[4]), Integer.parseInt(args[5]));
            main.replay(ledger);
            main.drill();
            main.restore(ledger);
        } catch (Exception | Error e) {
            e.printStackTrace();
            System.out.println("FAIL  " + e);
            failed = 1;
        }
        System.out.println(passed + " passed, " + failed + " failed");
        System.exit(failed);
    }

    private static void killServers() {
        List<ProcessHandle> servers = ProcessHandle.current().children().toList();
        servers.forEach(ProcessHandle::destroyForcibly);
        servers.forEach(server -> server.onExit().completeOnTimeout(server, 2, TimeUnit.SECONDS).join());
    }

    private static void require(boolean holds, String what) {
        if (!holds) {
            throw new AssertionError(what);
        }
        pass(what);
    }

    private static void pass(String what) {
        Clock.log(Clock.now(), "ok: " + what);
        passed++;
    }

    private String run(String... words) throws Exception {
        Process process = new ProcessBuilder(Stream.concat(Stream.of(program), Stream.of(words)).toList()).redirectErrorStream(true).start();
        String output = new String(process.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        if (process.waitFor() != 0) {
            throw new IllegalStateException(String.join(" ", words) + ": " + output);
        }
        return output;
    }

    private JSONObject status() throws Exception {
        String master = group.master().address();
        String output = run("admin", "tier", "status", "--json", "-n", nameServer.address());
        return JSON.parseArray(output.substring(output.indexOf("[{")), JSONObject.class).stream()
            .filter(status -> master.equals(status.getString("address"))).findFirst().orElseThrow();
    }

    private void awaitUpload() throws Exception {
        long sinceMs = System.currentTimeMillis();
        // A change makes the broker take a new snapshot.
        admin.createAndUpdateTopicConfig(group.master().address(), new TopicConfig("Marker" + sinceMs, 1, 1));
        Clock.await("the tier has everything", () -> status().getLongValue("lagBytes") == 0 && status().getLongValue("snapshotMs") >= sinceMs);
    }

    private void notePeaks() throws Exception {
        for (Server broker : brokers) {
            peakKib = Math.max(peakKib, broker.peakKib());
        }
    }

    private void kill(Server server) throws Exception {
        server.signal("KILL");
        server.awaitExit();
    }

    private void sendWithFaults(Ledger ledger, int kills, int failovers, int outageSeconds) throws Exception {
        for (int topic = 0; topic < Ledger.TOPICS; topic++) {
            admin.createAndUpdateTopicConfig(group.master().address(), new TopicConfig("History" + topic, Group.QUEUES, Group.QUEUES));
        }
        List<String> faults = new ArrayList<>(Collections.nCopies(kills, "kill"));
        faults.addAll(Collections.nCopies(failovers, "failover"));
        Collections.shuffle(faults, random);
        faults.add(faults.size() * 3 / 4, "outage");
        long total = (long) Ledger.QUEUES * ledger.offsets[0].length;
        long share = total / (faults.size() + 1);
        Load load = new Load(nameServer.address(), ledger);
        for (int index = 0; index < faults.size(); index++) {
            long due = share * index + share / 2 + random.nextLong(share / 4);
            load.allowed = share * (index + 1) + share / 4;
            Clock.await("the load reaches " + due, () -> load.acknowledged.get() >= due);
            notePeaks();
            Clock.log(Clock.now(), faults.get(index) + " after " + load.acknowledged + " of " + total + " messages");
            switch (faults.get(index)) {
                case "failover" -> group.elect(group.slaves().get(0));
                case "outage" -> outage(outageSeconds);
                default -> {
                    // Three of four kills hit the broker that uploads.
                    Server victim = random.nextInt(4) > 0 ? group.master() : group.slaves().get(0);
                    kill(victim);
                    victim.start();
                }
            }
            group.awaitHealthy();
        }
        load.finish();
        awaitUpload();
        notePeaks();
        require(load.acknowledged.get() == total, total + " messages are acknowledged; the tier has " + status().getLongValue("storedBytes") + " bytes");
    }

    /** A consumer asks for the oldest message throughout. */
    private void outage(int seconds) throws Exception {
        MessageQueue queue = new MessageQueue(Ledger.topic(0), "broker-a", 0);
        Clock.await("the first segment is deleted", () -> logStart() > 0);
        minio.signal("STOP");
        DefaultLitePullConsumer consumer = new DefaultLitePullConsumer("during-outage");
        consumer.setNamesrvAddr(nameServer.address());
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.start();
        consumer.assign(List.of(queue));
        boolean isUnmoved = true;
        for (double end = Clock.now() + seconds; Clock.now() < end;) {
            isUnmoved &= consumer.poll(500).isEmpty() && admin.minOffset(queue) == 0 && consumer.committed(queue) <= 0;
        }
        minio.signal("CONT");
        require(isUnmoved && consumer.poll(60_000).get(0).getQueueOffset() == 0, "an outage of " + seconds + " s moved no offset");
        consumer.shutdown();
    }

    private long logStart() throws Exception {
        return Long.parseLong(admin.fetchBrokerRuntimeStats(group.master().address()).getTable().get("commitLogMinOffset"));
    }

    private void replay(Ledger ledger) throws Exception {
        long total = (long) Ledger.QUEUES * ledger.offsets[0].length;
        Clock.await("most of the log is deleted", () -> logStart() > total * Ledger.BODY_BYTES * 3 / 4);
        Replay replay = new Replay(nameServer.address(), "replay", ledger);
        replay.await(total / 4);
        kill(minio);
        Thread.sleep(5000);
        minio.start();
        pass("replayed across a restart of the S3 server: " + replay.finish() + ", " + status().getJSONObject("traffic"));
        require(run("admin", "tier", "verify", "--json", "-n", nameServer.address()).contains("\"badObjects\":0"), "every object is intact");
        notePeaks();
        require(peakKib <= CEILING_KIB, "the brokers took at most " + (peakKib >> 10) + " MiB, with a ceiling of " + (CEILING_KIB >> 10));
    }

    private Map<String, Object> tables() throws Exception {
        String master = group.master().address();
        Map<MessageQueue, Long> offsets = new TreeMap<>();
        admin.examineConsumeStats("replay").getOffsetTable().forEach((queue, of) -> offsets.put(queue, of.getConsumerOffset()));
        return Map.of("topics", new TreeSet<>(admin.getAllTopicConfig(master, 10_000).getTopicConfigTable().keySet()), "offsets", offsets,
            "groups", new TreeSet<>(admin.getAllSubscriptionGroup(master, 10_000).getSubscriptionGroupTable().keySet()));
    }

    /** A restore succeeds with an earlier state too, so its report is checked. */
    private void restoreWhole(Path store, String... flags) throws Exception {
        Stream<String> words = Stream.of("store", "restore", "-c", work.resolve(brokers.get(0) + "/conf").toString(), store.toString());
        String report = run(Stream.concat(words, Stream.of(flags)).toArray(String[]::new));
        Clock.log(Clock.now(), report);
        require(!report.contains("missing or damaged") && !report.contains("so commits"), "the restore has the newest state");
    }

    private void drill() throws Exception {
        restoreWhole(work.resolve("drill"), "--read-only");
        awaitUpload();
        require(status().getBooleanValue("isWriter"), "the master still uploads after a drill");
    }

    private void restore(Ledger ledger) throws Exception {
        admin.createAndUpdateTopicConfig(group.master().address(), new TopicConfig("Timers", 1, 1));
        DefaultMQProducer producer = new DefaultMQProducer("timers");
        producer.setNamesrvAddr(nameServer.address());
        producer.start();
        long dueMs = System.currentTimeMillis() + 45_000;
        for (int index = 0; index < TIMERS; index++) {
            Message timer = new Message("Timers", Integer.toString(index).getBytes(StandardCharsets.UTF_8));
            timer.setDeliverTimeMs(dueMs);
            producer.send(timer);
        }
        producer.shutdown();
        awaitUpload();
        Map<String, Object> before = tables();
        for (Server server : Stream.concat(brokers.stream(), Stream.of(controller)).toList()) {
            kill(server);
            try (Stream<Path> files = Files.walk(server.store())) {
                files.sorted(Comparator.reverseOrder()).map(Path::toFile).forEach(File::delete);
            }
        }
        require(System.currentTimeMillis() < dueMs, "all stores are deleted while the timers are pending");
        Server first = brokers.get(0);
        restoreWhole(first.store());
        controller.start();
        first.start().awaitReady();
        brokers.get(1).start();
        brokers.get(2).start();
        group.awaitHealthy();
        require(tables().equals(before), "topics, groups and offsets are back");
        pass("replayed after the restore: " + new Replay(nameServer.address(), "after-restore", ledger).finish());
        DefaultLitePullConsumer consumer = new DefaultLitePullConsumer("timers");
        consumer.setNamesrvAddr(nameServer.address());
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.start();
        MessageQueue queue = new MessageQueue("Timers", "broker-a", 0);
        consumer.assign(List.of(queue));
        Set<String> delivered = new TreeSet<>();
        Clock.await("the timers are delivered", () -> {
            consumer.poll(500).forEach(message -> delivered.add(new String(message.getBody(), StandardCharsets.UTF_8)));
            return delivered.size() == TIMERS;
        });
        require(admin.maxOffset(queue) == TIMERS, "each pending timer was delivered once");
        notePeaks();
        require(peakKib <= CEILING_KIB, "the brokers still took at most " + (peakKib >> 10) + " MiB");
    }
}
