package connectnode.host;

import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;

import org.apache.kafka.common.header.Header;
import org.apache.kafka.common.header.internals.RecordHeaders;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.source.SourceRecord;

/** Converts the records of a source, and writes them as they go into their topics. */
final class SourceRecords {
    private static final int MAX_KNOWN_TOPICS = 1_000;

    private final Chain<SourceRecord> chain;
    private final Tap tap;
    private final Map<String, byte[]> topics = new HashMap<>();
    /** Used for all records that have none. */
    private RecordHeaders noHeaders = new RecordHeaders();
    /** Whether the tap was open when the current batch began. */
    private boolean isTapOpen;

    SourceRecords(Chain<SourceRecord> chain) {
        this.chain = chain;
        tap = chain.tap();
    }

    /** In front of records of which one may be refused. The first one may then go on where it has stopped. */
    void begin(boolean goesOn) {
        if (!goesOn) {
            chain.forget();
        }
        isTapOpen = tap.isOpen();
        // A converter that has failed may have left some.
        noHeaders = new RecordHeaders();
    }

    /** Called after the records that {@link #begin} announced, before the response for them is sent. */
    void end() {
        chain.reportFiltered();
    }

    /** Transforms and writes the next one of these. Null: a transformation has dropped it, which is written as well. */
    SourceRecord convert(Out out, SourceRecord read) {
        if (isTapOpen && !chain.hasStopped() && tap.takeSample()) {
            tap.begin(true, read);
        }
        try {
            return transformAndWrite(out, read);
        } catch (ChainError error) {
            tap.rejected(read, error);
            throw error;
        } finally {
            tap.finish();
        }
    }

    private SourceRecord transformAndWrite(Out out, SourceRecord read) {
        SourceRecord record = chain.hasStopped() ? chain.goOn() : chain.transform(read);
        if (record == null) {
            out.u8(Refusal.DROPPED);
            return null;
        }
        try {
            write(out.u8(Refusal.IS_THERE), record);
        } catch (ChainError error) {
            chain.stop(record);
            throw error;
        }
        return record;
    }

    void write(Out out, SourceRecord record) {
        String topic = record.topic();
        boolean hasHeaders = record.headers() != null && !record.headers().isEmpty();
        RecordHeaders headers = hasHeaders ? chain.writeHeaders(topic, record.headers()) : noHeaders;
        byte[] key = chain.writeKey(topic, headers, record.keySchema(), record.key());
        byte[] value = chain.writeValue(topic, headers, record.valueSchema(), record.value());
        out.bytes(encoded(topic)).i32(kafkaPartition(record)).i64(timestamp(record)).bytes(key).bytes(value);
        // Converters may add headers, so these come last.
        Header[] all = headers.toArray();
        out.i32(all.length);
        for (Header header : all) {
            out.text(header.key()).bytes(header.value());
        }
        if (tap.isTracing()) {
            tap.serialized(record, key, value, headers);
        }
        if (!hasHeaders && all.length > 0) {
            noHeaders = new RecordHeaders();
        }
    }

    private byte[] encoded(String topic) {
        if (topic == null) {
            throw new DataException("A record of the source has no topic");
        }
        if (topics.size() > MAX_KNOWN_TOPICS) {
            topics.clear();
        }
        return topics.computeIfAbsent(topic, name -> name.getBytes(StandardCharsets.UTF_8));
    }

    private static int kafkaPartition(SourceRecord record) {
        Integer partition = record.kafkaPartition();
        if (partition != null && partition < 0) {
            throw new DataException("A record for the topic `" + record.topic() + "` has the partition " + partition);
        }
        return partition == null ? -1 : partition;
    }

    private static long timestamp(SourceRecord record) {
        Long timestamp = record.timestamp();
        if (timestamp != null && timestamp < -1) {
            throw new DataException("A record for the topic `" + record.topic() + "` has the timestamp " + timestamp);
        }
        return timestamp == null ? -1 : timestamp;
    }
}
