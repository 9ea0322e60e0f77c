package kit;

import java.io.IOException;

/** Gets ports from scripts/ports.py, which reserves them until this JVM ends. */
public final class Ports {
    private static Process allocator;

    private Ports() {
    }

    public static synchronized int freePort() throws IOException {
        if (allocator == null) {
            allocator = new ProcessBuilder("python3", System.getProperty("kit.ports")).redirectError(ProcessBuilder.Redirect.INHERIT).start();
        }
        allocator.outputWriter().append('\n').flush();
        String port = allocator.inputReader().readLine();
        if (port == null) {
            throw new IOException("ports.py ended without a port");
        }
        return Integer.parseInt(port);
    }
}
