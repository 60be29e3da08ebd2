package connectnode.host;

import java.io.PrintWriter;
import java.io.StringWriter;

import org.apache.kafka.common.config.ConfigException;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.errors.RetriableException;

/** How errors of plug-ins reach the worker, and which of them end this process. */
final class Failure {
    private static final int FATAL = 0;
    private static final int SETTING = 1;
    private static final int DATA = 2;
    private static final int RETRIABLE = 3;

    /** Exit status after an error that leaves the JVM in doubt (EX_SOFTWARE). */
    private static final int BROKEN_STATUS = 70;
    /** A trace goes into a status, which is a record of a topic. */
    private static final int MAX_TRACE_CHARS = 50_000;
    /** Causes may form a ring. */
    private static final int MAX_CAUSES = 50;

    private Failure() { }

    static boolean isRetriable(Throwable error) {
        return kind(error) == RETRIABLE;
    }

    /** Whether the worker may retry a record after this error of a converter, transformation or predicate. */
    static boolean isOutage(Throwable error) {
        return kindInChain(error) == RETRIABLE;
    }

    private static int kind(Throwable error) {
        if (error instanceof WorkerError inWorker) {
            return inWorker.kind();
        }
        if (error instanceof ChainError && error.getCause() != null) {
            return kind(error.getCause());
        }
        if (error instanceof RetriableException || error instanceof org.apache.kafka.common.errors.RetriableException) {
            return RETRIABLE;
        }
        if (error instanceof ConfigException) {
            return SETTING;
        }
        return error instanceof DataException ? DATA : FATAL;
    }

    static Out write(Out out, Throwable error) {
        return write(out, kind(error), error);
    }

    /**
     * The same for a converter, transformation or predicate. The worker may skip the record only after a `DATA` or
     * `FATAL` error, so other causes get another kind, however the plugin wrapped them.
     */
    static Out writeOfChain(Out out, Throwable error) {
        return write(out, kindInChain(error), error);
    }

    private static int kindInChain(Throwable error) {
        return switch (Blame.of(error)) {
            case RECORD -> kind(error);
            case ENVIRONMENT -> RETRIABLE;
            case SETUP -> SETTING;
        };
    }

    /**
     * The same for a callback of a sink task that is not retried. `SETTING` is the kind that fails the task without a
     * search for a bad record, even with `errors.put.tolerance=all`.
     */
    static Out writeOfSink(Out out, Throwable error) {
        return write(out, Blame.of(error) == Blame.RECORD ? kind(error) : SETTING, error);
    }

    private static Out write(Out out, int kind, Throwable error) {
        if (error instanceof WorkerError inWorker) {
            return inWorker.write(out);
        }
        String message = error.getMessage() == null ? error.getClass().getSimpleName() : error.getMessage();
        String remedy = Blame.isOutage(error) ? "wait" : isWordedByHost(error) ? "" : "guess";
        return out.u8(kind).text(error.getClass().getName()).text(message).text(trace(error)).text(remedy).text("");
    }

    /** Whether this host has created the root cause, whose words the health would otherwise use to guess a remedy. */
    private static boolean isWordedByHost(Throwable error) {
        Throwable root = error;
        for (int i = 0; root.getCause() != null && i < MAX_CAUSES; i++) {
            root = root.getCause();
        }

        StackTraceElement[] frames = root.getStackTrace();
        return root instanceof WorkerError
            || frames.length > 0 && frames[0].getClassName().startsWith(Failure.class.getPackageName() + ".");
    }

    static String trace(Throwable error) {
        StringWriter trace = new StringWriter();
        error.printStackTrace(new PrintWriter(trace));
        return trace.getBuffer().length() <= MAX_TRACE_CHARS ? trace.toString()
            : trace.getBuffer().substring(0, MAX_TRACE_CHARS) + "... (cut)";
    }

    /** An error with all of its causes, in one line. */
    static String inOneLine(Throwable error) {
        StringBuilder text = new StringBuilder(error.toString());
        Throwable cause = error.getCause();
        for (int i = 0; cause != null && i < MAX_CAUSES; i++, cause = cause.getCause()) {
            text.append("; caused by ").append(cause);
        }
        return text.toString().replaceAll("\\s*\\R\\s*", " ");
    }

    /**
     * Ends this process after an error that may have left anything half done, as a lack of memory. The worker starts a
     * fresh one. A stack that was too deep harms nobody else.
     */
    static void haltIfBroken(Throwable error) {
        Throwable cause = error;
        for (int i = 0; cause != null && i < MAX_CAUSES; i++, cause = cause.getCause()) {
            if (cause instanceof VirtualMachineError && !(cause instanceof StackOverflowError)) {
                halt(cause);
            }
        }
    }

    private static void halt(Throwable error) {
        try {
            Log.write("ERROR", "connectnode.host", "This Java process ends, since it cannot go on after " + error);
        } finally {
            Runtime.getRuntime().halt(BROKEN_STATUS);
        }
    }
}
