package probe;

import java.io.IOException;
import java.io.InputStream;
import java.net.ConnectException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;

import org.apache.kafka.common.config.ConfigException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.errors.RetriableException;

/**
 * What a plug-in was called for, a line each, in the file that its setting `journal` names, and the call that is to go
 * wrong: `fault.call` names it as the journal does, `fault.kind` says how, `fault.after` how many of these calls pass
 * before, and `fault.times` how often it happens (once, unless set). Both count over all processes.
 */
final class Journal {
    private static final long FOR_EVER = Long.MAX_VALUE;

    private final List<byte[]> held = new ArrayList<>();
    private Path file;
    private Map<String, ?> config = Map.of();
    /** Calls before the settings were known. */
    private List<String> early = new ArrayList<>();

    /** From here on the settings are known. */
    synchronized void open(Map<String, ?> settings) {
        config = settings;
        file = settings.get("journal") == null ? null : Path.of(settings.get("journal").toString());
        List<String> before = early == null ? List.of() : early;
        early = null;
        before.forEach(this::write);
    }

    /** Notes a call, which may go wrong here. */
    void call(String name, Object... details) {
        StringBuilder line = new StringBuilder(name);
        for (Object detail : details) line.append(' ').append(detail);
        write(line.toString());
        if (name.equals(config.get("fault.call"))) fail(name);
    }

    /** Notes something that is no call. */
    synchronized void write(String line) {
        if (early != null) {
            early.add(line);
        } else if (file != null) {
            try {
                Files.writeString(file, line + "\n", StandardOpenOption.CREATE, StandardOpenOption.APPEND);
            } catch (IOException error) {
                throw new IllegalStateException("no journal", error);
            }
        }
    }

    private void fail(String name) {
        if (count(name) <= number("fault.after", 0) || count("fault") >= number("fault.times", 1)) return;
        write("fault in " + name);
        String kind = String.valueOf(config.get("fault.kind"));
        switch (kind) {
            case "throw" -> throw new IllegalStateException("on purpose");
            case "error" -> throw new NoClassDefFoundError("on purpose");
            case "retriable" -> throw new RetriableException("on purpose");
            case "timeout" -> throw new TimeoutException("on purpose");
            case "data" -> throw new DataException("on purpose");
            case "config" -> throw new ConfigException("on purpose");
            case "network" -> throw new DataException("on purpose", new ConnectException("Connection refused"));
            case "linkage" -> throw new DataException("on purpose", new NoClassDefFoundError("a/Missing"));
            case "block" -> blockUntilReleased();
            case "hang" -> hang();
            case "exit" -> System.exit(4);
            case "exit-in-thread" -> {
                new Thread(() -> System.exit(4), "plugin-pool-1").start();
                hang();
            }
            case "halt-later" -> {
                LockSupport.parkNanos(2_000_000_000);
                Runtime.getRuntime().halt(5);
            }
            case "sleep" -> {
                while (!Thread.interrupted()) LockSupport.park();
            }
            case "hold" -> {
                for (int i = 0; i < 7_000; i++) held.add(new byte[10_000]);
            }
            case "heap" -> eat();
            case "leak" -> leak();
            case "memory" -> throw new OutOfMemoryError("on purpose");
            default -> throw new ConfigException("fault.kind", kind);
        }
    }

    /** Returns when the test has appended the line `release` to the journal. */
    private void blockUntilReleased() {
        while (count("release") == 0) LockSupport.parkNanos(20_000_000);
    }

    private static void hang() {
        while (true) {
            try {
                Thread.sleep(FOR_EVER);
            } catch (InterruptedException ignored) {
                // Nothing ends it.
            }
        }
    }

    private static void eat() {
        List<byte[]> eaten = new ArrayList<>();
        while (true) eaten.add(new byte[1 << 20]);
    }

    /** Fills the heap over a few seconds. */
    private static void leak() {
        List<byte[]> leaked = new ArrayList<>();
        while (true) {
            leaked.add(new byte[100_000]);
            LockSupport.parkNanos(1_000_000);
        }
    }

    /** Those that live, of the processes whose numbers were noted with this call. */
    List<Long> otherProcesses(String call) {
        return lines(call).stream().map(line -> Long.valueOf(line.split(" ")[1]))
            .filter(number -> number != ProcessHandle.current().pid() && ProcessHandle.of(number).isPresent()).toList();
    }

    private long count(String word) {
        return lines(word).size();
    }

    /** Those that begin with a word. */
    private List<String> lines(String word) {
        if (file == null) return List.of();
        try {
            return Files.readAllLines(file).stream().filter(line -> (line + " ").startsWith(word + " ")).toList();
        } catch (NoSuchFileException none) {
            return List.of();
        } catch (IOException error) {
            throw new IllegalStateException("no journal", error);
        }
    }

    private long number(String name, long otherwise) {
        Object value = config.get(name);
        return value == null ? otherwise : Long.parseLong(value.toString());
    }

    /** Of the jar: it is there in several. */
    static String version() {
        try (InputStream text = Journal.class.getResourceAsStream("version")) {
            return new String(text.readAllBytes()).strip();
        } catch (IOException error) {
            throw new IllegalStateException("no version", error);
        }
    }
}
