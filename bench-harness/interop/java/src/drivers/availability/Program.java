package availability;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.PrintStream;
import java.nio.file.Files;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.function.IntConsumer;

/** Drives a process that has the protocol of {@link LineClient}. */
final class Program implements Client {
    private final Process process;
    private final PrintStream input;
    private final Map<Integer, CompletableFuture<String>> outcomes = new ConcurrentHashMap<>();

    Program(Access access, String topic, Stream.Kind kind, IntConsumer delivered) throws IOException {
        List<String> command = new ArrayList<>(Files.readAllLines(access.program()));
        String mode = kind.ordered() ? "ordered" : "plain";
        command.addAll(List.of(access.nameServer(), topic, delivered == null ? "send" : mode));
        process = new ProcessBuilder(command).redirectError(access.program().resolveSibling(topic + ".log").toFile()).start();
        input = new PrintStream(process.getOutputStream(), true, UTF_8);
        new Thread(() -> read(delivered)).start();
    }

    private void read(IntConsumer delivered) {
        for (Scanner lines = new Scanner(process.getInputStream(), UTF_8); lines.hasNextLine();) {
            String[] words = lines.nextLine().split(" ", 3);
            if (words[0].equals("got")) {
                delivered.accept(Integer.parseInt(words[1]));
            } else if (words[0].equals("sent")) {
                outcomes.remove(Integer.valueOf(words[1])).complete(words[2]);
            }
        }
    }

    @Override
    public void send(int sequence) throws Exception {
        CompletableFuture<String> awaited = new CompletableFuture<>();
        outcomes.put(sequence, awaited);
        input.println(sequence);
        String outcome = awaited.get(2, TimeUnit.MINUTES);
        if (!outcome.equals("SEND_OK")) {
            throw new IOException(outcome);
        }
    }

    @Override
    public void close() {
        process.destroyForcibly();
    }
}
