package availability;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.Random;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.rocketmq.acl.common.SessionCredentials;

/** {@code run-nodes --changes}: replaces hosts, passwords and certificates by the manual. The operator's files are in {@code made}. */
final class Changes {
    private static final int HISTORY_BATCH = 20;
    /** The JVM keeps a name's addresses for 30 s. */
    private static final int DNS_CACHE_MILLIS = 31_000;
    private static final int HOST_CHANGE_MILLIS = 3000;
    private static final int FILE_CHANGE_MILLIS = 40;

    private final Nodes cluster;
    private final Report report;
    private final ClientDns dns;
    private final String binary;
    private final Path made;
    /** Null in a run without kills. */
    private final Random kills;
    private int history;
    private double begun;

    Changes(Nodes cluster, Report report, ClientDns dns, String binary, boolean withKills) {
        this.cluster = cluster;
        this.report = report;
        this.dns = dns;
        this.binary = binary;
        made = cluster.work().resolve("made");
        long seed = Long.parseLong(System.getenv().getOrDefault("SEED", Integer.toString(new Random().nextInt(1_000_000))));
        kills = withKills ? new Random(seed) : null;
        if (withKills) {
            Clock.log(Clock.now(), "SEED=" + seed);
        }
    }

    void run() throws Exception {
        copy(cluster.admin().security(), made);
        cluster.setAdmin(new Admin(binary, made, cluster.admin().nameServers()));
        upgrade();
        addHistory();
        compareWithElection();
        replaceDeadHost();
        grow();
        move();
        replacePasswords();
        renewCertificate();
        replaceCa();
        addHistory();
        requireHistory("at the end");
        admin().run("tier verify");
        cluster.finish("changes");
    }

    private Admin admin() {
        return cluster.admin();
    }

    private void upgrade() throws Exception {
        if (cluster.nodes().get(0).command().contains(binary)) {
            return;
        }
        String step = begin("upgrade");
        for (Server node : cluster.nodes()) {
            List<String> command = new ArrayList<>(node.command());
            command.set(command.indexOf("node") - 1, binary);
            node.setCommand(command);
        }
        restartInTurn();
        cluster.settle(step);
    }

    /** Sends messages that are then only in the tier. */
    private void addHistory() throws Exception {
        admin().run("updateTopic -t history -r 1 -w 1 -a +reserve.time=365d");
        admin().run("updateTopic -t filler -r 1 -w 1 -a +reserve.time=0");
        for (int end = history + HISTORY_BATCH; history < end; history++) {
            admin().run("produce -t history " + history);
        }
        Server master = cluster.master();
        List<Path> segments = files(master.store().resolve("commitlog")).stream().filter(file -> file.getFileName().toString().matches("\\d+")).toList();
        Path filler = cluster.work().resolve("filler.jsonl");
        Files.write(filler, Collections.nCopies(80, "{\"body\":\"" + "x".repeat(1 << 20) + "\"}"));
        admin().run("import -t filler " + filler);
        admin().run("updateBrokerConfig -k commitLogBytesMax -v " + 2 * master.segmentBytes());
        Clock.await("the history has left the master's disk", () -> segments.stream().noneMatch(Files::exists));
        admin().run("updateBrokerConfig -k commitLogBytesMax -v 0");
    }

    private void compareWithElection() throws Exception {
        String step = begin("electMaster");
        cluster.elect(without(cluster.nodes(), List.of(cluster.master())).get(0));
        settle(step);
    }

    private void replaceDeadHost() throws Exception {
        Server dead = cluster.master();
        cluster.begin(dead + " dies");
        dead.end("KILL");
        List<Server> alive = without(cluster.nodes(), List.of(dead));
        cluster.setNodes(alive);
        dns.publish(alive);
        report.check(cluster.load().awaitSends(), "every stream sends without " + dead);

        String step = begin("replace " + dead);
        List<Server> added = startCandidates("mq4");
        List<Server> members = concat(alive, added);
        change("replaceNode " + dead + " --with mq4", HOST_CHANGE_MILLIS, members);
        takeMembers(members);
        dead.start();
        requireExit(step, List.of(dead));
        settle(step);
    }

    private void grow() throws Exception {
        String step = begin("grow to five");
        List<Server> members = concat(cluster.nodes(), startCandidates("mq5", "mq6"));
        change("addNode mq5,mq6", HOST_CHANGE_MILLIS, members);
        takeMembers(members);
        settle(step);
    }

