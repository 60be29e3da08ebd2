package connectnode.host;

import java.io.IOException;
import java.sql.SQLException;
import java.sql.SQLInvalidAuthorizationSpecException;
import java.sql.SQLNonTransientConnectionException;
import java.sql.SQLRecoverableException;
import java.sql.SQLTransientException;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/**
 * Recognizes exceptions that report a network, authentication, permission or capacity problem. Classes are matched by
 * their simple names, because most of them belong to a plugin's class loader, and plugins often relocate packages.
 */
final class EnvironmentErrors {
    /** Subclasses match too. `IOException` and `EOFException` are absent because parsers throw them. */
    private static final Set<String> OUTAGE_CLASSES = Set.of(
        // Kafka Connect and Kafka's clients
        "RetriableException", "BrokerNotAvailableException",
        // The JDK: network and TLS
        "SocketException", "UnknownHostException", "UnresolvedAddressException", "ClosedChannelException",
        "HttpRetryException", "HttpTimeoutException", "SSLException", "CommunicationException",
        // The JDK: time and capacity
        "TimeoutException", "InterruptedIOException", "InterruptedException", "RejectedExecutionException",
        // Schema registry clients
        "RateLimitedClientException", "LimitExceededException", "SchemaRegistryOauthTokenRetrieverException",
        // HTTP, cloud and database clients
        "NoHttpResponseException", "ConnectionClosedException", "ThrottlingException", "MongoSocketException",
        "MongoTimeoutException", "RedisConnectionException", "JedisConnectionException");

    private static final Set<String> DENIAL_CLASSES = Set.of(
        "AuthenticationException", "AuthorizationException", "LoginException", "SaslException", "GSSException",
        "AccessDeniedException", "NotAuthorizedException", "ForbiddenException", "AuthException",
        "MongoSecurityException", "CertificateException");

    /** For each exception class, the chains of getters that may lead to its HTTP status. */
    private static final Map<String, List<String>> STATUS_GETTERS = Map.of(
        "RestClientException", List.of("getStatus", "getError.getErrorCode"), // Confluent, Apicurio 2
        "ApiException", List.of("getResponseStatusCode"), // Apicurio 3
        "SdkServiceException", List.of("statusCode"), // AWS SDK 2
        "AmazonServiceException", List.of("getStatusCode"), // AWS SDK 1
        "HttpResponseException", List.of("getStatusCode", "getResponse.getStatusCode"), // Apache, Google, Azure
        "WebApplicationException", List.of("getResponse.getStatus")); // JAX-RS

    private static final Set<Integer> DENIAL_STATUSES = Set.of(401, 403, 407);
    /** `HttpURLConnection` has the status only in the message of a plain `IOException`. */
    private static final Pattern STATUS_IN_MESSAGE = Pattern.compile("^Server returned HTTP response code: (\\d{3})");

    /** Parts of the JDK that throw a plain `IOException` for a broken connection or a full disk. */
    private static final List<String> TRANSPORTS =
        List.of("sun.nio.ch.", "sun.net.www.http.", "jdk.internal.net.http.", "java.io.FileOutputStream");
    /** Any `IOException` from Confluent's client is about the request, even one from parsing the response. */
    private static final String REGISTRY_CLIENT = ".schemaregistry.client.rest.RestService";

    /**
     * Prefixes of SQLSTATE: connection, authorization, transaction rollback, resources, operator intervention, system
     * error, read-only transaction, missing privilege, lock not available, timeout.
     */
    private static final List<String> SQL_STATES =
        List.of("08", "28", "40", "53", "57", "58", "25006", "42501", "55P03", "HYT");
    private static final List<String> DENIAL_SQL_STATES = List.of("28", "42000", "42501");
    /** MySQL and MariaDB report these with a generic SQLSTATE: access denied, disk full, lock timeout, read-only. */
    private static final Set<Integer> MYSQL_CODES = Set.of(1044, 1142, 1143, 1021, 1114, 1205, 1290, 1836);

    private EnvironmentErrors() { }

