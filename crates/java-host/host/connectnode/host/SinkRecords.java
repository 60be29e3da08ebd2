package connectnode.host;

import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;

import org.apache.kafka.common.header.internals.RecordHeaders;
import org.apache.kafka.common.record.TimestampType;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.header.ConnectHeaders;
import org.apache.kafka.connect.sink.SinkRecord;

/** Reads the records of a sink task, converts and transforms them. */
final class SinkRecords {
    private static final int LEAST_GROUP_BYTES = 20;

    private final Chain<SinkRecord> chain;
    private final Tap tap;
    /** See {@link Window}. Null: there is none. */
    private final In window;
    /** Texts are made straight from the array of {@link Packed}: one of their own would double the garbage. */
    private final boolean hasTextKeys;
    private final boolean hasTextValues;
    /** Null until there are records. */
    private Packed packed;
    /** Whether the tap was open when the current batch began. */
    private boolean isTapOpen;

    SinkRecords(Chain<SinkRecord> chain, In window) {
        this.window = window;
        this.chain = chain;
        tap = chain.tap();
        hasTextKeys = chain.hasTextKeys();
        hasTextValues = chain.hasTextValues();
    }

    /** Those records of the next batch that are left. */
    List<SinkRecord> read(In in) {
        List<SinkRecord> records = new ArrayList<>();
        read(in, false, record -> {
            if (record != null) {
                records.add(record);
            }
        });
        return records;
    }

    /**
     * Hands on each record in its order, or null where it was dropped. They come in groups of one partition each. The
     * first one may have been refused before, and `goesOn` then where it has stopped.
     */
    void read(In in, boolean goesOn, Consumer<SinkRecord> next) {
        if (!goesOn) {
            chain.forget();
        }
        isTapOpen = tap.isOpen();
        try {
            groups(in, next);
        } finally {
            chain.reportFiltered();
        }
    }

    private void groups(In in, Consumer<SinkRecord> next) {
        int groups = in.count(LEAST_GROUP_BYTES);
        for (int group = 0; group < groups; group++) {
            String topic = in.text();
            int partition = in.i32();
            int count = in.i32();
            int place = in.i32();
            int length = in.i32();
            if (packed == null) {
                packed = new Packed();
            }
            packed.begin(place < 0 ? in : window.at(place), length);
            group(topic, partition, count, packed, next);
            packed.end();
        }
    }

    /** Java compiles a method with a hot loop twice, and with all that it calls. So this one has nothing else. */
    private void group(String topic, int partition, int count, Packed in, Consumer<SinkRecord> next) {
        for (int i = 0; i < count; i++) {
            in.beginRecord();
            next.accept(record(topic, partition, in));
        }
    }

    private SinkRecord record(String topic, int partition, Packed in) {
        long offset = in.i64();
        long timestamp = in.i64();
        TimestampType type = timestampType(in.u8());
        Object keyData = hasTextKeys ? in.stringOrBytes() : in.bytes();
        Object valueData = hasTextValues ? in.stringOrBytes() : in.bytes();
        RecordHeaders headers = headers(in);
        ConsumedRecord consumed =
            new ConsumedRecord(topic, partition, offset, timestamp, type, keyData, valueData, headers);
        if (isTapOpen && !chain.hasStopped() && tap.takeSample()) {
            tap.begin(true, consumed);
        }
        SinkRecord transformed;
        try {
            if (chain.hasStopped()) {
                transformed = chain.goOn();
            } else {
                SchemaAndValue key = hasTextKeys ? text(keyData) : chain.readKey(topic, headers, (byte[]) keyData);
                SchemaAndValue value = hasTextValues ? text(valueData)
                    : chain.readValue(topic, headers, (byte[]) valueData);
                // The converters may have added or removed headers.
                ConnectHeaders read = headers.toArray().length == 0 ? null : chain.readHeaders(topic, headers);
                SinkRecord converted = new SinkRecord(topic, partition, key.schema(), key.value(), value.schema(),
                    value.value(), offset, timestamp < 0 ? null : timestamp, type, read);
                if (tap.isTracing()) {
                    tap.deserialized(converted);
                }
                transformed = chain.transform(converted);
            }
        } catch (ChainError error) {
            tap.rejected(consumed, error);
            throw error;
        } finally {
            tap.finish();
        }
        return transformed == null ? null : InternalRecords.wrap(consumed, transformed);
    }

    /** Takes the result of {@link Packed#stringOrBytes}. */
    private static SchemaAndValue text(Object data) {
        Object text = data instanceof byte[] bytes ? new String(bytes, StandardCharsets.UTF_8) : data;
        return new SchemaAndValue(Schema.OPTIONAL_STRING_SCHEMA, text);
    }

    private static RecordHeaders headers(Packed in) {
        int count = in.i32();
        RecordHeaders headers = new RecordHeaders();
        for (int i = 0; i < count; i++) {
            headers.add(in.text(), in.bytes());
        }
        return headers;
    }

    private static TimestampType timestampType(int type) {
        return switch (type) {
            case 0 -> TimestampType.NO_TIMESTAMP_TYPE;
            case 1 -> TimestampType.CREATE_TIME;
            case 2 -> TimestampType.LOG_APPEND_TIME;
            default -> throw new WireError("a timestamp has the type " + type + ", which nobody knows");
        };
    }
}
