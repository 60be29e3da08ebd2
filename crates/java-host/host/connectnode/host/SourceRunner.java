package connectnode.host;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.TimeUnit;

import org.apache.kafka.common.metrics.PluginMetrics;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;
import org.apache.kafka.connect.source.SourceTaskContext;
import org.apache.kafka.connect.source.TransactionContext;
import org.apache.kafka.connect.storage.OffsetStorageReader;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Runs a source task. As in Kafka's worker its thread polls, converts and sends, another one calls `commit`, and a
 * third one `commitRecord`. A fourth one hears the worker, since the task may wait for offsets in any callback.
 *
 * <p>`poll` is called when the worker asks for it, which has the records of the former call by then: many tasks let go
 * of these with the next call. A call that fails ends nothing else, so that the worker can commit what came before.
 *
 * <p>Where the connector says what happens to records that are refused, the worker decides about them, and asks for the
 * records of `poll` by itself: see {@link PolledRecords}.
 */
final class SourceRunner {
    private static final Logger LOG = LoggerFactory.getLogger(SourceRunner.class);

    /** The worker asks for one `poll` after another, and for the end. It may announce a batch in between. */
    private static final int MAX_ORDERS = 3;
    /** A task that returns nothing, and at once, must not keep two processes busy: it rests up to this long. */
    private static final long MAX_REST_MILLIS = 15;
    /** At the end, `poll` has this long to return before another thread calls `stop`. */
    private static final long POLL_END_MILLIS = 1_000;
    /** Calls of `commit` and `commitRecord` that are due have this long before `stop`. */
    private static final long CALLBACKS_END_MILLIS = 5_000;
    /** In a shared JVM, a `poll` that has not returned this long after `stop` became due is interrupted. */
    private static final long INTERRUPT_MILLIS = 2_000;

    private final Thread taskThread = Thread.currentThread();
    /** Keeps an interrupt from arriving after `poll`, where it would close the line. */
    private final Object interruptLock = new Object();
    private final Line line;
    private final Map<String, String> config;
    private final Meters meters;
    private final SourceTask task;
    private final Chain<SourceRecord> chain;
    private final Offsets offsets;
    private final Confirmations confirmations;
    /** Null: the task does not end its transactions. */
    private final Transactions transactions;
    private final Batches batches;
    /** Null: they are sent at once. */
    private final PolledRecords polledRecords;
    /** Null unless the task is Debezium's. */
    private final DebeziumWatch debezium;
    private final Out out = new Out();
    private final ExecutorService commits = Threads.turns("commit");

    /** `first` and `goesOn` are those of {@link Kind#CONVERT_POLLED}. */
    private record Order(int kind, int first, boolean goesOn) {
        Order(int kind) {
            this(kind, 0, false);
        }
    }

    private final BlockingQueue<Order> orders = new ArrayBlockingQueue<>(MAX_ORDERS);
    /** No further `poll` is to be called. */
    private final CountDownLatch ending = new CountDownLatch(1);
    private final CountDownLatch polled = new CountDownLatch(1);
    private volatile boolean polling;
    /** Records of the last `poll` did not come through. Many tasks let go of all that they returned in `commit`. */
    private volatile boolean owesRecords;
    private volatile boolean stopped;
    private volatile Throwable lineError;
    private long restMillis;

    SourceRunner(Line line, Loaders loaders, Settings settings, Meters meters) {
        this.line = line;
        this.meters = meters;
        config = settings.below("config.");
        task = loaders.make(settings, "task.", SourceTask.class).get();
        chain = new Chain<>(line, loaders, settings, meters);
        offsets = new Offsets(line);
        confirmations = Confirmations.isWanted(task) ? new Confirmations(task) : null;
        transactions = settings.has("transactions") ? new Transactions() : null;
        batches = new Batches(line, chain, confirmations, transactions);
        polledRecords = settings.has("asks")
            ? new PolledRecords(line, chain, confirmations, settings.text("asks").equals("kept"), transactions) : null;
        debezium = DebeziumWatch.appliesTo(task) ? new DebeziumWatch(line, config) : null;
    }

