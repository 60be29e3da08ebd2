package org.apache.kafka.common.utils;

/** Forwards to the class that Kafka 4.4 moved. */
public final class AppInfoParser {
    private AppInfoParser() {}

    public static String getVersion() {
        return org.apache.kafka.common.utils.internals.AppInfoParser.getVersion();
    }
}
