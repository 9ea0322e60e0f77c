package availability;

import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Optional;

/** Applies the faults of a scenario, and records their times. */
final class Faults {
    final List<Double> times = new ArrayList<>();
    /** In a rolling restart, when a broker of the first group was down: from its SIGTERM until it was ready. */
    final List<Clock.Span> downtimes = new ArrayList<>();
    private final List<Group> groups;
    private final Group first;
    private final Load load;
    private final Cluster cluster;
    private final Report report;

    /** Begins or ends a fault of the master. */
    private interface Outage {
        void set(Server master, List<Server> slaves, boolean active) throws Exception;
    }

    Faults(Cluster cluster, List<Group> groups, Load load, Report report) {
        this.cluster = cluster;
        this.report = report;
        this.groups = groups;
        this.load = load;
        first = groups.get(0);
    }

    void apply(String scenario) throws Exception {
        switch (scenario) {
            case "elect" -> elect(first.slaves().get(0));
            case "rolling-one", "rolling-two" -> restartAll();
            case "stop-slave" -> takeDown(first.slaves().get(0), "TERM");
            case "kill-master" -> takeDown(first.master(), "KILL");
            case "silent-master" -> disableMaster(scenario, (master, slaves, active) -> master.signal(active ? "STOP" : "CONT"));
            case "frozen-disk" -> disableMaster(scenario, (master, slaves, active) -> {
                if (active) {
                    Host.freeze(master);
                } else {
                    Host.thaw();
                }
            });
            case "cut-master" -> disableMaster(scenario, Host::setCut);
            case "damage" -> {
                begin("writing and damaging a backlog");
                new Damage(cluster, first, report).run();
                settle();
            }
            default -> throw new IllegalArgumentException("unknown scenario " + scenario);
        }
    }

    private void elect(Server slave) throws Exception {
        begin("electMaster " + slave);
        first.elect(slave);
        settle();
    }

    /** The master goes first, so its successor is restarted too, and each group changes its master at least twice. */
    private void restartAll() throws Exception {
        for (Group group : groups) {
            List<Server> order = new ArrayList<>(group.slaves());
            order.add(0, group.master());
            for (Server broker : order) {
                double stopped = signal(group, broker, "TERM");
                broker.awaitExit();
                restart(broker);
                if (group == first) {
                    downtimes.add(new Clock.Span(stopped, Clock.now()));
                }
                settle();
            }
        }
    }

    /** The broker stays down until the clients send without it. */
    private void takeDown(Server broker, String signal) throws Exception {
        signal(first, broker, signal);
        broker.awaitExit();
        load.awaitSends();
        restart(broker);
        settle();
    }

    private void disableMaster(String scenario, Outage outage) throws Exception {
        first.create(Probe.TOPIC, false);
        first.awaitCreated(Probe.TOPIC);
        Server master = first.master();
        List<Server> slaves = first.slaves();
        double begun = begin(scenario + " begins at " + master);
        outage.set(master, slaves, true);
        Optional<Double> served = Probe.firstAcknowledgement(slaves);
        report.require(served.isPresent() && first.master() != master, scenario + ": another broker serves");
        if (served.isPresent()) {
            Clock.log(served.get(), String.format(Locale.ROOT, "another broker acknowledged a send after %.2f s", served.get() - begun));
            // A gRPC client can stay connected to the gateway of a stopped process.
            if (!load.awaitSends() && !scenario.equals("silent-master")) {
                report.require(false, scenario + ": every stream sends again during the fault");
            }
        }
        Clock.log(Clock.now(), scenario + " ends");
        outage.set(master, slaves, false);
        settle();
    }

    private double signal(Group group, Server broker, String name) throws Exception {
        double time = begin("SIG" + name + " " + broker + (group.master() == broker ? " (master)" : " (slave)"));
        broker.signal(name);
        return time;
    }

    private double begin(String fault) {
        double time = Clock.now();
        times.add(time);
        Clock.log(time, fault);
        return time;
    }

    private static void restart(Server broker) throws Exception {
        broker.start().awaitReady();
        Clock.log(Clock.now(), broker + " is ready");
    }

    /** Also waits for the producers, so that the next fault neither ends nor excuses the failures that this one caused. */
    private void settle() throws Exception {
        awaitHealthy();
        if (!load.awaitSends()) {
            report.require(false, "every stream sends again after the fault");
        }
        awaitHealthy(); // the first check may have passed before the brokers reacted to the fault
    }

    private void awaitHealthy() throws Exception {
        for (Group group : groups) {
            group.awaitHealthy();
        }
    }
}
