package connectnode.host;

import java.io.EOFException;
import java.io.IOException;
import java.net.SocketTimeoutException;
import java.net.UnknownHostException;
import java.net.http.HttpConnectTimeoutException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.sql.SQLException;
import java.sql.SQLTransientConnectionException;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.concurrent.ExecutionException;

import javax.net.ssl.SSLHandshakeException;

import com.fasterxml.jackson.core.JsonParseException;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigException;
import org.apache.kafka.common.errors.SaslAuthenticationException;
import org.apache.kafka.common.errors.SerializationException;
import org.apache.kafka.common.errors.ThrottlingQuotaExceededException;
import org.apache.kafka.common.errors.TopicAuthorizationException;
import org.apache.kafka.common.header.Headers;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.errors.RetriableException;
import org.apache.kafka.connect.runtime.InternalSinkRecord;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.storage.StringConverter;

/** Unit tests of the host, in its package. Prints each expectation that fails, and then `done`. */
public final class HostChecks {
    public static void main(String[] arguments) {
        blame();
        records();
        zeroTimeoutIsIgnored();
        inFlightBehavesLikeMap();
        System.out.println("done");
    }

    private static void check(boolean holds, Object what) {
        if (!holds) System.out.println("failed: " + what);
    }

    /** Adds numbers with gaps, and removes them out of order, twice, or without having added them. */
    private static void inFlightBehavesLikeMap() {
        InFlight<Long> actual = new InFlight<>();
        Map<Long, Long> expected = new HashMap<>();
        Random random = new Random(1);
        // The numbers pass the range of an int.
        long next = Integer.MAX_VALUE - 5_000L;
        for (int round = 0; round < 100; round++) {
            for (int i = random.nextInt(5 * round + 1); i > 0; i--) {
                next += random.nextInt(100) == 0 ? 200 : 1;
                actual.add(next, next);
                expected.put(next, next);
            }
            for (int i = 0; i < 500; i++) {
                long number = next + 100 - random.nextInt(2_000);
                check(Objects.equals(actual.remove(number), expected.remove(number)), "in flight: " + number);
            }
            if (round % 10 == 9) {
                expected.forEach((number, value) -> check(value.equals(actual.remove(number)), "left: " + number));
                expected.clear();
            }
        }
    }

    // ---- whose fault an exception is ----

    /** Has the getters of Confluent's class. */
    public static final class RestClientException extends Exception {
        private final int status;
        private final int errorCode;

        RestClientException(int status, int errorCode) {
            super(status + " " + errorCode);
            this.status = status;
            this.errorCode = errorCode;
        }

        public int getStatus() {
            return status;
        }

        public int getErrorCode() {
            return errorCode;
        }
    }

    /** Has the getters of Apicurio 2. */
    public static final class Apicurio {
        public record Body(Integer getErrorCode, String getName) { }

        public static final class RestClientException extends RuntimeException {
            private final Body body;

            RestClientException(Integer status, String name) {
                super(status + " " + name);
                body = new Body(status, name);
            }

            public Body getError() {
                return body;
            }
        }
    }

    private static void blame() {
        SQLException batch = new SQLException("batch failed");
        batch.setNextException(new SQLException("shutting down", "57P01"));
        expect(Blame.ENVIRONMENT, new RetriableException("busy"), new ThrottlingQuotaExceededException("slow down"),
            new SaslAuthenticationException("no"), new TopicAuthorizationException("no"), new UnknownHostException(),
            new SocketTimeoutException(), new HttpConnectTimeoutException("late"), new SSLHandshakeException("expired"),
            new SQLTransientConnectionException(), new SQLException("closed", "08003"), batch,
            new SQLException("denied", "42000", 1142), thrownIn("sun.nio.ch.SocketDispatcher"),
            thrownIn("io.confluent.kafka.schemaregistry.client.rest.RestService"),
            new IOException("Server returned HTTP response code: 503 for URL: x"), new RestClientException(404, 404),
            new RestClientException(404, 50005), new Apicurio.RestClientException(null, "ConnectException"),
            new Apicurio.RestClientException(404, null));
        for (int status : new int[] {401, 403, 407, 408, 429, 500, 503}) {
            expect(Blame.ENVIRONMENT, new RestClientException(status, 1));
            expect(Blame.ENVIRONMENT, new Apicurio.RestClientException(status, "x"));
        }
        Exception cycle = new Exception("cycle");
        cycle.initCause(new Exception(cycle));
        expect(Blame.RECORD, new IOException("Invalid int encoding"), new EOFException(), cycle,
            new JsonParseException(null, "not JSON"), new NumberFormatException(), new StackOverflowError(),
            new RestClientException(404, 40403), new RestClientException(409, 409), new RestClientException(422, 42201),
            new Apicurio.RestClientException(404, "ArtifactNotFoundException"), new SQLException("duplicate", "23505"),
            new SQLTransientConnectionException("too long", "22001"),
            new IOException("Server returned HTTP response code: 400 for URL: x"));
        expect(Blame.SETUP, new NoClassDefFoundError(), new OutOfMemoryError(), new ClassNotFoundException(),
            new ConfigException("wrong"));
        check(Blame.of(new StackOverflowError()) == Blame.SETUP, "an Error that is not wrapped");

        for (Throwable outage : List.of(new UnknownHostException(), batch, new RestClientException(503, 1))) {
            check(Blame.isOutage(new DataException("x", outage)), outage + " is an outage");
        }
        for (Throwable other : List.of(new SaslAuthenticationException("no"), new SQLException("denied", "28P01"),
                new RestClientException(401, 1), new NumberFormatException())) {
            check(!Blame.isOutage(new DataException("x", other)), other + " is no outage");
        }
    }

