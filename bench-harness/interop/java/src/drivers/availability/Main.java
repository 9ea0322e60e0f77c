package availability;

import java.io.IOException;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.TimeUnit;

/** Runs the scenarios on one cluster. {@code run-availability} builds and starts this. */
public final class Main {
    private static final List<String> SCENARIOS = List.of("elect", "stop-slave", "rolling-one", "rolling-two", "kill-master", "silent-master",
        "frozen-disk", "cut-master", "damage", "aliases", "lost-responses", "dead-master", "apache-opens");

    private Main() {
    }

    /** WORK TARGET ROUNDS REPEAT SCENARIO... */
    public static void main(String[] args) {
        Runtime.getRuntime().addShutdownHook(new Thread(Main::killServers));
        boolean apache = args[1].equals("apache");
        Report report = new Report(!apache);
        try {
            List<String> scenarios = List.of(args).stream().skip(4).distinct().toList();
            requireKnown(scenarios);
            Cluster cluster = new Cluster(Path.of(args[0]), apache);
            for (String scenario : scenarios) {
                int rounds = scenario.equals("damage") ? 1 : Integer.parseInt(scenario.equals("elect") ? args[2] : args[3]);
                run(scenario, rounds, cluster, report);
            }
        } catch (Exception | Error e) {
            // The cluster is in an unknown state, so no further scenario runs.
            e.printStackTrace();
            report.check(false, "the run ended early: " + e);
        }
        System.exit(report.finish());
    }

    private static void requireKnown(List<String> scenarios) {
        if (scenarios.isEmpty()) {
            throw new IllegalArgumentException("no scenario is named");
        }
        for (String scenario : scenarios) {
            if (!SCENARIOS.contains(scenario)) {
                throw new IllegalArgumentException("unknown scenario '" + scenario + "'");
            }
        }
    }

    private static void run(String scenario, int rounds, Cluster cluster, Report report) throws Exception {
        double begun = Clock.now();
        Clock.log(begun, "starting " + scenario);
        List<Group> groups = cluster.groupsOf(scenario);
        Group first = groups.get(0);
        switch (scenario) {
            case "aliases" -> new Aliases(cluster, first, report).run();
            case "lost-responses" -> new Resends(cluster, first, report).loseResponses();
            case "dead-master" -> new Resends(cluster, first, report).killMasters();
            case "apache-opens" -> new Resends(cluster, first, report).openWithApache();
            default -> applyFaults(scenario, rounds, cluster, groups, report);
        }
        System.out.println(scenario + " took " + Math.round(Clock.now() - begun) + " s");
    }

    private static void applyFaults(String scenario, int rounds, Cluster cluster, List<Group> groups, Report report) throws Exception {
        Load load = Load.start(scenario, cluster, groups);
        Faults faults = new Faults(cluster, groups, load, report);
        List<Result> results;
        try {
            for (int round = 0; round < rounds; round++) {
                faults.apply(scenario);
            }
        } finally {
            results = load.finish();
            Report.table(scenario, results, faults.times);
        }
        if (report.judged) {
            results.forEach(result -> report.judge(scenario, result, faults));
        } else {
            results.forEach(result -> report.requireSends(scenario, result));
        }
    }

    private static void killServers() {
        try {
            Host.thaw();
        } catch (IOException e) {
            e.printStackTrace();
        }
        List<ProcessHandle> servers = ProcessHandle.current().children().toList();
        servers.forEach(ProcessHandle::destroyForcibly);
        servers.forEach(server -> server.onExit().completeOnTimeout(server, 2, TimeUnit.SECONDS).join());
    }
}
