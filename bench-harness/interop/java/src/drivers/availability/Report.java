package availability;

import availability.Stream.Send;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;

/** Prints the results and checks the requirements. No requirement limits a duration. */
final class Report {
    private static final String ROW = "%-13s  %-16s  %6s  %6s  %5s  %10s  %12s  %10s  %7s  %14s  %7s%n";
    private static final int EXAMPLES = 3;

    /** Apache's servers are only measured. */
    final boolean judged;
    private int passed;
    private int failed;

    Report(boolean judged) {
        this.judged = judged;
    }

    static void table(String scenario, List<Result> results, List<Double> faults) {
        System.out.printf(ROW, "scenario", "stream", "sends", "failed", "lost", "duplicates", "out of order", "send pause", "median", "delivery pause", "latency");
        for (Result result : results) {
            System.out.printf(ROW, scenario, result.kind, result.sends(), result.failures.size(), result.lost().size(), result.duplicates(),
                result.kind.ordered() ? result.outOfOrder().size() : "-", seconds(result.longestSendPause()),
                seconds(result.medianSendPause(faults)), seconds(result.longestDeliveryPause()), seconds(result.longestLatency()));
        }
        for (Result result : results) {
            Map<String, Send> distinct = new LinkedHashMap<>();
            result.failures.forEach(send -> distinct.putIfAbsent(outcome(send).replaceAll("[0-9a-fA-F]{4,}|\\d+", ""), send));
            distinct.values().stream().limit(EXAMPLES).forEach(send -> show(result, send));
        }
    }

    void judge(String scenario, Result result, Faults faults) {
        boolean ordered = result.kind.ordered();
        requireNoLoss(scenario, result);
        if (scenario.equals("elect") || (scenario.equals("rolling-two") && !ordered)) {
            requireNone(scenario, result, "failed sends", result.failures);
        } else if (scenario.startsWith("rolling-")) {
            requireNone(scenario, result, "failed sends while the whole group was up", result.failuresOutside(faults.downtimes));
        }
        if (scenario.equals("elect") && ordered) {
            requireNone(scenario, result, "messages out of order", result.outOfOrder());
        }
    }

    void require(boolean ok, String text) {
        if (judged) {
            check(ok, text);
        } else {
            System.out.println((ok ? "yes   " : "no    ") + text);
        }
    }

    void check(boolean ok, String text) {
        System.out.println((ok ? "ok    " : "FAIL  ") + text);
        if (ok) {
            passed++;
        } else {
            failed++;
        }
    }

    /** Prints the last line, and returns the exit status. */
    int finish() {
        if (passed + failed == 0) {
            check(false, "no check ran");
        }
        System.out.println(passed + " passed, " + failed + " failed");
        return failed == 0 ? 0 : 1;
    }

    /** Without an acknowledged send, a stream could break no other rule. */
    void requireSends(String scenario, Result result) {
        check(result.acknowledged() > 0, scenario + " " + result.kind + ": " + result.acknowledged() + " acknowledged sends");
    }

    void requireNoLoss(String scenario, Result result) {
        requireSends(scenario, result);
        requireNone(scenario, result, "lost messages", result.lost());
    }

    void requireNone(String scenario, Result result, String what, List<Send> violations) {
        check(violations.isEmpty(), scenario + " " + result.kind + ": " + violations.size() + " " + what);
        violations.stream().findFirst().ifPresent(send -> show(result, send));
    }

    private static void show(Result result, Send send) {
        String outcome = outcome(send);
        Clock.log(send.span().from(), result.kind + " send " + send.sequence() + " took " + seconds(send.span().length()) + ": "
            + outcome.substring(0, Math.min(outcome.length(), 240)));
    }

    private static String outcome(Send send) {
        if (send.ok()) {
            return "acknowledged";
        }
        Throwable cause = send.error().getCause() == null ? send.error() : send.error().getCause();
        return cause.getClass().getSimpleName() + ": " + String.valueOf(cause.getMessage()).lines().findFirst().orElse("");
    }

    private static String seconds(double value) {
        return String.format(Locale.ROOT, "%.2f s", value);
    }
}
