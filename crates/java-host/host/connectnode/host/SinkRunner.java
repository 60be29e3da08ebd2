package connectnode.host;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;

import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.connect.errors.RetriableException;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.sink.SinkTask;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Runs a sink task, on one thread: it does what the worker says, answers, and waits for the next word. */
final class SinkRunner {
    private static final Logger LOG = LoggerFactory.getLogger(SinkRunner.class);
    /** No further batch is begun so long after a frame has come: the worker may have lost the right to it by then. */
    private static final long PUTS_NANOS = 2_000_000;

    private final Line line;
    private final Map<String, String> config;
    /** Null: the connector has neither a dead letter queue nor a log of errors. */
    private final Reports reports;
    private final SinkContext context;
    private final SinkTask task;
    /** Null unless the task has only the callbacks of Kafka 3. */
    private final RemovedCallback oldOpen;
    private final RemovedCallback oldClose;
    private final Chain<SinkRecord> chain;
    private final SinkRecords records;
    private final UnaryOperator<SinkRecord> forTask;
    private final boolean hasWindow;
    private final Out out = new Out();
    /** What `put` has not taken yet: it gets these again after a retriable error. */
    private List<SinkRecord> batch = new ArrayList<>();
    /** The calls of `put` that have succeeded without an answer of their own. */
    private int passed;
    private final Out notice = new Out();

    SinkRunner(Line line, Loaders loaders, Settings settings, Meters meters) {
        this.line = line;
        config = settings.below("config.");
        Supplier<SinkTask> factory = () -> loaders.make(settings, "task.", SinkTask.class).get();
        task = settings.has("member.group") ? new GroupMemberTask(factory, settings) : factory.get();
        oldOpen = RemovedCallback.forOpen(task);
        oldClose = RemovedCallback.forClose(task);
        chain = new Chain<>(line, loaders, settings, meters);
        In window = Window.open(settings);
        hasWindow = window != null;
        records = new SinkRecords(chain, window);
        forTask = SafeDefaults.forSink(settings.text("task.class"), config);
        reports = settings.has("reports") ? new Reports(line, settings.text("reports").equals("tolerated")) : null;
        context = new SinkContext(config, meters, reports);
    }

    /** Until the worker says stop. An error of `start` comes out after `stop`. */
    void run() throws Throwable {
        try {
            task.initialize(context);
            task.start(new HashMap<>(config));
            line.send(out.begin(Kind.STARTED).u8(hasWindow ? 1 : 0));
            for (In in = line.receive(); in != null && in.kind() != Kind.STOP; in = line.receive()) {
                answer(in);
            }
        } catch (Throwable error) {
            Failure.haltIfBroken(error);
            throw error;
        } finally {
            stop();
            chain.close();
        }
    }

    /** A call that fails ends nothing else: what was put before can still be flushed, and its partitions closed. */
    private void answer(In in) {
        try {
            obey(in);
        } catch (Throwable error) {
            Failure.haltIfBroken(error);
            send(Failure.writeOfSink(out.begin(Kind.FAILED), error));
        }
    }

    private void obey(In in) throws Throwable {
        switch (in.kind()) {
            case Kind.OPEN -> open(in.partitions());
            case Kind.CLOSE -> close(in.partitions());
            case Kind.PUT -> putSome(in);
            case Kind.PREPARE -> prepare(in);
            case Kind.PUT_AGAIN -> {
                int count = in.i32();
                done(put(count < 0 ? batch.size() : count));
            }
            case Kind.PRE_COMMIT -> preCommit(in);
            case Kind.COMMIT_OFFSETS -> commitOffsets(in);
            case Kind.DISCARD_QUEUED -> chain.queue().clear();
            case Kind.SET_TAP_RATE -> chain.tap().setRate(in.i32());
            default -> throw WireError.unexpected("A sink task", in.kind());
        }
    }

    private void open(List<TopicPartition> partitions) throws Throwable {
        context.assigned(partitions);
        if (reports != null) {
            reports.opened(partitions);
        }
        // Kafka's worker passes a set. The task gets a copy, which it may change.
        if (oldOpen == null) {
            task.open(new LinkedHashSet<>(partitions));
        } else {
            oldOpen.call(new LinkedHashSet<>(partitions));
        }
        done(null);
    }

    private void close(List<TopicPartition> partitions) throws Throwable {
        Set<TopicPartition> closed = new HashSet<>(partitions);
        batch.removeIf(record -> closed.contains(origin(record)));
        if (oldClose == null) {
            task.close(new LinkedHashSet<>(partitions));
        } else {
            oldClose.call(new LinkedHashSet<>(partitions));
        }
        context.revoked(partitions);
        done(null);
    }

