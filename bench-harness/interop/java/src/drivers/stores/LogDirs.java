package stores;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import kit.Broker;
import kit.Checks;

/**
 * The commit log directories of one leg. A log that is spread has two in the first two legs. From the third leg on, the second one is
 * read-only and a new one takes its place.
 */
final class LogDirs {
    private final Path store;
    private final List<Path> writable;
    private final List<Path> readOnly;
    /** The segments that existed before the leg. */
    private final Set<Path> before = new TreeSet<>();

    LogDirs(Path store, boolean spread, int leg) throws IOException {
        this.store = store;
        Path first = store.resolve("commitlog");
        Path second = store.resolve("second");
        writable = !spread ? List.of(first) : List.of(first, leg < 3 ? second : store.resolve("third"));
        readOnly = spread && leg >= 3 ? List.of(second) : List.of();
        for (Path dir : all()) {
            before.addAll(segments(dir));
        }
    }

    /** Lines of the broker's properties file. */
    String conf() {
        return "storePathCommitLog=" + list(writable) + "\n" + (readOnly.isEmpty() ? "" : "readOnlyCommitLogStorePaths=" + list(readOnly) + "\n");
    }

    /** After the leg: every writable directory has new segments, and no other has. */
    String spread() throws IOException {
        List<String> counts = new ArrayList<>();
        for (Path dir : all()) {
            List<Path> found = segments(dir);
            long added = found.stream().filter(path -> !before.contains(path)).count();
            Checks.that(added > 0 == writable.contains(dir), () -> added + " new segments in " + dir);
            counts.add(dir.getFileName() + " has " + found.size() + ", " + added + " new");
        }
        return String.join("; ", counts);
    }

    /** After the leg: the store tool finds no fault. */
    String checked(Broker.Programs programs, Path conf) throws Exception {
        Process tool = new ProcessBuilder(programs.uringmq().toString(), "store", "check", store.toString(), "-c", conf.toString())
            .redirectErrorStream(true).start();
        String said = new String(tool.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        Checks.that(tool.waitFor() == 0, () -> said);
        return said.lines().reduce("", (earlier, last) -> last);
    }

    /** Before the leg: UringMQ does not start while the second directory is away, as on a disk that is not mounted. */
    String refusedWithoutOne(Broker.Programs programs, Path conf, Path work) throws Exception {
        Path dir = writable.get(1);
        Path away = Files.move(dir, work.resolve("unmounted"));
        try {
            String said = Broker.refused(programs, Broker.Make.OURS, conf, work.resolve("unmounted.log"), work.resolve("home"));
            String wanted = dir + " has no segments";
            Checks.that(said.contains(wanted), () -> "refused, but does not say '" + wanted + "': " + said);
            return wanted;
        } finally {
            Files.deleteIfExists(dir);
            Files.move(away, dir);
        }
    }

    private List<Path> all() {
        return Stream.concat(writable.stream(), readOnly.stream()).toList();
    }

    private static String list(List<Path> dirs) {
        return dirs.stream().map(Path::toString).collect(Collectors.joining(","));
    }

    private static List<Path> segments(Path dir) throws IOException {
        if (!Files.isDirectory(dir)) {
            return List.of();
        }
        try (Stream<Path> all = Files.list(dir)) {
            return all.filter(path -> path.getFileName().toString().matches("\\d{20}")).toList();
        }
    }
}