    private static void expect(Blame expected, Throwable... causes) {
        for (Throwable cause : causes) {
            Throwable wrapped = new DataException("x", new SerializationException("y", new ExecutionException(cause)));
            check(Blame.of(wrapped) == expected, cause + " is " + expected);
        }
    }

    private static IOException thrownIn(String className) {
        IOException error = new IOException("in " + className);
        error.setStackTrace(new StackTraceElement[] {new StackTraceElement(className, "read", null, 1)});
        return error;
    }

    // ---- what a sink task receives ----

    /** Adds a header while it reads. */
    public static final class MarkingConverter extends StringConverter {
        @Override
        public SchemaAndValue toConnectData(String topic, Headers headers, byte[] value) {
            headers.add("mark", null);
            return toConnectData(topic, value);
        }
    }

    private static void records() {
        byte[][] values = {"Gr\u00fc\u00dfe".getBytes(StandardCharsets.UTF_8), {'a', -1}, new byte[70_000], null};
        for (Class<?> converter : List.of(StringConverter.class, MarkingConverter.class)) {
            for (byte[] value : values) {
                SinkRecord record = deliver(converter, value);
                ConsumerRecord<byte[], byte[]> consumed = ((InternalSinkRecord) record).context().original();
                check(record.topic().equals("routed") && record.originalTopic().equals("orders"), "topics");
                check(consumed.topic().equals("orders") && consumed.partition() == 3 && consumed.offset() == 7
                    && consumed.timestamp() == 1234, "coordinates of the consumer record");
                check(Arrays.equals(consumed.value(), value) && consumed.key() == null, "original bytes");
                check(consumed.serializedValueSize() == (value == null ? -1 : value.length), "original size");
                check(record.headers().size() == (converter == MarkingConverter.class ? 1 : 0), "added headers");
            }
        }
        reportedCopiesAreIdentified(deliver(StringConverter.class, null));
    }

    /** Passes the record at offset 7 of orders-3 through a chain that changes its topic. */
    private static SinkRecord deliver(Class<?> valueConverter, byte[] value) {
        Map<String, String> all = new HashMap<>(
            Map.of("transforms.0.config.regex", ".*", "transforms.0.config.replacement", "routed"));
        Map.of(
            "key.", StringConverter.class.getName(),
            "value.", valueConverter.getName(),
            "header.", "org.apache.kafka.connect.storage.SimpleHeaderConverter",
            "transforms.0.", "org.apache.kafka.connect.transforms.RegexRouter"
        ).forEach((prefix, name) -> all.putAll(Map.of(prefix + "class", name, prefix + "at", Loaders.CLASS_PATH)));
        int size = 8 + 8 + 1 + 4 + 4 + (value == null ? 0 : value.length) + 4;
        Out frame = new Out().clear().i32(1).text("orders").i32(3).i32(1).i32(-1).i32(size);
        ByteBuffer payload = frame.i64(7).i64(1234).u8(1).bytes((byte[]) null).bytes(value).i32(0).part();
        try (Chain<SinkRecord> chain = new Chain<>(null, new Loaders(), new Settings(all), new Meters(Map.of()))) {
            return new SinkRecords(chain, null).read(new In(payload)).get(0);
        }
    }

    private static void reportedCopiesAreIdentified(SinkRecord delivered) {
        Reports reports = new Reports(null, true);
        reports.opened(List.of(new TopicPartition("orders", 3)));
        reports.delivering(List.of(delivered));
        SinkRecord copy = new SinkRecord("routed", 3, null, null, null, null, 7);
        check(reports.identify(copy, null) == delivered, "a copy of a routed record");
        reports.delivering(List.of());
        SinkRecord unrouted = new SinkRecord("orders", 3, null, null, null, null, 7);
        check(reports.identify(delivered, null) == delivered && reports.identify(unrouted, null) == unrouted, "late");
        try {
            reports.identify(copy, null);
            check(false, "an unknown record is rejected");
        } catch (ConnectException expected) {
            check(expected.getMessage().contains("routed-3 at offset 7"), expected);
        }
    }

    private static void zeroTimeoutIsIgnored() {
        SinkContext context = new SinkContext(Map.of(), null, null);
        context.timeout(0);
        check(!context.hasRequests(), "timeout(0)");
    }
}
