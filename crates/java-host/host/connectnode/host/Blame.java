package connectnode.host;

import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;

import org.apache.kafka.common.config.ConfigException;

/** Why a plugin failed on a record. Only a failure that is the record's fault may be tolerated. */
enum Blame {
    /** The record is bad, or nothing points to another cause. */
    RECORD,
    /** Another system is unreachable, overloaded or denies access. A retry may succeed. */
    ENVIRONMENT,
    /** The plugin is misconfigured or incompletely installed. A retry does not help. */
    SETUP;

    /** Bounds the search, since causes may form a cycle. */
    private static final int MAX_CAUSES = 100;

    /** Searches all causes, because plugins wrap almost everything in a `DataException` or `ConnectException`. */
    static Blame of(Throwable error) {
        if (error instanceof Error) {
            return SETUP;
        }
        List<Throwable> causes = withCauses(error);
        if (causes.stream().anyMatch(EnvironmentErrors::matches)) {
            return ENVIRONMENT;
        }
        return causes.stream().anyMatch(Blame::isSetupError) ? SETUP : RECORD;
    }

    /** Whether the error ends when another system recovers. A rejected login does not, and a retry may lock it. */
    static boolean isOutage(Throwable error) {
        return of(error) == ENVIRONMENT && withCauses(error).stream().noneMatch(EnvironmentErrors::isDenial);
    }

    /** A parser that catches a `StackOverflowError` and wraps it has met a record that is nested too deeply. */
    private static boolean isSetupError(Throwable cause) {
        return cause instanceof Error && !(cause instanceof StackOverflowError)
            || cause instanceof ClassNotFoundException
            || cause instanceof ConfigException;
    }

    private static List<Throwable> withCauses(Throwable error) {
        List<Throwable> all = new ArrayList<>(List.of(error));
        for (int i = 0; i < all.size() && all.size() < MAX_CAUSES; i++) {
            Throwable current = all.get(i);
            if (current.getCause() != null) {
                all.add(current.getCause());
            }
            // JDBC drivers link the reason for a failed batch this way.
            if (current instanceof SQLException sql && sql.getNextException() != null) {
                all.add(sql.getNextException());
            }
        }
        return all;
    }
}
