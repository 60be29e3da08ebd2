package connectnode.host;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.concurrent.ExecutorService;
import java.util.function.Supplier;

import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Runs plug-ins of Kafka Connect for a worker of connect-node: `java -cp ... connectnode.host.Host SOCKET`.
 *
 * <p>The first connection to the socket is the control line, which this class serves. For each connector and task there
 * is one more: see {@link Unit}. `crates/java-host/src/wire.rs` is the other side of the protocol.
 */
public final class Host {
    /** Whether this JVM runs connectors with `java.process=shared`, so the worker needs to know who ends it. */
    static final boolean IS_SHARED = System.getenv("CONNECT_NODE_SHARED_JVM") != null;
    private static final int NO_WORKER_STATUS = 1;

    private final Path socket;
    private final Line control;
    private final Loaders loaders = new Loaders();
    /** A metric that hangs costs one thread: the worker times out, and continues without a response. */
    private final ExecutorService metrics = Threads.turns("metrics");

    private Host(Path socket) throws IOException {
        this.socket = socket;
        DebeziumTrustStore.setDirectory(socket.getParent());
        control = new Line(socket, 0);
    }

    public static void main(String[] arguments) throws InterruptedException {
        Log.takeOverPrintedText();
        if (arguments.length != 1) {
            end("connect-node starts this program, with the path of a socket", null);
        }
        try {
            RestoredMethods.install();
            run(Path.of(arguments[0]));
        } catch (Throwable error) {
            end("The connection to the worker has failed", error);
        }
        // Without a worker nobody wants this process, and nothing in it may go on writing.
        try {
            // The worker ends what plug-ins have started, unless it was killed.
            ProcessHandle.current().descendants().forEach(ProcessHandle::destroyForcibly);
            if (!Unit.isAnyRunning()) {
                Exit.inOrder();
            }
        } finally {
            Runtime.getRuntime().halt(0);
        }
    }

    /** Until the worker closes the control line, which also happens when it dies. */
    static void run(Path socket) throws IOException {
        Shortcuts.take();
        Signals.ignore();
        Thread.setDefaultUncaughtExceptionHandler(Host::uncaught);
        Exit.watch();
        if (IS_SHARED) {
            watchHeap();
            // Loading the exporter can take longer than a scrape waits for it.
            ExporterScrapes.INSTANCE.start();
        }
        new Host(socket).serve();
    }

    private static void watchHeap() {
        try {
            HeapWatch.start();
        } catch (LinkageError | ClassCastException error) {
            // This Java has no jdk.management module. The worker then finds the cause of a full heap by elimination.
            LoggerFactory.getLogger(Host.class).debug("Cannot attribute heap usage to connectors", error);
        }
    }

    private static void end(String why, Throwable error) {
        try {
            Log.write("ERROR", Host.class.getName(), error == null ? why : why + ": " + Failure.inOneLine(error));
        } finally {
            Runtime.getRuntime().halt(NO_WORKER_STATUS);
        }
    }

    private static void uncaught(Thread thread, Throwable error) {
        Failure.haltIfBroken(error);
        Logger log = LoggerFactory.getLogger(Host.class);
        log.error("The thread {} has ended with an error", thread.getName(), error);
    }

    private void serve() {
        Threads.start("housekeeping", () -> Housekeeping.run(loaders));

        try {
            obey();
        } finally {
            removeSocket();
        }
    }

    /** A worker that was killed could not do so. */
    private void removeSocket() {
        try {
            Files.deleteIfExists(socket);

            // If libraries have unpacked files here, the next worker needs the lock file to remove them.
            String[] remaining = socket.getParent().toFile().list();
            if (remaining != null && remaining.length == 1) {
                Files.deleteIfExists(socket.resolveSibling("jvm.lock"));
            }

            Files.deleteIfExists(socket.getParent());
        } catch (IOException error) {
            // The worker is faster, or there is more in the folder, which is somebody else's then.
        }
    }

    private void obey() {
        for (In in = control.receive(); in != null; in = control.receive()) {
            switch (in.kind()) {
                case Kind.OPEN_LINE -> {
                    int number = in.i32();
                    Threads.start("line " + number, () -> Unit.run(socket, number, loaders));
                }
                case Kind.VALIDATE -> {
                    int question = in.i32();
                    Settings about = new Settings(in.props());
                    ask(about, () ->
                        new Out().begin(Kind.VALIDATED).i32(question).text(Validate.answer(loaders, about)));
                }
                case Kind.ALTER_OFFSETS -> {
                    AlterOffsets change = AlterOffsets.read(in);
                    ask(change.about(), () -> change.answer(loaders));
                }
                case Kind.GET_CONFIG -> {
                    ConfigRequest request = ConfigRequest.read(in);
                    Threads.start("config provider", () -> control.send(request.respond(loaders)));
                }
                case Kind.READ_METRICS -> {
                    int question = in.i32();
                    metrics.execute(() -> control.send(Metrics.respond(question)));
                }
                case Kind.PRELOAD -> preload(in.i32(), in.props());
                case Kind.STORED -> Reports.stored(in.text(), in.i64());
                case Kind.LEVELS -> Loggers.INSTANCE.set(in.props());
                case Kind.PLUGINS -> loaders.know(in.props(), in.props());
                default -> throw WireError.unexpected("The control line", in.kind());
            }
        }
    }

    private void preload(int request, Map<String, String> placesByClass) {
        Threads.start("preload", () -> {
            placesByClass.forEach(loaders::preload);
            control.send(new Out().begin(Kind.DONE).i32(request));
        });
    }

    /** Questions to fresh connectors run beside each other: each may open connections, and hang. */
    private void ask(Settings about, Supplier<Out> answer) {
        Threads.start("question", () -> {
            Log.UNIT.set(about.text("config.name", ""));
            control.send(answer.get());
        });
    }
}