    /** Until the worker says stop. An error of `start` comes out after `stop`. */
    void run() throws Throwable {
        line.listen(this::heard, this::lineEnded);
        try {
            start();
            for (Order order = nextOrder(); order.kind() != Kind.STOP; order = nextOrder()) {
                if (order.kind() == Kind.POLL) {
                    poll();
                } else if (order.kind() == Kind.DISCARD_QUEUED) {
                    chain.queue().clear();
                } else {
                    polledRecords.convert(order.first(), order.goesOn());
                }
            }
        } catch (Throwable error) {
            Failure.haltIfBroken(error);
            throw error;
        } finally {
            polled.countDown();
            if (debezium != null) {
                debezium.close();
            }
            stopTask();
            chain.close();
        }
        if (lineError != null) {
            throw lineError;
        }
    }

    private void start() {
        if (debezium != null) {
            debezium.start();
        }

        task.initialize(new Context());
        task.start(DebeziumTrustStore.convert(task, config));

        if (debezium != null) {
            debezium.taskStarted();
        }
        line.send(out.begin(Kind.STARTED).u8(confirmations == null ? 0 : 1));
    }

    private Order nextOrder() throws InterruptedException {
        // Nobody here interrupts this thread, but a plug-in may have left it so.
        Thread.interrupted();
        return orders.take();
    }

    /** One call, with its records. The last frame says how it ended. */
    private void poll() {
        boolean hasPolled = polledRecords != null && polledRecords.hasRest();
        try {
            if (hasPolled) {
                polledRecords.tellRest();
                return;
            }
            List<SourceRecord> records = pollTask();
            hasPolled = true;
            if (records == null || records.isEmpty()) {
                // As in Kafka's worker: only a batch ends a transaction, be it an empty one.
                if (records != null && transactions != null) {
                    Transactions.tell(line, out, transactions.behindAll());
                }
                rest();
            } else {
                restMillis = 0;
                if (debezium != null) {
                    debezium.recordsPolled();
                }
                if (polledRecords != null) {
                    polledRecords.tell(records);
                    return;
                }
                batches.send(records);
            }
        } catch (Throwable error) {
            Failure.haltIfBroken(error);
            owesRecords = hasPolled;
            if (debezium != null && !hasPolled) {
                debezium.pollFailed(error);
            }
            failed(error, !hasPolled && Failure.isRetriable(error));
            return;
        }
        line.send(out.begin(Kind.POLLED));
    }

    private List<SourceRecord> pollTask() throws InterruptedException {
        // A transaction that the task ends has to grow until then, and its records are confirmed behind the end.
        if (confirmations != null && transactions == null) {
            confirmations.awaitRoom();
        }
        polling = true;
        try {
            return isEnding() ? null : withoutNulls(task.poll());
        } finally {
            synchronized (interruptLock) {
                polling = false;
            }
        }
    }

    /** As in Kafka's worker a null in the place of a record counts for nothing. */
    private static List<SourceRecord> withoutNulls(List<SourceRecord> polled) {
        if (polled != null) {
            for (SourceRecord record : polled) {
                if (record == null) {
                    return polled.stream().filter(Objects::nonNull).toList();
                }
            }
        }
        return polled;
    }

    private void rest() throws InterruptedException {
        batches.idle();
        if (polledRecords != null) {
            polledRecords.idle();
        }
        restMillis = Math.min(2 * restMillis + 1, MAX_REST_MILLIS);
        Thread.interrupted();
        ending.await(restMillis, TimeUnit.MILLISECONDS);
    }

    private void failed(Throwable error, boolean isRetriable) {
        if (isEnding()) {
            // `stop` ends a `poll` that waits, and some of these throw then.
            LOG.warn("poll failed after the worker had told the task to stop", error);
            line.send(out.begin(Kind.POLLED));
        } else {
            line.send(Failure.write(out.begin(isRetriable ? Kind.RETRIED : Kind.FAILED), error));
        }
    }

    private boolean isEnding() {
        return ending.getCount() == 0;
    }

    // ---- the thread that hears the worker ----

