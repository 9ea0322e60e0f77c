package grpc;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;

/** Runs the {@link Scenarios} at the same time, and prints a line for each. {@code run-grpc} creates their topics and groups. */
public final class Main {
    interface Scenario {
        /** {@code name} is the scenario's own topic and group. */
        void run(String name) throws Exception;
    }

    static final String PREFIX = System.getenv("PREFIX");

    private Main() {
    }

    public static void main() throws Exception {
        // The loggers of both clients print a warning if several threads initialize them at once.
        org.apache.rocketmq.shaded.org.slf4j.LoggerFactory.getILoggerFactory();
        org.apache.rocketmq.logging.org.slf4j.LoggerFactory.getILoggerFactory();
        String selected = System.getenv().getOrDefault("SCENARIOS", "");
        AtomicBoolean failed = new AtomicBoolean();
        List<Thread> threads = new ArrayList<>();
        Scenarios.all().forEach((name, scenario) -> {
            if (selected.isEmpty() || List.of(selected.split(",")).contains(name)) {
                threads.add(new Thread(() -> failed.compareAndSet(false, !passes(name, scenario))));
            }
        });
        threads.forEach(Thread::start);
        for (Thread thread : threads) {
            thread.join();
        }
        System.exit(failed.get() ? 1 : 0);
    }

    private static boolean passes(String name, Scenario scenario) {
        long begun = System.nanoTime();
        try {
            scenario.run(PREFIX + "-" + name);
            System.out.printf("ok    %s: %s (%.1f s)%n", PREFIX, name, (System.nanoTime() - begun) / 1e9);
            return true;
        } catch (Throwable e) {
            StringBuilder text = new StringBuilder("FAIL  " + PREFIX + ": " + name + ": " + e);
            for (Throwable cause = e.getCause(); cause != null; cause = cause.getCause()) {
                text.append("\n        caused by ").append(cause);
            }
            for (StackTraceElement frame : e.getStackTrace()) {
                if (frame.getClassName().startsWith("grpc.")) {
                    text.append("\n        at ").append(frame);
                }
            }
            System.out.println(text);
            return false;
        }
    }
}
