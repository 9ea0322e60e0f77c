package security;

import java.io.IOException;
import java.io.Writer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;

/** A client process that runs the commands of {@link SecurityClient}. It exits when its standard input closes, so it ends with the driver. */
final class SecuritySession implements AutoCloseable {
    private static final int COMMAND_SECONDS = 3 * SecurityClient.PATIENCE_SECONDS;

    final String name;
    private final Path home;
    private final Process process;
    private final BlockingQueue<String> lines = new LinkedBlockingQueue<>();

    SecuritySession(String name, List<String> command, Path home) throws IOException {
        this.name = name;
        this.home = home;
        Files.createDirectories(home.resolve("conf"));
        // mqadmin 4.9 does not run without this file. It also keeps the 4.9 client from logging to the console.
        Files.writeString(home.resolve("conf/logback_tools.xml"), "<configuration><root level=\"off\"/></configuration>\n");
        ProcessBuilder builder = new ProcessBuilder(command).redirectErrorStream(true);
        builder.environment().put("ROCKETMQ_HOME", home.toString());
        process = builder.start();
        Thread reader = new Thread(() -> {
            process.inputReader().lines().forEach(lines::add);
            lines.addAll(List.of("the client process ended", SecurityClient.END));
        });
        reader.setDaemon(true);
        reader.start();
    }

    /** Sets the credentials of later mqadmin commands: the content of {@code conf/tools.yml}. */
    synchronized void toolsYml(String content) throws IOException {
        Files.writeString(home.resolve("conf/tools.yml"), content);
    }

    /** Returns the command's output, without blank lines and with single spaces between the columns of a table. */
    synchronized String run(String command) throws IOException, InterruptedException {
        Writer input = process.outputWriter();
        input.write(command + "\n");
        input.flush();
        List<String> output = new ArrayList<>();
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(COMMAND_SECONDS);
        while (true) {
            String line = lines.poll(deadline - System.nanoTime(), TimeUnit.NANOSECONDS);
            if (line == null) {
                close();
                throw new AssertionError(name + " did not finish '" + command + "' within " + COMMAND_SECONDS + " s: " + output);
            }
            if (line.equals(SecurityClient.END)) {
                return String.join("\n", output);
            }
            if (!line.isBlank() && !line.startsWith("\tat ")) { // omits stack frames
                output.add(line.strip().replaceAll(" +", " "));
            }
        }
    }

    @Override
    public void close() {
        process.toHandle().destroyForcibly();
        process.onExit().join();
    }
}
