package connectnode.host;

import java.io.File;
import java.io.IOException;
import java.lang.reflect.InvocationTargetException;
import java.util.concurrent.TimeUnit;

/**
 * Runs the {@link Exporter} on a thread of its own. Its rules can take many seconds on many beans, so a request that
 * cannot wait for a scrape gets the result of the previous one.
 */
final class ExporterScrapes {
    private static final String JAR = System.getenv("CONNECT_NODE_EXPORTER_JAR");
    private static final String CONFIG = System.getenv("CONNECT_NODE_EXPORTER_CONFIG");

    /** How long after the start of a scrape requests wait for it. The worker waits a second longer. */
    private static final long WAIT_NANOS = TimeUnit.SECONDS.toNanos(2);
    /** A request that was queued behind another one shares its result. */
    private static final long REUSE_NANOS = TimeUnit.MILLISECONDS.toNanos(500);
    /** If a scrape hangs, its metrics must disappear instead of staying constant. */
    private static final long MAX_AGE_NANOS = TimeUnit.MINUTES.toNanos(2);

    static final ExporterScrapes INSTANCE = new ExporterScrapes();

    /** Only the running scrape uses these two fields. */
    private Exporter exporter;
    private String loggedError;

    private boolean isRunning;
    private long startedAt;
    private long finishedAt = System.nanoTime() - MAX_AGE_NANOS;
    private String result = "";

    private ExporterScrapes() { }

    synchronized void start() {
        if (JAR != null && !isRunning && System.nanoTime() - finishedAt > REUSE_NANOS) {
            Threads.start("exporter", () -> finish(scrape()));
            isRunning = true;
            startedAt = System.nanoTime();
        }
    }

    /** Returns the latest result, which is empty without an exporter. */
    synchronized String await() {
        try {
            while (isRunning && System.nanoTime() - startedAt < WAIT_NANOS) {
                TimeUnit.NANOSECONDS.timedWait(this, startedAt + WAIT_NANOS - System.nanoTime());
            }
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
        }

        return System.nanoTime() - finishedAt < MAX_AGE_NANOS ? result : "";
    }

    private synchronized void finish(String text) {
        result = text;
        finishedAt = System.nanoTime();
        isRunning = false;
        notifyAll();
    }

    private String scrape() {
        try {
            if (exporter == null) {
                exporter = new Exporter(new File(JAR));
            }
            return exporter.scrape(new File(CONFIG));
        } catch (IOException | ReflectiveOperationException | RuntimeException | LinkageError error) {
            logOnce(error instanceof InvocationTargetException ? error.getCause() : error);
            return "# TYPE jmx_scrape_error gauge\njmx_scrape_error 1\n";
        }
    }

    private void logOnce(Throwable error) {
        // The further lines of a YAML error quote the file, which may contain passwords.
        String summary = error.toString().lines().findFirst().orElse("");
        if (!summary.equals(loggedError)) {
            loggedError = summary;
            Log.write("WARN", Exporter.class.getName(),
                "The JMX exporter's metrics are missing: " + summary + "; check " + CONFIG + " and " + JAR);
        }
    }
}