    private static TopicPartition origin(SinkRecord record) {
        return new TopicPartition(record.originalTopic(), record.originalKafkaPartition());
    }

    /** Converts records that are put later, up to one that is refused. */
    private void prepare(In in) {
        boolean isNew = in.u8() == 1;
        boolean goesOn = in.u8() == 1;
        if (isNew) {
            batch = new ArrayList<>();
        }
        out.begin(Kind.PREPARED);
        try {
            records.read(in, goesOn, record -> {
                if (record != null) {
                    batch.add(record);
                }
                out.u8(record == null ? Refusal.DROPPED : Refusal.IS_THERE);
            });
        } catch (WireError | WorkerError error) {
            throw error;
        } catch (Throwable error) {
            Failure.haltIfBroken(error);
            Refusal.write(out, error);
        }
        line.send(out);
    }

    /** Puts the first batch of a frame, and goes on with the next ones while the worker has nothing to decide. */
    private void putSome(In in) {
        long began = System.nanoTime();
        while (true) {
            batch = records.read(in);
            boolean isLast = in.isOver();
            if (isLast && batch.isEmpty()) {
                in.idle();
            }
            RetriableException error = put(batch.size());
            if (isLast || error != null || context.hasRequests() || System.nanoTime() - began > PUTS_NANOS) {
                done(error);
                return;
            }
            passed++;
            // As between two frames: a plug-in may leave its thread interrupted.
            Thread.interrupted();
        }
    }

    /**
     * Hands the task so many records of the batch. Those behind them are for the next calls. Returns the error with
     * which it asks for another attempt, or null.
     */
    private RetriableException put(int count) {
        if (reports != null) {
            reports.delivering(batch.subList(0, count));
        }
        try {
            // The task may change its list, and a second attempt needs all of it.
            List<SinkRecord> copy = new ArrayList<>(batch.subList(0, count));
            copy.replaceAll(forTask);
            task.put(copy);
        } catch (RetriableException error) {
            // As in Kafka's worker, that of Kafka's clients asks for no other attempt here.
            return error;
        }
        batch = new ArrayList<>(batch.subList(count, batch.size()));
        return null;
    }

    /**
     * An error does not end the task, as in Kafka's worker: DONE says then that nothing is durable, and the worker
     * reads the records behind the last commit again.
     */
    private void preCommit(In in) {
        int count = in.count(16);
        Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
        for (int i = 0; i < count; i++) {
            offsets.put(in.partition(), new OffsetAndMetadata(in.i64()));
        }
        Map<TopicPartition, OffsetAndMetadata> durable;
        try {
            durable = task.preCommit(offsets);
        } catch (Throwable error) {
            Failure.haltIfBroken(error);
            done(error);
            return;
        }
        // Some tasks find out here that they have to go back, and the next records must be those.
        context.takeRequests(out.begin(Kind.COMMITTABLE));
        out.i32(durable == null ? 0 : durable.size());
        if (durable != null) {
            durable.forEach((partition, offset) -> out.partition(partition).i64(offset.offset()));
        }
        line.send(out);
    }

    /** Brokers accept commits only from members while a group has any, so the worker sends its own through here. */
    private void commitOffsets(In in) throws InterruptedException {
        int count = in.count(20);
        Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
        for (int i = 0; i < count; i++) {
            offsets.put(in.partition(), new OffsetAndMetadata(in.i64(), in.text()));
        }

        try {
            ((GroupMemberTask) task).commit(offsets);
        } catch (RetriableException error) {
            done(error);
            return;
        }
        done(null);
    }

    /** With an error it is to be tried again. What the task asked of its context goes with it. */
    private void done(Throwable error) {
        out.begin(Kind.DONE).u8(error == null ? 0 : 1).text(error == null ? null : Failure.inOneLine(error));
        context.takeRequests(out);
        send(out);
    }

    private void send(Out answer) {
        if (passed == 0) {
            line.send(answer);
            return;
        }
        notice.begin(Kind.PASSED).i32(passed);
        passed = 0;
        line.sendBoth(notice, answer);
    }

    private void stop() {
        if (reports != null) {
            reports.close();
        }
        try {
            task.stop();
        } catch (Throwable error) {
            Failure.haltIfBroken(error);
            LOG.warn("stop failed", error);
        }
    }
}
