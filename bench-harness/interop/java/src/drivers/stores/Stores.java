package stores;

import com.alibaba.fastjson.JSON;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import kit.Broker;
import kit.Checks;
import kit.Ports;
import kit.Wire;

/**
 * One store, opened by Apache's broker and by ours in turn: each writes every kind of message, ends (cleanly or by SIGKILL), and the
 * next one must serve all that is there. {@code run-stores} builds and starts this.
 */
public final class Stores {
    /**
     * {@code v6}: the first leg speaks IPv6, and from then on the legs take turns, so that both kinds of host stand in one log.
     * {@code rivals}: in the middle legs the other broker is started on the open store, and has to refuse.
     * {@code extended}: queues have extensions with bit maps, but for leg {@link #PLAIN_LEG}.
     * {@code spread}: the log is in several directories; see {@link LogDirs}.
     */
    private record Chain(String name, List<Broker.Make> legs, boolean kill, boolean v6, boolean rivals, boolean extended, boolean spread) {
        Chain(String name, List<Broker.Make> legs, boolean kill, boolean v6, boolean rivals, boolean extended) {
            this(name, legs, kill, v6, rivals, extended, false);
        }

        Chain(String name, List<Broker.Make> legs, boolean kill, boolean v6, boolean rivals) {
            this(name, legs, kill, v6, rivals, false);
        }
    }

    private static final int PLAIN_LEG = 4;
    /** The chain in which our broker logs its state, as it does for a slave. */
    private static final String REPLICATED = "replicated";

    private static final List<Chain> CHAINS = List.of(
        new Chain("apache-clean", List.of(Broker.Make.APACHE, Broker.Make.OURS, Broker.Make.APACHE, Broker.Make.OURS), false, false, true),
        new Chain("apache-kill", List.of(Broker.Make.APACHE, Broker.Make.OURS, Broker.Make.APACHE, Broker.Make.OURS), true, true, false),
        new Chain("ours-kill", List.of(Broker.Make.OURS, Broker.Make.APACHE, Broker.Make.OURS), true, false, false),
        new Chain("ours-clean", List.of(Broker.Make.OURS, Broker.Make.APACHE, Broker.Make.OURS), false, true, false),
        new Chain(REPLICATED, List.of(Broker.Make.OURS, Broker.Make.APACHE, Broker.Make.OURS, Broker.Make.APACHE), false, false, false),
        new Chain("extended", List.of(Broker.Make.APACHE, Broker.Make.OURS, Broker.Make.APACHE, Broker.Make.OURS, Broker.Make.OURS), false, false, false, true),
        new Chain("extended-kill", List.of(Broker.Make.OURS, Broker.Make.APACHE, Broker.Make.OURS), true, false, false, true),
        new Chain("directories", List.of(Broker.Make.APACHE, Broker.Make.OURS, Broker.Make.APACHE, Broker.Make.OURS), false, false, true, false, true),
        new Chain("directories-kill", List.of(Broker.Make.APACHE, Broker.Make.OURS, Broker.Make.APACHE, Broker.Make.OURS), true, false, false, false, true));

    /** Only by their names, with little bulk: what the golden files of the tests are trimmed from. */
    private static final List<Chain> GOLDEN = List.of(
        new Chain("golden-apache", List.of(Broker.Make.APACHE, Broker.Make.APACHE), false, false, false),
        new Chain("golden-ours", List.of(Broker.Make.OURS, Broker.Make.OURS), false, false, false));

    private static final String BROKER_NAME = "broker-a";

    private final Broker.Programs programs;
    private final Path work;
    private final Checks checks = new Checks();
    private final int bulk;
    private final boolean ipv6 = hasIpv6();

    private Stores(Broker.Programs programs, Path work, int bulk) {
        this.programs = programs;
        this.work = work;
        this.bulk = bulk;
    }

