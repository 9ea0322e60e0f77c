package availability;

import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;

/**
 * Upgrades the nodes by the steps of docs/operate/upgrade.md, for {@code run-nodes --upgrade-from}.
 * With the slaves first, no new master ever leads an old slave, so two elections add that case.
 */
final class Upgrade {
    private final Nodes cluster;
    private final Report report;
    private final String oldBinary;
    private final String newBinary;
    private final Set<Server> upgraded = new HashSet<>();
    /** Sends may fail only during these. An election is among them, because a change of role closes TLS connections. */
    private final List<Clock.Span> interruptions = new ArrayList<>();

    Upgrade(Nodes cluster, Report report, String newBinary) {
        this.cluster = cluster;
        this.report = report;
        this.newBinary = newBinary;
        oldBinary = cluster.admin().binary();
    }

    void run() throws Exception {
        OldState state = new OldState(cluster.admin(), report);
        Server master = listedMaster();
        List<Server> slaves = cluster.nodes().stream().filter(node -> node != master).toList();
        requireBinaries("before the upgrade");
        for (Server node : cluster.nodes()) {
            report.check(node.acceptsConfiguration(commandWithNewBinary(node)), "the new binary accepts the configuration of " + node);
        }
        cluster.useAdminOf(newBinary);

        upgrade(slaves.get(0));
        requireService("an old master with an old and a new slave", master);
        elect(slaves.get(0));
        requireService("a new master with two old slaves", slaves.get(0));
        elect(master);
        requireService("an old master after a new one", master);
        upgrade(slaves.get(1));
        requireService("an old master with two new slaves", master);
        upgrade(master);
        double upgradedAt = Clock.now();
        Server successor = listedMaster();
        report.check(successor != master, "the master is " + successor + " after the restart of " + master);
        requireService("after the upgrade", successor);
        state.requireTables("after the upgrade", cluster.admin());

        double killed = Clock.now();
        cluster.stopAndStart(successor, "KILL");
        interruptions.add(new Clock.Span(killed, Clock.now()));
        state.requireTables("after the failover", cluster.admin());
        state.requireTimers(upgradedAt, cluster.admin());

        for (Result result : cluster.finish("upgrade")) {
            report.requireNone("upgrade", result, "failed sends while the whole group was up", result.failuresOutside(interruptions));
        }
    }

    private void upgrade(Server node) throws Exception {
        double stopped = Clock.now();
        String step = cluster.begin("upgrade of " + node);
        node.end("TERM");
        report.check(node.exitStatus() == 0, step + ": the old binary stops with status " + node.exitStatus());
        node.setCommand(commandWithNewBinary(node));
        upgraded.add(node);
        Nodes.start(List.of(node));
        awaitReady(List.of(node));
        interruptions.add(new Clock.Span(stopped, Clock.now()));
    }

    private void elect(Server node) throws Exception {
        double begun = Clock.now();
        cluster.begin("electMaster " + node);
        cluster.elect(node);
        // The controller names the new master before the brokers have changed their roles.
        Clock.await("clusterList shows " + node + " as the master", () -> listedMaster() == node);
        awaitReady(cluster.nodes());
        interruptions.add(new Clock.Span(begun, Clock.now()));
    }

    private void awaitReady(List<Server> nodes) throws Exception {
        for (Server node : nodes) {
            Clock.await("/readyz of " + node + " passes", () -> Server.passesReadyz(node + ":5557"));
        }
        cluster.admin().await("doctor");
    }

    /** Doctor passes only with all replicas in sync, and each acknowledgement then waits for both slaves. */
    private void requireService(String stage, Server master) throws Exception {
        cluster.settle(stage);
        report.check(cluster.load().awaitNewDeliveries(), stage + ": every stream receives new messages");
        Server current = cluster.master();
        report.check(current == master, stage + ": the master is " + current + ", " + master + " expected");
        requireBinaries(stage);
    }

    private void requireBinaries(String stage) throws Exception {
        for (Server node : cluster.nodes()) {
            Path expected = Path.of(upgraded.contains(node) ? newBinary : oldBinary).toRealPath();
            List<Path> running = node.executables();
            // A node, its broker and, after release 0.1.2, the broker's front.
            report.check(running.size() >= 2 && running.stream().allMatch(expected::equals),
                stage + ": " + node + " and its children run the " + (upgraded.contains(node) ? "new" : "old") + " binary: " + running);
        }
    }

    private Server listedMaster() throws Exception {
        List<String> masters = cluster.admin().rows("clusterList").stream().filter(row -> row.getLong("id") == 0).map(row -> row.getString("address")).toList();
        return cluster.nodes().stream().filter(node -> masters.equals(List.of(node + ":10911"))).findFirst()
            .orElseThrow(() -> new IllegalStateException("clusterList shows the masters " + masters));
    }

    private List<String> commandWithNewBinary(Server node) throws Exception {
        return node.command().stream().map(word -> word.equals(oldBinary) ? newBinary : word).toList();
    }
}