    /** Looks at this exception only, not at its causes. */
    static boolean matches(Throwable error) {
        boolean hasClass = classNames(error).anyMatch(name -> OUTAGE_CLASSES.contains(name)
            || DENIAL_CLASSES.contains(name) || name.equals("RestClientException") && didNotReachRegistry(error));

        return hasClass || statuses(error).anyMatch(EnvironmentErrors::isEnvironmentStatus)
            || error instanceof SQLException sql && matchesSql(sql) || error instanceof IOException io && matchesIo(io);
    }

    /** Whether this exception, without its causes, reports a rejected login or a missing permission. */
    static boolean isDenial(Throwable error) {
        return classNames(error).anyMatch(DENIAL_CLASSES::contains)
            || statuses(error).anyMatch(DENIAL_STATUSES::contains)
            || error instanceof SQLInvalidAuthorizationSpecException
            || error instanceof SQLException sql
                && DENIAL_SQL_STATES.stream().anyMatch(String.valueOf(sql.getSQLState())::startsWith);
    }

    /** The simple names of the exception's class and its superclasses. */
    private static Stream<String> classNames(Throwable error) {
        return Stream.<Class<?>>iterate(error.getClass(), type -> type != Throwable.class, Class::getSuperclass)
            .map(type -> type.getName().substring(type.getName().replace('$', '.').lastIndexOf('.') + 1));
    }

    /** The HTTP statuses that the exception reports. */
    private static Stream<Integer> statuses(Throwable error) {
        Matcher inMessage = STATUS_IN_MESSAGE.matcher(String.valueOf(error.getMessage()));
        if (error instanceof IOException && inMessage.find()) {
            return Stream.of(Integer.parseInt(inMessage.group(1)));
        }
        return classNames(error).flatMap(name -> STATUS_GETTERS.getOrDefault(name, List.of()).stream())
            .map(getters -> get(error, getters)).filter(Integer.class::isInstance).map(Integer.class::cast);
    }

    private static boolean isEnvironmentStatus(int status) {
        return DENIAL_STATUSES.contains(status) || status == 408 || status == 429 || status / 100 == 5;
    }

    /** An unknown schema is the record's fault, but a 404 from a wrong URL is not. */
    private static boolean didNotReachRegistry(Throwable error) {
        if (get(error, "getErrorCode") instanceof Integer code) {
            // Confluent: 404xx is an unknown schema or subject, 404 an unknown path, 50005 a body that is not JSON.
            return code == 404 || code == 50005;
        }
        // Apicurio 2: an error of the registry has a status and a name. A failed request has only a name, and no cause.
        Object status = get(error, "getError.getErrorCode");
        boolean hasName = get(error, "getError.getName") != null;
        return hasName ? status == null || status.equals(0) : Integer.valueOf(404).equals(status);
    }

    /** Calls a chain of getters. Returns null if one of them is missing, fails or returns null. */
    private static Object get(Object target, String getters) {
        Object value = target;
        try {
            for (String getter : getters.split("\\.")) {
                value = value == null ? null : value.getClass().getMethod(getter).invoke(value);
            }
            return value;
        } catch (ReflectiveOperationException | LinkageError unavailable) {
            return null;
        }
    }

    private static boolean matchesSql(SQLException error) {
        String state = error.getSQLState() == null ? "" : error.getSQLState();
        // Data exceptions and constraint violations are the record's fault, whichever class the driver chose.
        if (state.startsWith("22") || state.startsWith("23")) {
            return false;
        }
        return error instanceof SQLTransientException
            || error instanceof SQLRecoverableException
            || error instanceof SQLNonTransientConnectionException
            || error instanceof SQLInvalidAuthorizationSpecException
            || SQL_STATES.stream().anyMatch(state::startsWith)
            || (state.equals("42000") || state.equals("HY000")) && MYSQL_CODES.contains(error.getErrorCode());
    }

    private static boolean matchesIo(IOException error) {
        // The status has decided already.
        if (STATUS_IN_MESSAGE.matcher(String.valueOf(error.getMessage())).find()) {
            return false;
        }
        StackTraceElement[] frames = error.getStackTrace();
        return frames.length > 0 && TRANSPORTS.stream().anyMatch(frames[0].getClassName()::startsWith)
            || Arrays.stream(frames).anyMatch(frame -> frame.getClassName().endsWith(REGISTRY_CLIENT));
    }
}
