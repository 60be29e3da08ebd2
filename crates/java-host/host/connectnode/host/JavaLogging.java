package connectnode.host;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.util.logging.Formatter;
import java.util.logging.Handler;
import java.util.logging.Level;
import java.util.logging.LogManager;
import java.util.logging.LogRecord;
import java.util.logging.SimpleFormatter;

import org.slf4j.Logger;

/**
 * The configuration of java.util.logging, for plug-ins that call it themselves. Java would print two lines for each
 * entry, with the level in the second one. It makes an instance of this class when somebody first asks for a logger.
 */
public final class JavaLogging {
    private static final String NAME = "connectnode.host.JavaLogging";

    public JavaLogging() throws IOException {
        String lines = "handlers=" + Entries.class.getName() + "\n.level=INFO\n";
        byte[] bytes = lines.getBytes(StandardCharsets.ISO_8859_1);
        LogManager.getLogManager().readConfiguration(new ByteArrayInputStream(bytes));
    }

    /** Has Java take this configuration, unless options of the process name another one. */
    static void announce() {
        if (System.getProperty("java.util.logging.config.file") != null
                || System.getProperties().putIfAbsent("java.util.logging.config.class", NAME) != null) {
            return;
        }

        // An agent or the JMX server may have made Java read its default configuration already.
        if (System.getenv("CONNECT_NODE_JVM_TOOLS") != null) {
            try {
                new JavaLogging();
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }
    }

    /** Writes entries as those of slf4j, so that the worker's levels count for them as well. */
    public static final class Entries extends Handler {
        private static final Formatter TEXT = new SimpleFormatter();

        @Override
        public void publish(LogRecord entry) {
            Logger logger = Loggers.INSTANCE.getLogger(String.valueOf(entry.getLoggerName()));
            String message = TEXT.formatMessage(entry);
            int level = entry.getLevel().intValue();
            if (level >= Level.SEVERE.intValue()) {
                logger.error(message, entry.getThrown());
            } else if (level >= Level.WARNING.intValue()) {
                logger.warn(message, entry.getThrown());
            } else if (level >= Level.INFO.intValue()) {
                logger.info(message, entry.getThrown());
            } else {
                logger.debug(message, entry.getThrown());
            }
        }

        @Override
        public void flush() {
            // Each entry is written at once.
        }

        @Override
        public void close() {
            // Nothing is open.
        }
    }
}
