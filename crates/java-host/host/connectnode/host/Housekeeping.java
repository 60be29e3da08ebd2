package connectnode.host;

import java.lang.management.ManagementFactory;

import javax.management.JMException;
import javax.management.ObjectName;

import org.slf4j.LoggerFactory;

/** The periodic work of a JVM. */
final class Housekeeping {
    private static final long INTERVAL_MILLIS = 10_000;

    private Housekeeping() { }

    static void run(Loaders loaders) {
        boolean shouldTrim = Host.IS_SHARED;

        while (true) {
            try {
                Thread.sleep(INTERVAL_MILLIS);
            } catch (InterruptedException error) {
                // Only a plugin interrupts this thread.
                continue;
            }

            loaders.saveClassLists();
            shouldTrim = shouldTrim && trimNativeHeap();
        }
    }

    /**
     * Returns the memory that the compiler has freed to the system, which glibc does not do by itself. Returns false if
     * this Java cannot. The option that does the same would keep such a Java from starting.
     */
    private static boolean trimNativeHeap() {
        try {
            ObjectName commands = new ObjectName("com.sun.management:type=DiagnosticCommand");
            ManagementFactory.getPlatformMBeanServer().invoke(commands, "systemTrimNativeHeap", null, null);
            return true;
        } catch (JMException | RuntimeException error) {
            LoggerFactory.getLogger(Housekeeping.class).debug("Cannot trim the native heap", error);
            return false;
        }
    }
}