    /** LIB URINGMQ WORK PARALLEL BULK [CHAIN...] */
    public static void main(String[] args) throws Exception {
        Broker.Programs programs = new Broker.Programs(args[0], args[1]);
        Stores stores = new Stores(programs, Path.of(args[2]), Integer.parseInt(args[4]));
        List<String> only = List.of(args).subList(5, args.length);
        List<Chain> chains = Stream.concat(CHAINS.stream(), GOLDEN.stream()).toList();
        stores.checks.requireKnown(only, Stream.concat(Stream.of(Carried.CHAIN), chains.stream().map(Chain::name)).toList());
        ExecutorService pool = Executors.newFixedThreadPool(Integer.parseInt(args[3]));
        List<Future<?>> runs = new ArrayList<>();
        if (!stores.ipv6) {
            System.out.println("skip  stores with IPv6 hosts: needs the address ::1; every leg uses IPv4 [machine]");
        }
        if (only.isEmpty() || only.contains(Carried.CHAIN)) {
            runs.add(pool.submit(() -> stores.checks.check(Carried.CHAIN, "chain", stores::runCarried)));
        }
        for (Chain chain : chains) {
            if (only.isEmpty() ? CHAINS.contains(chain) : only.contains(chain.name)) {
                runs.add(pool.submit(() -> stores.checks.check(chain.name, "chain", () -> stores.run(chain))));
            }
        }
        for (Future<?> run : runs) {
            run.get();
        }
        stores.checks.exit();
    }

    private String run(Chain chain) throws Exception {
        Path dir = Files.createDirectories(work.resolve(chain.name));
        Path store = dir.resolve("store");
        int nameServerPort = Ports.freePort();
        Broker nameServer = Broker.nameServer(programs, dir, "127.0.0.1:" + nameServerPort);
        int port = Ports.freePort();
        Ledger ledger = new Ledger();
        try {
            for (int leg = 1; leg <= chain.legs.size(); leg++) {
                leg(chain, leg, dir, store, "127.0.0.1:" + nameServerPort, port, ledger);
            }
        } finally {
            nameServer.stop();
        }
        return chain.legs.size() + " legs";
    }

    private interface Step {
        String run(Wire wire) throws Exception;
    }

    private String runCarried() throws Exception {
        record Leg(Broker.Make make, String settings, Step step) {}
        List<Leg> legs = List.of(new Leg(Broker.Make.OURS, Carried.RETENTION, Carried::write), new Leg(Broker.Make.OURS, "", Carried::writeMore),
            new Leg(Broker.Make.APACHE, "", Carried::verify), new Leg(Broker.Make.OURS, "", Carried::verify));
        Path dir = Files.createDirectories(work.resolve(Carried.CHAIN));
        int nameServerPort = Ports.freePort();
        int port = Ports.freePort();
        Broker nameServer = Broker.nameServer(programs, dir, "127.0.0.1:" + nameServerPort);
        try {
            for (int number = 1; number <= legs.size(); number++) {
                Leg leg = legs.get(number - 1);
                String shared = conf(leg.make, "127.0.0.1", dir.resolve("store"), "127.0.0.1:" + nameServerPort, port, false);
                Path conf = Files.writeString(dir.resolve("leg" + number + ".conf"), shared + Carried.SETTINGS + leg.settings);
                Broker broker = Broker.start(programs, leg.make, conf, dir.resolve("leg" + number + ".log"), dir.resolve("home"));
                try (Wire wire = new Wire("127.0.0.1:" + port)) {
                    checks.check(Carried.CHAIN + " leg " + number, leg.make.name().toLowerCase(), () -> leg.step.run(wire));
                } finally {
                    broker.stop();
                }
            }
        } finally {
            nameServer.stop();
        }
        return legs.size() + " legs";
    }

    private boolean speaksIpv6(Chain chain, int leg) {
        return ipv6 && (leg % 2 == 1) == chain.v6;
    }

    private String host(Chain chain, int leg) {
        return speaksIpv6(chain, leg) ? "::1" : "127.0.0.1";
    }

