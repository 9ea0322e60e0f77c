package availability;

import java.io.Closeable;
import java.io.IOException;
import java.nio.file.Path;
import java.util.function.IntConsumer;
import org.apache.rocketmq.acl.common.SessionCredentials;

/** A producer and a push consumer of one topic. The body of a message is its sequence number. */
interface Client extends Closeable {
    /** How to reach a cluster. The user is null if that is open. A remoting client runs in this JVM, or by the command in the file {@code program}. */
    record Access(String nameServer, String endpoints, SessionCredentials user, Path program) {
        Access(String nameServer, String endpoints, SessionCredentials user) {
            this(nameServer, endpoints, user, null);
        }

        Access by(Path other) {
            return new Access(nameServer, endpoints, user, other);
        }
    }

    /** A program or a gRPC client only sends if {@code delivered} is null. */
    static Client of(Stream.Kind kind, Access access, String topic, IntConsumer delivered) throws Exception {
        if (access.program() != null && !kind.grpc()) {
            return new Program(access, topic, kind, delivered);
        }
        return kind.grpc() ? new GrpcClient(access, topic, kind, delivered) : new RemotingClient(access, topic, kind, delivered);
    }

    /** Throws unless the broker acknowledged the message. */
    void send(int sequence) throws Exception;

    /** A gRPC consumer waits for its long polls when it closes. The next scenario need not. */
    default void closeInBackground() {
        new Thread(() -> {
            try {
                close();
            } catch (IOException e) {
                Clock.log(Clock.now(), "cannot close a client: " + e);
            }
        }).start();
    }

    /** In an ordered stream, messages with the same key must be delivered in order. */
    static int key(int sequence) {
        return sequence % Group.QUEUES;
    }
}
