package speed;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.function.ToDoubleFunction;
import speed.Meter.Result;

/** Runs the rounds on each broker in turn, and prints their medians. {@code run-speed} builds and starts this. */
public final class Main {
    private final String storeDir;
    /** The rounds by load and by broker. */
    private final Map<String, Map<String, List<Result>>> results = new LinkedHashMap<>();

    private Main(String storeDir) {
        this.storeDir = storeDir;
    }

    /** Arguments: {@code STORE_DIR SECONDS WARM_UP_ROUNDS ROUNDS SIDE SIDE}. */
    public static void main(String[] args) throws Exception {
        // The clients' threads would keep the JVM alive.
        Thread.currentThread().setUncaughtExceptionHandler((thread, failure) -> {
            failure.printStackTrace();
            System.exit(1);
        });
        Locale.setDefault(Locale.US);
        Main run = new Main(args[0]);
        long durationNs = (long) (Double.parseDouble(args[1]) * 1e9);
        List<Loads> sides = List.of(new Loads(new Side(args[4]), durationNs), new Loads(new Side(args[5]), durationNs));
        run.rounds("warm-up round", Integer.parseInt(args[2]), sides);
        run.results.clear();
        run.rounds("round", Integer.parseInt(args[3]), sides);

        System.out.println("| Load | Broker | msg/s | p50, ms | p99, ms | Server CPU | Client CPU |");
        System.out.println("| --- ".repeat(7) + "|");
        run.results.forEach((load, brokers) -> brokers.forEach((broker, rounds) -> System.out.println(row(load, broker, rounds))));
        System.out.printf("%nCPU time is in microseconds per message. Each figure is the median of %s alternating rounds of %s s.%n", args[3], args[1]);
        System.exit(0);
    }

    private void rounds(String name, int count, List<Loads> sides) throws Exception {
        for (int round = 1; round <= count; round++) {
            System.err.printf("%s %d of %d%n", name, round, count);
            for (Loads loads : sides) {
                Side side = loads.side();
                measure(Loads.THREADS + " threads, synchronous sends", side, () -> loads.singleSends(side.newTopic()));
                String backlog = side.newTopic();
                Result sent = measure(Loads.THREADS + " threads, batches of " + Loads.BATCH, side, () -> loads.batches(backlog));
                measure("Drain by a push consumer", side, () -> loads.drain(backlog, sent.messages()));
                measure("%,d msg/s, send to receipt".formatted(Loads.RATE), side, () -> loads.fixedRate(side.newTopic()));
            }
        }
    }

    private Result measure(String load, Side side, Callable<Result> round) throws Exception {
        // Otherwise the write-back of the previous load would slow this one.
        new ProcessBuilder("sync", "-f", storeDir).inheritIO().start().waitFor();
        Result result = round.call();
        System.err.println("  " + row(load, side.title, List.of(result)));
        results.computeIfAbsent(load, key -> new LinkedHashMap<>()).computeIfAbsent(side.title, key -> new ArrayList<>()).add(result);
        return result;
    }

    private static String row(String load, String broker, List<Result> rounds) {
        String cells = String.join(" | ", load, broker, median("%,.0f", rounds, Result::rate),
            median("%,.2f", rounds, Result::p50Ms), median("%,.2f", rounds, Result::p99Ms),
            median("%,.1f", rounds, Result::serverUs), median("%,.1f", rounds, Result::clientUs));
        return "| " + cells + " |";
    }

    private static String median(String format, List<Result> rounds, ToDoubleFunction<Result> metric) {
        double[] sorted = rounds.stream().mapToDouble(metric).sorted().toArray();
        double median = (sorted[(sorted.length - 1) / 2] + sorted[sorted.length / 2]) / 2;
        return Double.isNaN(median) ? "-" : format.formatted(median);
    }
}