    private static boolean hasIpv6() {
        try (ServerSocket any = new ServerSocket(0, 1, InetAddress.getByName("::1"))) {
            return any.isBound();
        } catch (IOException e) {
            return false;
        }
    }

    private void leg(Chain chain, int leg, Path dir, Path store, String nameServer, int port, Ledger ledger) throws Exception {
        Broker.Make make = chain.legs.get(leg - 1);
        String where = chain.name + " leg " + leg + " (" + make.name().toLowerCase() + ")";
        Path conf = dir.resolve("leg" + leg + ".conf");
        LogDirs logDirs = new LogDirs(store, chain.spread, leg);
        Files.writeString(conf, conf(make, host(chain, leg), store, nameServer, port, GOLDEN.contains(chain)) + logDirs.conf() + extension(chain, leg));
        if (chain.spread && leg == 2) {
            checks.check(where, "a missing directory is refused by name", () -> logDirs.refusedWithoutOne(programs, conf, dir));
        }
        Broker broker = Broker.start(programs, make, conf, dir.resolve("leg" + leg + ".log"), dir.resolve("home"));
        checks.say("      " + where + ": serves");
        String address = speaksIpv6(chain, leg) ? "[::1]:" + port : "127.0.0.1:" + port;
        // The broker ends before its clients, which take up to ten seconds for it: the delays for the next leg would come due meanwhile, and
        // those delivered in the half second before a kill come again.
        try (Clients clients = new Clients(nameServer, address, leg); AutoCloseable end = chain.kill ? broker::kill : broker::stop) {
            if (chain.name.equals(REPLICATED) && make == Broker.Make.OURS) {
                checks.check(where, "a slave follows the state log", clients.wire::followStateLog);
            }
            if (leg > 1) {
                new Checking(ledger, clients, address, leg, chain.kill, chain.extended).all(checks, where);
                if (chain.extended && !chain.kill && make == Broker.Make.OURS) {
                    checks.check(where, "bit maps were asked", () -> {
                        long passed = clients.wire.passedByBits();
                        Checks.that(passed > 0, () -> "none was passed over by its bits");
                        return passed + " passed over";
                    });
                }
            }
            if (chain.rivals && leg > 1 && leg < chain.legs.size()) {
                rival(make == Broker.Make.OURS ? Broker.Make.APACHE : Broker.Make.OURS, where, dir, store, logDirs, nameServer);
            }
            if (leg < chain.legs.size() || GOLDEN.contains(chain)) {
                boolean burst = chain.kill && make == Broker.Make.OURS;
                // Enough to reach every directory, beyond the segments that the leg before has prepared.
                int messages = chain.spread ? 2 * bulk : bulk;
                new Writing(ledger, clients, BROKER_NAME, address, store, leg, messages, burst, chain.extended).all(checks, where);
            }
        }
        checks.check(where, chain.kill ? "killed" : "stopped", () -> {
            boolean abort = Files.exists(store.resolve("abort"));
            Checks.that(abort == chain.kill, () -> "abort file " + (abort ? "left" : "missing"));
            return "abort file " + (abort ? "left" : "gone");
        });
        if (chain.spread && leg < chain.legs.size()) {
            checks.check(where, "new segments are in the writable directories", logDirs::spread);
            checks.check(where, "uringmq store check", () -> logDirs.checked(programs, conf));
        }
        if (make == Broker.Make.OURS) {
            broker.output().lines().filter(line -> line.contains("recovery: ") || line.contains("ERROR")).forEach(line -> checks.say("note  " + where + ": " + line));
        }
    }

