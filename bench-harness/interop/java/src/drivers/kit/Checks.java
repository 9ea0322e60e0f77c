package kit;

import java.util.Collection;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Supplier;

/** Counts what held and what did not; a failed check is told and the run goes on. */
public final class Checks {
    public interface Body {
        /** A few words on what was looked at; an error is the failure. */
        String run() throws Exception;
    }

    public final AtomicInteger passed = new AtomicInteger();
    public final AtomicInteger failed = new AtomicInteger();
    private final long begun = System.nanoTime();

    public boolean check(String where, String what, Body body) {
        try {
            say("ok    " + where + ": " + what + ": " + body.run());
            passed.incrementAndGet();
            return true;
        } catch (Exception | AssertionError e) {
            StringBuilder text = new StringBuilder("FAIL  " + where + ": " + what + ": " + e);
            if (!(e instanceof AssertionError)) {
                for (StackTraceElement frame : e.getStackTrace()) {
                    if (frame.getClassName().matches("(kit|stores|cluster|security|storm)\\..*")) {
                        text.append("\n        at ").append(frame);
                    }
                }
            }
            say(text.toString());
            failed.incrementAndGet();
            return false;
        }
    }

    /** Ends the run as failed if {@code --only} has a name that is not among {@code known}, even beside names that are. */
    public void requireKnown(List<String> only, Collection<String> known) {
        List<String> unknown = only.stream().filter(name -> !known.contains(name)).toList();
        if (!unknown.isEmpty()) {
            say("FAIL  --only: unknown names " + unknown + "; choose from " + known);
            failed.incrementAndGet();
            exit();
        }
    }

    /** Prints the totals and ends the JVM. A run without any check fails. */
    public void exit() {
        System.out.println(passed + " passed, " + failed + " failed");
        System.exit(failed.get() == 0 && passed.get() > 0 ? 0 : 1);
    }

    public void say(String text) {
        System.out.printf("%6.1f %s%n", (System.nanoTime() - begun) / 1e9, text);
    }

    public static void that(boolean holds, Supplier<String> otherwise) {
        if (!holds) {
            throw new AssertionError(otherwise.get());
        }
    }

    public static void equal(Object expected, Object actual, Supplier<String> what) {
        that(expected.equals(actual), () -> what.get() + " is " + actual + ", expected " + expected);
    }

    /** Waits until it holds; what goes wrong meanwhile is told when the time is over. */
    public static void await(String what, int seconds, Callable<Boolean> holds) throws Exception {
        long deadline = System.nanoTime() + seconds * 1_000_000_000L;
        Throwable last = null;
        while (true) {
            try {
                if (holds.call()) {
                    return;
                }
                last = null;
            } catch (Exception | AssertionError e) {
                last = e;
            }
            if (System.nanoTime() > deadline) {
                throw new AssertionError("not within " + seconds + " s: " + what + (last == null ? "" : " (" + last + ")"));
            }
            Thread.sleep(50);
        }
    }
}
