package availability;

import java.util.ArrayList;
import java.util.List;

/** The streams of one scenario. They have new topics and clients, so no stale route or backlog carries over from another scenario. */
final class Load {
    /** Longer than a heartbeat timeout followed by two route refreshes of 30 s. The first can go to a NameServer that is down. */
    private static final int RECOVERY_SECONDS = 90;
    /** A popped message whose response was lost returns after 60 s, and that can happen twice. */
    private static final int DELIVERY_SECONDS = 180;

    private final List<Stream> streams;
    private final double begun;

    /** Returns once every stream sends and receives. */
    Load(List<Stream> streams) throws Exception {
        this.streams = streams;
        for (Stream stream : streams) {
            Clock.await(stream.kind + " sends and receives before any fault", () -> stream.warm() && stream.steadySince(0));
        }
        begun = Clock.now();
    }

    static Load start(String scenario, Cluster cluster, List<Group> groups) throws Exception {
        List<Stream> streams = new ArrayList<>();
        for (Stream.Kind kind : Stream.Kind.values()) {
            if (kind != Stream.Kind.REMOTING_FRESH || scenario.equals("kill-master")) {
                Stream stream = new Stream(kind, scenario + "-" + kind);
                streams.add(stream);
                for (Group group : groupsOf(kind, groups)) {
                    group.create(stream.topic, kind.ordered());
                }
            }
        }
        Client.Access access = cluster.access(groups);
        for (Stream stream : streams) {
            for (Group group : groupsOf(stream.kind, groups)) {
                group.awaitCreated(stream.topic);
            }
            stream.start(access);
        }
        return new Load(streams);
    }

    /** An ordered topic is on the first group alone, because its keys would move to other queues whenever a group left the route. */
    private static List<Group> groupsOf(Stream.Kind kind, List<Group> groups) {
        return kind.ordered() ? groups.subList(0, 1) : groups;
    }

    boolean awaitSends() throws InterruptedException {
        double now = Clock.now();
        return Clock.tryAwait("every stream sends again", RECOVERY_SECONDS, () -> streams.stream().allMatch(stream -> stream.steadySince(now)));
    }

    boolean awaitNewDeliveries() throws InterruptedException {
        double now = Clock.now();
        return Clock.tryAwait("every stream receives again", DELIVERY_SECONDS, () -> streams.stream().allMatch(stream -> stream.receivesSince(now)));
    }

    List<Result> finish() throws Exception {
        // Sends continue during this wait, or one late redelivery would look like a pause of the whole stream.
        boolean caughtUp = awaitDeliveries(DELIVERY_SECONDS);
        Clock.Span measured = new Clock.Span(begun, Clock.now());
        streams.forEach(Stream::stopSending);
        Clock.await("the last sends return", () -> streams.stream().noneMatch(Stream::sending));
        awaitDeliveries(caughtUp ? DELIVERY_SECONDS : 5);
        List<Result> results = streams.stream().map(stream -> stream.result(measured)).toList();
        streams.forEach(Stream::closeInBackground);
        return results;
    }

    private boolean awaitDeliveries(int seconds) throws InterruptedException {
        Clock.Span sent = new Clock.Span(begun, Clock.now());
        return Clock.tryAwait("every acknowledged message is delivered", seconds, () -> streams.stream().allMatch(stream -> stream.allDelivered(sent)));
    }
}
