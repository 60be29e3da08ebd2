package connectnode.host;

import java.lang.reflect.Method;
import java.util.ArrayDeque;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.TimeUnit;

import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.connect.errors.RetriableException;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Calls `commitRecord` for each record of a task, in the order in which `poll` returned them: after the record was
 * acknowledged, or at once where it was dropped on the way. The calls come on a thread of their own, since `poll` of MQ
 * and JMS sources waits for them.
 */
final class Confirmations {
    private static final Logger LOG = LoggerFactory.getLogger(Confirmations.class);

    /** Records under way, as they are sent. `poll` waits beyond that, as for a full producer in Kafka's worker. */
    private static final long MAX_BYTES = 16 << 20;
    /** What a record takes beside its bytes. */
    private static final int ENTRY_BYTES = 100;
    /** After this time people hear of a call that does not return. */
    private static final long LATE_MILLIS = 30_000;
    /** Between two looks at the clock. */
    private static final long LOOK_MILLIS = 1_000;

    private static final class Entry {
        private final SourceRecord record;
        /** Where transformations have sent it; null where they have dropped it. */
        private final String topic;
        private final int bytes;
        /** Negative if the record was dropped, or if the worker continues without it. */
        private int partition = -1;
        private long offset;
        private boolean done;

        Entry(SourceRecord record, String topic, int bytes) {
            this.record = record;
            this.topic = topic;
            this.bytes = bytes;
            done = topic == null;
        }

        void acknowledge(int partition, long offset) {
            this.partition = partition;
            this.offset = offset;
            done = true;
        }

        /** Built only for the call, so that the lock is not held for it and the collector never has to copy it. */
        RecordMetadata metadata() {
            if (partition < 0) {
                return null;
            }
            long timestamp = record.timestamp() == null ? -1 : record.timestamp();
            return new RecordMetadata(new TopicPartition(topic, partition), offset, 0, timestamp, -1, -1);
        }
    }

    private final SourceTask task;
    /** Null unless the task has only the `commitRecord` of Kafka 3. */
    private final RemovedCallback oldCommitRecord;
    private final ExecutorService thread = Threads.turns("commitRecord");
    private final ArrayDeque<Entry> inOrder = new ArrayDeque<>();
    private final InFlight<Entry> sent = new InFlight<>();
    private long bytes;
    private boolean closed;
    /** How many calls have ended, whether one more is under way, and since when. */
    private long ended;
    private boolean calling;
    private long since;

    Confirmations(SourceTask task) {
        this.task = task;
        oldCommitRecord = RemovedCallback.forCommitRecord(task);
    }

    /** Whether the class of the task has a `commitRecord` of its own. Otherwise nothing needs to be kept for it. */
    static boolean isWanted(SourceTask task) {
        try {
            for (Method method : task.getClass().getMethods()) {
                if (method.getName().equals("commitRecord") && method.getDeclaringClass() != SourceTask.class) {
                    return true;
                }
            }
            return false;
        } catch (LinkageError error) {
            return true;
        }
    }

    synchronized void sent(long number, SourceRecord record, String topic, int size) {
        Entry entry = new Entry(record, topic, size + ENTRY_BYTES);
        sent.add(number, entry);
        add(entry);
    }

    synchronized void dropped(SourceRecord record) {
        add(new Entry(record, null, ENTRY_BYTES));
        if (inOrder.size() == 1) {
            thread.execute(this::confirm);
        }
    }

    private void add(Entry entry) {
        inOrder.add(entry);
        bytes += entry.bytes;
    }

    /** Numbers of records with their places in Kafka. */
    void acknowledged(In in) {
        int count = in.count(20);
        synchronized (this) {
            for (int i = 0; i < count; i++) {
                Entry entry = sent.remove(in.i64());
                int partition = in.i32();
                long offset = in.i64();
                if (entry != null) {
                    entry.acknowledge(partition, offset);
                }
            }
        }
        thread.execute(this::confirm);
    }

    private void confirm() {
        for (Entry entry = next(); entry != null; entry = next()) {
            try {
                if (oldCommitRecord == null) {
                    task.commitRecord(entry.record, entry.metadata());
                } else {
                    oldCommitRecord.call(entry.record);
                }
            } catch (Throwable error) {
                // As in Kafka's worker: the record is in Kafka, and the task goes on.
                Failure.haltIfBroken(error);
                LOG.error("commitRecord failed", error);
            }
        }
    }

    /** The record of the next call, when the last one has ended. */
    private synchronized Entry next() {
        if (calling) {
            ended++;
        }
        calling = !inOrder.isEmpty() && inOrder.peek().done;
        notifyAll();
        if (!calling) {
            return null;
        }
        since = System.nanoTime();
        Entry entry = inOrder.remove();
        bytes -= entry.bytes;
        return entry;
    }

    private boolean isLate() {
        return calling && System.nanoTime() - since > TimeUnit.MILLISECONDS.toNanos(LATE_MILLIS);
    }

    /** Waits while too much is under way. The worker shows the reason where a call does not return. */
    synchronized void awaitRoom() throws InterruptedException {
        while (bytes > MAX_BYTES && !closed) {
            if (isLate()) {
                throw new RetriableException("too many records wait for commitRecord, which has not returned for "
                    + LATE_MILLIS + " ms; poll is not called until it does");
            }
            wait(LOOK_MILLIS);
        }
    }

    /** Waits until `commitRecord` was called for all that Kafka has stored, as far as it is their turn. */
    synchronized void awaitThoseDue() throws InterruptedException {
        long due = ended + (calling ? 1 : 0);
        for (Entry entry : inOrder) {
            if (!entry.done) {
                break;
            }
            due++;
        }
        boolean isSaid = false;
        while (ended < due) {
            if (isLate() && !isSaid) {
                LOG.warn("commitRecord has not returned for {} ms, and commit waits for it", LATE_MILLIS);
                isSaid = true;
            }
            wait(LOOK_MILLIS);
        }
    }

    synchronized void stopWaiting() {
        closed = true;
        notifyAll();
    }

    /** The thread, which still does what is due. */
    ExecutorService thread() {
        return thread;
    }
}
