package speed;

import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.util.List;
import java.util.stream.LongStream;

/** Measures one round of a load, from its creation on. */
final class Meter {
    /** CPU times are per message. The latencies are NaN for a load that has none. */
    record Result(long messages, double rate, double p50Ms, double p99Ms, double serverUs, double clientUs) {}

    /** The server's CPU time includes this long after the load, because brokers build their queues in the background. */
    private static final int SETTLE_MS = 250;
    private static final long NS_PER_TICK = 10_000_000;
    private static final List<ProcessHandle> CLIENT = List.of(ProcessHandle.current());

    private final List<ProcessHandle> server;
    private final double serverUsBefore;
    private final double clientUsBefore;
    final long begun;

    Meter(Side side) {
        server = side.processes;
        serverUsBefore = cpuUs(server);
        clientUsBefore = cpuUs(CLIENT);
        begun = System.nanoTime();
    }

    Result end(long messages, LongStream latenciesNs) throws InterruptedException {
        return end(messages, latenciesNs, begun);
    }

    /** Ends a round whose rate counts only from the time {@code since}. */
    Result end(long messages, LongStream latenciesNs, long since) throws InterruptedException {
        double rate = messages * 1e9 / (System.nanoTime() - since);
        double clientUs = cpuUs(CLIENT) - clientUsBefore;
        Thread.sleep(SETTLE_MS);
        double serverUs = cpuUs(server) - serverUsBefore;
        long[] sorted = latenciesNs.sorted().toArray();
        return new Result(messages, rate, quantileMs(sorted, 0.5), quantileMs(sorted, 0.99), serverUs / messages, clientUs / messages);
    }

    private static double quantileMs(long[] sorted, double quantile) {
        return sorted.length == 0 ? Double.NaN : sorted[(int) (sorted.length * quantile)] / 1e6;
    }

    private static double cpuUs(List<ProcessHandle> processes) {
        return processes.stream().mapToLong(process -> process.info().totalCpuDuration().orElseThrow().toNanos() - compilingNs(process)).sum() / 1e3;
    }

    /** The CPU time of a JVM's compiler threads, which a long-running process no longer needs. */
    private static long compilingNs(ProcessHandle process) {
        long ticks = 0;
        for (File thread : new File("/proc/" + process.pid() + "/task").listFiles()) {
            try {
                String[] parts = Files.readString(thread.toPath().resolve("stat")).split(" CompilerThre\\) ");
                if (parts.length == 2) {
                    String[] fields = parts[1].split(" ");
                    ticks += Long.parseLong(fields[11]) + Long.parseLong(fields[12]); // utime and stime
                }
            } catch (IOException ended) {
                // Compiler threads do not end, so this was another one.
            }
        }
        return ticks * NS_PER_TICK;
    }
}
