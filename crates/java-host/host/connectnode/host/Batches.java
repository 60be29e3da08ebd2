package connectnode.host;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;

import org.apache.kafka.connect.source.SourceRecord;

/**
 * Sends what `poll` returned, transformed and converted.
 *
 * <p>Few offsets cross: the last one of each source partition in a frame, and one for each thousand records in front.
 * For the others the offset before them holds, so that no more than a thousand come again where Kafka refuses a record.
 * Only in the first frame of a partition there is nothing in front, and each record has its offset.
 */
final class Batches {
    /** A frame ends behind the record with which it passes this. */
    private static final int FRAME_BYTES = 8 << 20;
    /**
     * Partitions whose offset the worker has. Files and tables may come and go, and a record may always have its
     * offset.
     */
    private static final int MAX_KNOWN_PARTITIONS = 10_000;
    private static final int MAX_RECORDS_FOR_ONE_OFFSET = 1_000;

    /** A source partition of the present frame. */
    private static final class Reached {
        private final int place;
        private final Map<String, ?> partition;
        private final boolean isKnown;
        private Map<String, ?> offset;
        private int withoutOffset;

        Reached(int place, Map<String, ?> partition, boolean isKnown) {
            this.place = place;
            this.partition = partition;
            this.isKnown = isKnown;
        }

        /** What crosses of the offset of the next record. Null: the one before holds. */
        Map<String, ?> crossing(Map<String, ?> own) {
            if (!isKnown) {
                // A record may have none beside others that have one.
                return own == null ? Map.of() : own;
            }
            withoutOffset = (withoutOffset + 1) % MAX_RECORDS_FOR_ONE_OFFSET;
            return withoutOffset == 0 ? own : null;
        }
    }

    private final Line line;
    private final Chain<SourceRecord> chain;
    private final Tap tap;
    private final SourceRecords converted;
    /** Null: the task does not want to hear of single records. */
    private final Confirmations confirmations;
    /** Null: the task does not end its transactions. */
    private final Transactions transactions;
    private final Set<Map<String, ?>> known = new HashSet<>();

    private final Out head = new Out();
    private final Out records = new Out();
    private final List<Reached> reached = new ArrayList<>();
    private final Map<Map<String, ?>, Reached> places = new HashMap<>();
    /** The partition of the last record, which most often is that of the next one. */
    private Reached last;
    private int count;
    private long next;
    /** Whether the tap was open when the current batch began. */
    private boolean isTapOpen;

    Batches(Line line, Chain<SourceRecord> chain, Confirmations confirmations, Transactions transactions) {
        this.line = line;
        this.chain = chain;
        tap = chain.tap();
        converted = new SourceRecords(chain);
        this.confirmations = confirmations;
        this.transactions = transactions;
        records.clear();
    }

    /** Sends all records, or those before the one that fails. */
    void send(List<SourceRecord> polled) {
        isTapOpen = tap.isOpen();
        try {
            polled.forEach(this::add);
            if (transactions != null) {
                end(transactions.behindAll());
            }
        } catch (RuntimeException error) {
            flush();
            throw error;
        } finally {
            chain.reportFiltered();
        }
        flush();
    }

    void idle() {
        records.idle();
    }

    private void add(SourceRecord polled) {
        if (isTapOpen && polled != null && tap.takeSample()) {
            tap.begin(true, polled);
        }
        try {
            SourceRecord record = chain.transform(polled);
            if (record != null) {
                write(polled, record);
            } else if (confirmations != null) {
                confirmations.dropped(polled);
            }
        } catch (ChainError error) {
            tap.rejected(polled, error);
            throw error;
        } finally {
            tap.finish();
        }
        if (transactions != null) {
            end(transactions.behind(polled));
        }
    }

    /** A transaction ends behind the records so far. Where all of them are sent, that is behind an empty batch. */
    private void end(Transactions.End end) {
        if (end != null) {
            Transactions.tell(line, head, end);
            sendBatch();
        }
    }

    private void write(SourceRecord polled, SourceRecord record) {
        int from = records.size();
        int partitions = reached.size();
        try {
            Reached partition = partition(polled.sourcePartition());
            // Partition and offset are those from before the transformations, as in Kafka's worker.
            records.i64(next).i32(partition.place).fields(partition.crossing(polled.sourceOffset()));
            converted.write(records, record);
            partition.offset = polled.sourceOffset();
        } catch (RuntimeException error) {
            records.cut(from);
            reached.subList(partitions, reached.size()).clear();
            throw error;
        }
        if (confirmations != null) {
            confirmations.sent(next, polled, record.topic(), records.size() - from);
        }
        next++;
        count++;
        if (records.size() >= FRAME_BYTES) {
            flush();
        }
    }

    private Reached partition(Map<String, ?> partition) {
        if (last == null || last.partition != partition && !Objects.equals(last.partition, partition)) {
            last = places.computeIfAbsent(partition, fresh -> {
                Reached added = new Reached(reached.size(), fresh, known.contains(fresh));
                reached.add(added);
                return added;
            });
        }
        return last;
    }

    private void flush() {
        if (count > 0) {
            sendBatch();
        } else {
            clear();
        }
    }

    private void sendBatch() {
        head.begin(Kind.BATCH).i32(reached.size());
        for (Reached partition : reached) {
            head.fields(partition.partition).fields(partition.offset);
        }
        line.send(head.i32(count), records);
        remember();
        clear();
    }

    private void clear() {
        records.clear();
        reached.clear();
        places.clear();
        last = null;
        count = 0;
    }

    private void remember() {
        if (known.size() > MAX_KNOWN_PARTITIONS) {
            known.clear();
        }
        for (Reached partition : reached) {
            known.add(partition.partition);
        }
    }
}