    private void move() throws Exception {
        String step = begin("move to three new hosts");
        List<Server> old = cluster.nodes();
        List<Server> added = startCandidates("mq7", "mq8", "mq9");
        List<Server> all = concat(old, added);
        change("addNode " + names(added), HOST_CHANGE_MILLIS, all);
        takeMembers(all);
        dns.publish(added);
        Thread.sleep(DNS_CACHE_MILLIS);
        change("removeNode " + names(old), HOST_CHANGE_MILLIS, all);
        cluster.setNodes(added);
        requireExit(step, old);
        settle(step);
    }

    private void replacePasswords() throws Exception {
        Path before = cluster.work().resolve("old-passwords");
        copy(made, before);
        String step = begin("replace the administrator's password");
        change("replacePassword administrator --dir " + made, FILE_CHANGE_MILLIS, cluster.nodes());
        deploy("security.conf");
        settle(step);
        requireRefusal(step, new Admin(binary, made, before.resolve("tools.yml"), ""), "NO_PERMISSION");

        step = begin("replace the nodes' password");
        Matcher inner = Pattern.compile("innerClient.*accessKey\":\"(.*?)\".*secretKey\":\"(.*?)\"").matcher(Files.readString(before.resolve("security.conf")));
        if (!inner.find()) {
            throw new IOException("security.conf has no user for the nodes");
        }
        Admin asOldNode = admin().as(new SessionCredentials(inner.group(1), inner.group(2)));
        asOldNode.run("getNamesrvConfig");
        Admin.Output advice = change("replacePassword nodes --dir " + made, FILE_CHANGE_MILLIS, cluster.nodes());
        deploy("security.conf");
        restartInTurn();
        for (Matcher deletion = Pattern.compile("deleteUser -u [\\w-]+").matcher(advice.toString()); deletion.find();) {
            admin().run(deletion.group());
        }
        settle(step);
        requireRefusal(step, asOldNode, "NO_PERMISSION");
        List<?> superUsers = admin().rows("listUser").stream().filter(user -> user.containsValue("Super")).toList();
        report.check(superUsers.size() == 2, step + ": only the administrator and the nodes are super users: " + superUsers);
    }

    private void renewCertificate() throws Exception {
        String step = begin("renew the certificate");
        change("renewCertificate --days 20 --dir " + made, FILE_CHANGE_MILLIS, cluster.nodes());
        deploy("node.pem");
        awaitAllSay("run uringmq admin renewCertificate");
        admin().run("renewCertificate --dir " + made);
        deploy("node.pem");
        awaitAllSay("its certificates are valid until");
        settle(step);
    }

    private void replaceCa() throws Exception {
        Path before = cluster.work().resolve("old-ca");
        copy(made, before);
        String step = begin("replace the CA");
        change("replaceCa begin --dir " + made, FILE_CHANGE_MILLIS, cluster.nodes());
        deploy("ca.pem");
        String trusted = awaitAllSay(", UringMQ cluster authority");
        String newCa = trusted.substring(trusted.lastIndexOf("UringMQ cluster authority"));
        for (Stream stream : cluster.streams()) {
            stream.replaceClient(cluster.access());
        }
        change("replaceCa switch --dir " + made, FILE_CHANGE_MILLIS, cluster.nodes());
        deploy("node.key", "node.pem");
        awaitAllSay("is signed by " + newCa);
        change("replaceCa finish --dir " + made, FILE_CHANGE_MILLIS, cluster.nodes());
        deploy("ca.pem");
        awaitAllSay("and trusts " + newCa);
        settle(step);
        requireRefusal(step, new Admin(binary, before, made.resolve("tools.yml"), ""), "UnknownIssuer");
    }

    private List<Server> startCandidates(String... hosts) throws Exception {
        admin().run("renewCertificate --dir " + made + " --addHosts " + String.join(",", hosts));
        deploy("node.pem");
        List<Server> candidates = cluster.withEmptyDisks(hosts);
        for (Server node : candidates) {
            node.start();
        }
        return candidates;
    }

    private void takeMembers(List<Server> members) throws Exception {
        for (Server node : members) {
            node.awaitReady();
        }
        cluster.setNodes(members);
        dns.publish(members);
    }

