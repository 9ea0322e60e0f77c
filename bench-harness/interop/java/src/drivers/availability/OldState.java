package availability;

import java.util.ArrayList;
import java.util.List;

/** What the old release stores before an {@link Upgrade}, and the checks that it is still in force. No stream uses these topics. */
final class OldState {
    /** Both a topic and a consumer group. */
    private static final String SAVED = "app-saved";
    /** A topic that was lost and created again by a send would have another number. */
    private static final int SAVED_QUEUES = 3;
    /** Outside the policy of the application's user. */
    private static final String FORBIDDEN = "forbidden";
    private static final String TIMERS = "app-timers";
    /** The upgrade takes an unknown time, so a timer is due at every multiple of this interval. */
    private static final int TIMER_INTERVAL_SECONDS = 20;
    private static final int TIMER_COUNT = 30;

    /** The broker's due time is a little after {@code due}, by the duration of the send. */
    private record Timer(String body, double due) {
    }

    private final Report report;
    private final List<Timer> timers = new ArrayList<>();
    /** The body of the last message that the group has consumed. */
    private int consumed;

    OldState(Admin admin, Report report) throws Exception {
        this.report = report;
        admin.run("updateTopic -t " + SAVED + " -r " + SAVED_QUEUES + " -w " + SAVED_QUEUES);
        admin.run("updateTopic -t " + FORBIDDEN);
        admin.run("updateTopic -t " + TIMERS + " -a +message.type=DELAY");
        admin.run("updateSubGroup -g " + SAVED);
        admin.await("topicRoute -t " + TIMERS);
        admin.run("produce -t " + SAVED + " 1 2 3 4 5");
        requireTables("before the upgrade", admin);
        for (int count = 1; count <= TIMER_COUNT; count++) {
            int delay = count * TIMER_INTERVAL_SECONDS;
            timers.add(new Timer(Integer.toString(delay), Clock.now() + delay));
            admin.run("produce -t " + TIMERS + " --delay " + delay + " " + delay);
        }
    }

    /** Each call consumes one more message, and commits its offset. */
    void requireTables(String stage, Admin admin) throws Exception {
        int queues = admin.rows("topicStatus -t " + SAVED).size();
        report.check(queues == SAVED_QUEUES, stage + ": " + SAVED + " has " + queues + " queues, " + SAVED_QUEUES + " expected");

        Admin user = admin.as(Nodes.USER);
        consumed++;
        List<String> next = user.attempt("consume -t " + SAVED + " -g " + SAVED + " -c 1").lines();
        report.check(next.equals(List.of(Integer.toString(consumed))), stage + ": the user's group resumes at message " + consumed + ": " + next);

        Admin.Output refusal = user.attempt("produce -t " + FORBIDDEN + " 1");
        boolean refused = refusal.status() == 1 && refusal.toString().contains("NO_PERMISSION");
        report.check(refused, stage + ": the user cannot send outside its policy" + (refused ? "" : ": " + refusal));
    }

    /** Waits for the first timer that has outlasted the old release, and for all before it. */
    void requireTimers(double upgradedAt, Admin admin) throws Exception {
        Timer survivor = timers.stream().filter(timer -> timer.due() > upgradedAt).findFirst()
            .orElseThrow(() -> new IllegalStateException("the upgrade took longer than the last timer"));
        List<String> expected = timers.subList(0, timers.indexOf(survivor) + 1).stream().map(Timer::body).toList();
        String arrival = "the timers up to that of " + survivor.body() + " s, which waited across the upgrade, are delivered";
        report.check(Clock.tryAwait(arrival, TIMER_INTERVAL_SECONDS + 60, () -> {
            Thread.sleep(1000);
            return admin.run("consume -t " + TIMERS).lines().containsAll(expected);
        }), arrival);

        List<String> delivered = admin.run("consume -t " + TIMERS).lines();
        double read = Clock.now();
        List<String> notDue = timers.stream().filter(timer -> timer.due() > read).map(Timer::body).toList();
        long early = notDue.stream().filter(delivered::contains).count();
        report.check(!notDue.isEmpty() && early == 0, early + " of " + notDue.size() + " later timers were delivered early");
    }
}
