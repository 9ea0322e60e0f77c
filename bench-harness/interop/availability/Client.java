package availability;

import java.io.Closeable;

/** A producer and a push consumer of one topic. The body of a message is its sequence number. */
interface Client extends Closeable {
    /** Throws unless the broker acknowledged the message. */
    void send(int sequence) throws Exception;

    /** In an ordered stream, messages with the same key must be delivered in order. */
    static int key(int sequence) {
        return sequence % Group.QUEUES;
    }
}