    /** With kills, the first attempt and one of {@code victims} are killed within {@code millis}. */
    private Admin.Output change(String command, int millis, List<Server> victims) throws Exception {
        if (kills == null) {
            return admin().run(command);
        }
        Server victim = kills.nextInt(3) == 0 ? cluster.master() : victims.get(kills.nextInt(victims.size()));
        Process attempt = admin().spawn(command);
        int delay = kills.nextInt(millis);
        Thread.sleep(delay);
        attempt.descendants().forEach(ProcessHandle::destroyForcibly);
        attempt.destroyForcibly().waitFor();
        Clock.log(Clock.now(), "SIGKILL of " + victim + " and of " + command.split(" --dir")[0] + " after " + delay + " ms");
        if (victim.runs()) {
            victim.end("KILL");
            victim.start();
        }
        List<Admin.Output> outputs = new ArrayList<>();
        Clock.await(command + " succeeds", () -> {
            Thread.sleep(1000);
            return outputs.add(admin().run(command));
        });
        return outputs.get(0);
    }

    private void restartInTurn() throws Exception {
        Server master = cluster.master();
        for (Server node : concat(without(cluster.nodes(), List.of(master)), List.of(master))) {
            admin().await("doctor");
            node.end("TERM");
            Nodes.start(List.of(node));
        }
    }

    private void deploy(String... names) throws IOException {
        Path security = cluster.work().resolve("security");
        for (String name : names) {
            Files.copy(made.resolve(name), security.resolve(name), StandardCopyOption.REPLACE_EXISTING);
        }
    }

    /** Returns one of the lines of `doctor` with these words. */
    private String awaitAllSay(String words) throws Exception {
        List<String> found = new ArrayList<>();
        Clock.await("doctor says of each node: " + words, () -> {
            Thread.sleep(500);
            found.clear();
            found.addAll(admin().run("doctor").lines().stream().filter(line -> line.contains(words)).toList());
            return found.size() == cluster.nodes().size();
        });
        return found.get(0);
    }

    private void requireExit(String step, List<Server> removed) throws Exception {
        for (Server node : removed) {
            node.awaitExit();
            report.check(node.output().contains(node + " was removed from"), step + ": " + node + " says that it was removed, and exits");
        }
    }

    private void requireRefusal(String step, Admin holder, String reason) throws Exception {
        for (Server node : cluster.nodes()) {
            for (String read : List.of("getBrokerConfig -b " + node + ":10911", "getNamesrvConfig", "getControllerMetaData -a " + node + ":9877")) {
                Admin.Output output = holder.at(node + ":9876").attempt(read);
                report.check(output.status() != 0 && output.toString().contains(reason), step + ": the old secret fails for " + read + " on " + node);
            }
        }
    }

    private String begin(String step) {
        begun = Clock.now();
        return cluster.begin(step);
    }

    private void settle(String step) throws Exception {
        cluster.settle(step);
        requireHistory(step);
        Clock.log(Clock.now(), step + ": the longest pauses were " + cluster.streams().stream()
            .map(stream -> String.format(Locale.ROOT, "%s %.1f s", stream.kind, stream.longestPauseSince(begun))).collect(Collectors.joining(", ")));
    }

    private void requireHistory(String when) throws Exception {
        List<String> read = admin().run("consume -t history").lines().stream().filter(line -> line.matches("\\d+")).toList();
        report.check(read.equals(IntStream.range(0, history).mapToObj(Integer::toString).toList()), when + ": the tier replays " + read.size() + " of " + history + " messages");
    }

    private static void copy(Path from, Path to) throws IOException {
        Files.createDirectories(to);
        for (Path file : files(from)) {
            Files.copy(file, to.resolve(file.getFileName()));
        }
    }

    private static List<Path> files(Path dir) throws IOException {
        try (var listed = Files.list(dir)) {
            return listed.filter(Files::isRegularFile).toList();
        }
    }

    private static String names(List<Server> nodes) {
        return nodes.stream().map(Server::toString).collect(Collectors.joining(","));
    }

    private static List<Server> without(List<Server> all, List<Server> some) {
        return all.stream().filter(node -> !some.contains(node)).toList();
    }

    private static List<Server> concat(List<Server> first, List<Server> second) {
        List<Server> both = new ArrayList<>(first);
        both.addAll(second);
        return both;
    }
}
