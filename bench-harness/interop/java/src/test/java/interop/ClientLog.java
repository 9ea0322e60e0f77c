package interop;

import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.function.Predicate;
import java.util.regex.Pattern;
import org.junit.jupiter.api.Assertions;

/**
 * What the clients of this JVM logged. A warning or error that names a test by its topic or group fails this test; one that
 * names none fails the test whose client logged it, if it looks like an answer of the broker that no client should get.
 */
final class ClientLog {
    private record Line(long at, boolean warning, String test, String text) {}

    /** The test that a thread works for. Clients share no threads, and each inherits this from the one that makes it. */
    private static final InheritableThreadLocal<String> TEST = new InheritableThreadLocal<>();

    /**
     * What a client logs of the work that it has in hand when it is stopped, with Apache's broker too. Each of its timers has its own
     * words, so this goes by the exception where there is one. A request whose connection closes is reported as timed out, at once.
     */
    static final String OF_STOPPING = String.join("|",
        "Remoting(SendRequest|Connect|Timeout)Exception|ClosedChannelException|RejectedExecutionException",
        "send request failed to|invokeSync: (wait response timeout|close socket)|service state not OK|consumer not running",
        "No matched consumer for the|Compute consume offset exception|add new mq failed");

    private static final Queue<Line> LINES = new ConcurrentLinkedQueue<>();

    /** What a healthy broker causes too (seen with Apache 5.5.0), each with its reason. */
    private static final Pattern HARMLESS = Pattern.compile(String.join("|",
        // a topic is looked up before it exists: the next call creates it, or the first send, or the first heartbeat
        "RouteInfo(FromNameServer|Data)? is not exist value",
        "CODE: 17 +DESC: No topic route info",
        "No topic route info in name server for the topic",
        "No route info of this topic",
        // the index is built behind the log
        "can not find message, maybe time range not correct",
        // the index knows hashes; the client drops the other keys
        "find message key not matched, maybe hash duplicate",
        // two threads of one client at once, and clients that only ask
        "lock heartBeat, but failed",
        "no consumer and no producer",
        // a client interrupts its own threads, at a seek and at its stop
        "java.lang.InterruptedException",
        // a client that stops
        "has shutdown|executor not accepting a task|didn't terminate|Polling thread was interrupted|Pull Task is cancelled",
        "receive response.* not matched any request|RemotingCommand \\[code=.*, serializeTypeCurrentRPC=\\w+\\]$",
        "java.util.concurrent.RejectedExecutionException: .*(Shutting down|[Tt]erminated)",
        // names the peer alone; the line after it has the exception, and is judged
        "PIPELINE: exceptionCaught [0-9.:]*$",
        "the consumer message queue is dropped|the message queue not be able to consume",
        "unlock messageQueue|add a new mq failed, .* because lock failed",
        // a consumer that has not told the broker of itself yet, or starts before its topic
        "the subscription is not latest|CODE: 2[45] |no consumer for this group|get consumer id list failed",
        "doRebalance, .* but the topic\\[.*\\] not exist",
        "consumerOffset is -1 in messageQueue",
        // the listener of the test says no
        "consumeMessage Orderly return not OK|consumeMessage return not OK"));

    /** In lines that name no test: an answer of the broker, or one that the client cannot use. Not a closed connection: tests stop clients. */
    private static final Pattern ALARMING = Pattern.compile(
        "CODE: \\d|busy|[Tt]imeout|timed out|decode|NullPointer|ClassCast|NumberFormat|JSON|Illegal|OutOfBounds|exceptionCaught"
            + "|not supported|Unsupported");

    private ClientLog() {}

    /** What this thread logs from now on, and each that it starts, is of the test {@code name}. */
    static void workFor(String name) {
        TEST.set(name);
    }

    static void add(boolean warning, String logger, String message, Throwable cause) {
        boolean notice = message.contains("rebalance immediately");
        if (!warning && !notice) {
            return;
        }
        StringBuilder text = new StringBuilder(logger).append(": ").append(message);
        for (Throwable t = cause; t != null; t = t.getCause()) {
            text.append(" | ").append(t);
        }
        LINES.add(new Line(System.nanoTime(), warning, TEST.get(), text.toString()));
    }

    /** How often the broker told a client of this JVM that the members of {@code group} changed. */
    static long noticesOfChange(String group) {
        return LINES.stream().filter(l -> !l.warning && l.text.contains(group) && l.text.contains("notification")).count();
    }

    /** Whether a request of the test {@code name} to lock or unlock queues has timed out. */
    static boolean lockTimedOut(String name) {
        return LINES.stream().anyMatch(l -> l.text.contains(name) && l.text.contains("lockBatchMQ exception") && l.text.contains("RemotingTimeoutException"));
    }

    /** Fails if since {@code since} (nanoTime) a line was logged that concerns the test {@code name} and is not {@code expected}. */
    static void assertQuiet(String name, long since, Pattern expected) {
        assertNone(since, l -> l.text.contains(name) || name.equals(l.test) && !l.text.contains(Interop.PREFIX) && ALARMING.matcher(l.text).find(), expected);
    }

    /** No line at all from the clients of the test {@code name} but the harmless and the expected ones. */
    static void assertSilent(String name, long since, Pattern expected) {
        assertNone(since, l -> name.equals(l.test), expected);
    }

    private static void assertNone(long since, Predicate<Line> concerns, Pattern expected) {
        List<String> bad = LINES.stream().filter(l -> l.warning && l.at >= since).filter(concerns).map(Line::text)
            .filter(l -> !HARMLESS.matcher(l).find())
            .filter(l -> expected == null || !expected.matcher(l).find())
            .distinct().toList();
        if (!bad.isEmpty()) {
            Assertions.fail(bad.size() + " different client warnings, first:\n" + String.join("\n", bad.subList(0, Math.min(10, bad.size()))));
        }
    }
}
