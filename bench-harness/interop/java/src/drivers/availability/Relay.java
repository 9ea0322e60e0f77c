package availability;

import java.io.Closeable;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/** Passes connections on to a port of this host, and can lose what comes back. It reads no protocol, so it works under TLS. */
final class Relay implements Closeable {
    private final ServerSocket listener = new ServerSocket(0, 100, InetAddress.getLoopbackAddress());
    private final Set<Socket> clients = ConcurrentHashMap.newKeySet();
    private final Set<Socket> muted = ConcurrentHashMap.newKeySet();

    Relay(int port) throws IOException {
        new Thread(() -> accept(port)).start();
    }

    String address() {
        return "127.0.0.1:" + listener.getLocalPort();
    }

    /** From now on, the open connections get nothing from the server. */
    void mute() {
        muted.addAll(clients);
    }

    /** After an orderly close, a Java client can wait for its timeout and not retry at all. */
    void resetMuted() throws IOException {
        for (Socket client : List.copyOf(muted)) {
            if (!client.isClosed()) {
                client.setSoLinger(true, 0);
                client.close();
            }
            muted.remove(client);
        }
    }

    private void accept(int port) {
        try {
            while (!listener.isClosed()) {
                Socket client = listener.accept();
                Socket server = new Socket(listener.getInetAddress(), port);
                clients.add(client);
                new Thread(() -> copy(client, server)).start();
                new Thread(() -> copy(server, client)).start();
            }
        } catch (IOException e) {
            if (!listener.isClosed()) {
                Clock.log(Clock.now(), "the relay to port " + port + " failed: " + e);
            }
        }
    }

    private void copy(Socket from, Socket to) {
        byte[] buffer = new byte[16384];
        try (from; to) {
            to.setTcpNoDelay(true);
            for (int count; (count = from.getInputStream().read(buffer)) > 0;) {
                if (!muted.contains(to)) {
                    to.getOutputStream().write(buffer, 0, count);
                }
            }
        } catch (IOException e) {
            // Either side may close at any time.
        }
        clients.remove(from);
    }

    @Override
    public void close() throws IOException {
        listener.close();
    }
}
