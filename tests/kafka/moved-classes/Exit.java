package org.apache.kafka.common.utils;

/** Forwards to the class that Kafka 4.4 moved. */
public final class Exit {
    private Exit() {}

    public static void exit(int status) {
        org.apache.kafka.common.utils.internals.Exit.exit(status);
    }

    public static void addShutdownHook(String name, Runnable hook) {
        org.apache.kafka.common.utils.internals.Exit.addShutdownHook(name, hook);
    }
}