    private void heard(In in) {
        switch (in.kind()) {
            case Kind.OFFSETS -> offsets.answered(in);
            case Kind.POLL, Kind.DISCARD_QUEUED -> orders.add(new Order(in.kind()));
            case Kind.CONVERT_POLLED -> orders.add(new Order(Kind.CONVERT_POLLED, in.i32(), in.u8() == 1));
            case Kind.SET_TAP_RATE -> chain.tap().setRate(in.i32());
            case Kind.COMMIT -> commits.execute(this::commit);
            case Kind.ACK -> {
                if (confirmations != null) {
                    confirmations.acknowledged(in);
                }
            }
            // The worker has waited for `poll`, and has committed what came before it.
            case Kind.END_POLL -> endPolling(0);
            // The line is heard on: Debezium asks for offsets inside of `stop`.
            case Kind.STOP -> end();
            default -> throw WireError.unexpected("A source task", in.kind());
        }
    }

    private void lineEnded(Throwable error) {
        lineError = error;
        offsets.close();
        end();
    }

    private void end() {
        endPolling(POLL_END_MILLIS);
        orders.clear();
        orders.add(new Order(Kind.STOP));
    }

    private void endPolling(long patienceMillis) {
        ending.countDown();
        if (confirmations != null) {
            confirmations.stopWaiting();
        }
        Threads.start("stop", () -> stopIfPollWaits(patienceMillis));
    }

    /**
     * Some tasks wait in `poll` until `stop` is called, which the interface allows from another thread. Kafka's worker
     * calls it on the task's own thread (KAFKA-10792), and gives such a task up.
     */
    private void stopIfPollWaits(long patienceMillis) {
        try {
            if (!polled.await(patienceMillis, TimeUnit.MILLISECONDS) && polling) {
                if (Host.IS_SHARED) {
                    // This needs its own thread, because `stop` may wait for a lock that `poll` holds.
                    Threads.start("interrupt", this::interruptIfPollWaits);
                }
                stopTask();
            }
        } catch (InterruptedException error) {
            // Only a plug-in can have done it. Its task is stopped on its own thread, or given up.
        }
    }

    /** The only other way to end the call is to kill the JVM, with all its connectors. */
    private void interruptIfPollWaits() {
        try {
            polled.await(INTERRUPT_MILLIS, TimeUnit.MILLISECONDS);
        } catch (InterruptedException error) {
            // Only a plugin can have done it, which just ends the wait early.
        }

        synchronized (interruptLock) {
            if (polling) {
                taskThread.interrupt();
            }
        }
    }

    // ---- callbacks beside `poll` ----

    private void commit() {
        try {
            if (confirmations != null) {
                confirmations.awaitThoseDue();
            }
            if (!stopped && !owesRecords) {
                task.commit();
            }
        } catch (Throwable error) {
            // As in Kafka's worker: the offsets are written, and the task goes on.
            Failure.haltIfBroken(error);
            LOG.error("commit failed", error);
        }
    }

    /**
     * Once, from whichever thread comes first, behind the other callbacks. The other thread waits for the end of it.
     */
    private synchronized void stopTask() throws InterruptedException {
        if (stopped) {
            return;
        }
        // A plug-in may have left its thread interrupted, and then nothing here would wait.
        Thread.interrupted();
        // `commit` waits for `commitRecord`.
        if (!hasEnded(commits) || confirmations != null && !hasEnded(confirmations.thread())) {
            LOG.warn("commit or commitRecord has not returned after {} ms; stop is called now", CALLBACKS_END_MILLIS);
        }
        stopped = true;
        try {
            task.stop();
        } catch (Throwable error) {
            Failure.haltIfBroken(error);
            LOG.warn("stop failed", error);
        }
    }

    private static boolean hasEnded(ExecutorService thread) throws InterruptedException {
        thread.shutdown();
        return thread.awaitTermination(CALLBACKS_END_MILLIS, TimeUnit.MILLISECONDS);
    }

    private final class Context implements SourceTaskContext {
        @Override
        public Map<String, String> configs() {
            return new HashMap<>(config);
        }

        @Override
        public OffsetStorageReader offsetStorageReader() {
            return offsets;
        }

        @Override
        public TransactionContext transactionContext() {
            return transactions;
        }

        @Override
        public PluginMetrics pluginMetrics() {
            return meters.ofUnit();
        }
    }
}
