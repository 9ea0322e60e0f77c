package availability;

import java.time.Instant;
import java.time.ZoneOffset;
import java.time.format.DateTimeFormatter;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeoutException;

/** Monotonic time in seconds, and bounded waits. */
public final class Clock {
    private static final int READY_SECONDS = Integer.parseInt(System.getenv().getOrDefault("READY_SECONDS", "180"));
    private static final long ORIGIN_NANOS = System.nanoTime();
    private static final Instant ORIGIN = Instant.now();
    private static final DateTimeFormatter FORMAT = DateTimeFormatter.ofPattern("HH:mm:ss.SSS").withZone(ZoneOffset.UTC);

    record Span(double from, double to) {
        double length() {
            return to - from;
        }

        boolean overlaps(Span other) {
            return from <= other.to && other.from <= to;
        }
    }

    private Clock() {
    }

    public static double now() {
        return (System.nanoTime() - ORIGIN_NANOS) / 1e9;
    }

    /** Prints a line with the time of day in UTC, for comparison with the servers' logs. */
    public static void log(double time, String text) {
        System.out.println("      " + FORMAT.format(ORIGIN.plusNanos((long) (time * 1e9))) + " " + text);
    }

    /** Polls the condition. An exception counts as false; an {@link AssertionError} ends the wait. */
    public static void await(String what, int seconds, Callable<Boolean> condition) throws InterruptedException, TimeoutException {
        String reason = "";
        for (double deadline = now() + seconds; now() < deadline; Thread.sleep(50)) {
            try {
                if (condition.call()) {
                    return;
                }
                reason = "";
            } catch (Exception e) {
                reason = " (" + e + ")";
            }
        }
        throw new TimeoutException("not within " + seconds + " s: " + what + reason);
    }

    public static void await(String what, Callable<Boolean> condition) throws InterruptedException, TimeoutException {
        await(what, READY_SECONDS, condition);
    }

    /** Like {@link #await}, but logs a timeout and returns false. */
    static boolean tryAwait(String what, int seconds, Callable<Boolean> condition) throws InterruptedException {
        try {
            await(what, seconds, condition);
            return true;
        } catch (TimeoutException e) {
            log(now(), e.getMessage());
            return false;
        }
    }
}