    /**
     * What it says itself, on its console or in its log; and it must have left the store as it was, tables included. A running Apache
     * broker saves a table by moving it away, syncing the directory and writing it anew, so one look may find none.
     */
    private void rival(Broker.Make make, String where, Path dir, Path store, LogDirs logDirs, String nameServer) {
        checks.check(where, "the rival has to refuse", () -> {
            Path conf = dir.resolve("rival.conf");
            Files.writeString(conf, conf(make, "127.0.0.1", store, nameServer, Ports.freePort(), false) + logDirs.conf());
            Path home = dir.resolve("rival-home");
            Set<Path> before = files(store);
            Set<String> levels = new TreeSet<>();
            Checks.await("delayOffset.json", 60, () -> {
                levels.addAll(delayLevels(store));
                return true;
            });
            String said = Broker.refused(programs, make, conf, dir.resolve("rival-" + make + ".log"), home);
            if (make == Broker.Make.APACHE) {
                said += Files.readString(home.resolve("logs/rocketmqlogs/store.log"));
            }
            String told = said;
            String wanted = make == Broker.Make.OURS ? "has this store open; stop it" : "uringmq-has-this-store-open";
            Checks.that(told.contains(wanted), () -> "refused, but does not say '" + wanted + "': " + told);
            Checks.await("all files of before", 60, () -> {
                before.removeIf(Files::exists);
                Checks.that(before.isEmpty(), () -> "removed " + before);
                return true;
            });
            // It empties this one as it ends, which would deliver all delayed messages again.
            Checks.await("the levels " + levels + " in delayOffset.json", 60, () -> delayLevels(store).equals(levels));
            return told.lines().filter(line -> line.contains(wanted)).findFirst().orElse("");
        });
    }

    private static Set<String> delayLevels(Path store) throws IOException {
        return JSON.parseObject(Files.readString(store.resolve("config/delayOffset.json"))).getJSONObject("offsetTable").keySet();
    }

    /** But for Apache's database of other things. Not by {@code Files.walk}, which fails when a file goes while it walks. */
    private static Set<Path> files(Path dir) {
        Set<Path> all = new TreeSet<>();
        for (String name : dir.toFile().list((any, each) -> !each.endsWith(".tmp") && !each.equals("rocksdbstore"))) {
            all.add(dir.resolve(name));
            if (Files.isDirectory(dir.resolve(name))) {
                all.addAll(files(dir.resolve(name)));
            }
        }
        return all;
    }

    private static String extension(Chain chain, int leg) {
        String on = String.valueOf(chain.extended && leg != PLAIN_LEG);
        return chain.extended ? String.join("\n", "enablePropertyFilter=true", "enableConsumeQueueExt=" + on, "enableCalcFilterBitMap=" + on,
            "mappedFileSizeConsumeQueueExt=40960", "") : "";
    }

    /** The same for both; small files, so that everything rolls. */
    private String conf(Broker.Make make, String host, Path store, String nameServer, int port, boolean tiny) {
        return String.join("\n",
            "brokerClusterName=DefaultCluster",
            "brokerName=" + BROKER_NAME,
            "brokerId=0",
            "brokerIP1=" + host,
            "bindAddress=" + (ipv6 ? "::" : "127.0.0.1"), // "::" takes both kinds
            "namesrvAddr=" + nameServer,
            "listenPort=" + port,
            "storePathRootDir=" + store,
            "brokerRole=ASYNC_MASTER",
            "flushDiskType=ASYNC_FLUSH",
            "cleanFileForciblyEnable=false", // the disk of the machine may be fuller than 85 %
            "mappedFileSizeCommitLog=" + (tiny ? 16_384 : 262_144),
            "mappedFileSizeConsumeQueue=" + (tiny ? 400 : 2000),
            "maxHashSlotNum=" + (tiny ? 20 : 500),
            "maxIndexNum=" + (tiny ? 40 : 1000),
            "messageDelayLevel=1s " + Writing.NEXT_LEG_MILLIS / 1000 + "s 30m",
            "flushConsumerOffsetInterval=500",
            "flushDelayOffsetInterval=500",
            "transactionTimeOut=1000",
            "transactionCheckInterval=" + (tiny ? 20_000 : 1000), // each check stores every half message again
            "transactionCheckMax=1000",
            "transactionOpBatchInterval=100",
            make == Broker.Make.OURS ? "shards=2" : "waitTimeMillsInSendQueue=10000",
            "");
    }
}
