package kit;

import java.io.File;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;

/** One process: Apache's broker or ours on a store, the NameServer, or a client of its own. Ended by its own process handle alone. */
public final class Broker {
    public enum Make { APACHE, OURS }

    private static final int READY_SECONDS = Integer.getInteger("stores.readySeconds", 360);
    private static final int STOP_SECONDS = 90;
    private static final int JVM_AFTER_SIGTERM = 143;
    private static final Set<Process> RUNNING = ConcurrentHashMap.newKeySet();

    static {
        Runtime.getRuntime().addShutdownHook(new Thread(() -> RUNNING.forEach(Process::destroyForcibly)));
    }

    /** Where the programs are. */
    public record Programs(Path lib, Path uringmq, String java) {
        public Programs(String lib, String uringmq) {
            this(Path.of(lib), Path.of(uringmq), ProcessHandle.current().info().command().orElse("java"));
        }
    }

    public final Process process;
    private final Path log;

    private Broker(Process process, Path log) {
        this.process = process;
        this.log = log;
    }

    /** A broker that serves. */
    public static Broker start(Programs programs, Make make, Path conf, Path log, Path home) throws Exception {
        Broker broker = launch(programs, make, conf, log, home);
        broker.await(make == Make.APACHE ? "boot success" : "uringmq ready");
        return broker;
    }

    public static Broker nameServer(Programs programs, Path conf, Path log) throws Exception {
        Broker server = spawn(List.of(programs.uringmq.toString(), "namesrv", "-c", conf.toString()), log, null);
        server.await("uringmq ready");
        return server;
    }

    public static Broker nameServer(Programs programs, Path dir, String address) throws Exception {
        Path conf = Files.writeString(dir.resolve("namesrv.conf"), "bindAddress=127.0.0.1\nlistenPort=" + address.split(":")[1] + "\n");
        return nameServer(programs, conf, dir.resolve("namesrv.log"));
    }

    /** A broker that has to find out that it may not run: its output, once it has ended. */
    public static String refused(Programs programs, Make make, Path conf, Path log, Path home) throws Exception {
        Broker broker = launch(programs, make, conf, log, home);
        if (!broker.process.waitFor(READY_SECONDS, TimeUnit.SECONDS)) {
            broker.process.destroyForcibly().waitFor();
            RUNNING.remove(broker.process);
            throw new AssertionError("started on a store that another broker has open");
        }
        RUNNING.remove(broker.process);
        if (broker.process.exitValue() == 0) {
            throw new AssertionError("refused with exit code 0");
        }
        return broker.output();
    }

    /** A controller that serves; whether it leads is another question. */
    public static Broker controller(Programs programs, Make make, Path conf, Path log, Path home) throws Exception {
        Files.createDirectories(home);
        Broker server = make == Make.OURS
            ? spawn(List.of(programs.uringmq.toString(), "controller", "-c", conf.toString()), log, home)
            : spawn(jvm(programs, home, "org.apache.rocketmq.controller.ControllerStartup", conf), log, home);
        server.await(make == Make.APACHE ? "boot success" : "uringmq ready");
        return server;
    }

    private static Broker launch(Programs programs, Make make, Path conf, Path log, Path home) throws IOException {
        Files.createDirectories(home);
        if (make == Make.OURS) {
            return spawn(List.of(programs.uringmq.toString(), "broker", "-c", conf.toString()), log, home);
        }
        return spawn(jvm(programs, home, "org.apache.rocketmq.broker.BrokerStartup", conf), log, home);
    }

    private static List<String> jvm(Programs programs, Path home, String main, Path conf) {
        return List.of(System.getProperty("kit.apache"), home.toString(), "-Xms256m", "-Xmx512m", "-XX:MaxDirectMemorySize=1g",
            "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", programs.lib + "/*", main, "-c", conf.toString());
    }

    public static Broker spawn(List<String> command, Path log, Path home) throws IOException {
        ProcessBuilder builder = new ProcessBuilder(command).redirectErrorStream(true).redirectOutput(log.toFile())
            .redirectInput(new File("/dev/null"));
        if (home != null) {
            builder.environment().put("ROCKETMQ_HOME", home.toString());
        }
        Process process = builder.start();
        RUNNING.add(process);
        return new Broker(process, log);
    }

    public String output() throws IOException {
        return new String(Files.readAllBytes(log), StandardCharsets.UTF_8);
    }

    public void await(String line) throws Exception {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(READY_SECONDS);
        while (!output().contains(line)) {
            if (!process.isAlive()) {
                RUNNING.remove(process);
                throw new AssertionError("ended before it was ready (exit " + process.exitValue() + "): " + tail());
            }
            if (System.nanoTime() > deadline) {
                kill();
                throw new AssertionError("not ready within " + READY_SECONDS + " s: " + tail());
            }
            Thread.sleep(50);
        }
    }

    public String tail() throws IOException {
        List<String> lines = output().lines().filter(l -> !l.matches(".*\\|-(INFO|WARN) in .*")).toList();
        return String.join("\n  ", lines.subList(Math.max(0, lines.size() - 15), lines.size()));
    }

    /** SIGTERM, and the end of it. */
    public void stop() throws Exception {
        if (!process.isAlive()) {
            RUNNING.remove(process);
            throw new AssertionError("was gone before it was stopped: " + tail());
        }
        process.destroy();
        if (!process.waitFor(STOP_SECONDS, TimeUnit.SECONDS)) {
            kill();
            throw new AssertionError("did not stop within " + STOP_SECONDS + " s");
        }
        RUNNING.remove(process);
        int status = process.exitValue();
        if (status != 0 && status != JVM_AFTER_SIGTERM) {
            throw new AssertionError("stopped with status " + status + ": " + tail());
        }
    }

    /** SIGSTOP: its connections stay open and nothing comes over them, as behind a partition. */
    public void silence() throws Exception {
        signal("STOP");
    }

    public void signal(String name) throws Exception {
        boolean sent = process.isAlive() && new ProcessBuilder("sh", "-c", "kill -" + name + " " + process.pid()).start().waitFor() == 0;
        Checks.that(sent, () -> "the server of " + log + " exited before SIG" + name);
    }

    public void kill() throws InterruptedException {
        process.destroyForcibly().waitFor();
        RUNNING.remove(process);
    }
}
