package probe;

import java.io.File;
import java.io.IOException;
import java.lang.management.ManagementFactory;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.LinkedList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;

import javax.management.ObjectName;
import javax.management.StandardMBean;

import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;
import org.apache.kafka.connect.source.TransactionContext;
import org.apache.logging.log4j.LogManager;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/**
 * Sends the numbers from 0 on to `topic`, `count` of them, `batch` at a time, and goes on behind its offset. `waits`
 * says for what `poll` waits as long as it takes: `confirmed` for `commitRecord` of all that came before, `stop` for
 * the end where there is nothing more to send. With `last` it returns one more batch then. `slow` is how many
 * milliseconds `commitRecord` takes. With `empties` the task empties the list that `poll` has returned, when all of it
 * is confirmed. With `nulls` this list has a null in front of the records, and with `linked` it is one in which nobody
 * should look for a record by its number. With `starts` the task starts a program that runs for long, and with the
 * value `ended` it ends the program when it stops. `loads` names a class that it looks for, and `leaves` a file that is
 * to be deleted at the end of the process. With `log4j` it also logs by that library, and by Java's own. Where it ends
 * transactions, each has four numbers, or as many as `ends` says. `padding` is how many characters are in a header of
 * each record. With `whole` it names no record for the end, so `batch` has to be as long. `rests` is how many
 * milliseconds each `poll` takes.
 *
 * <p>`upstream` names a file that makes it a source which cannot read its records again, as one that moves files or
 * takes messages off a queue: with each `poll` and `commit` it lets go of all that it has returned so far, and it
 * begins behind that, whatever its offset says.
 */
public class ProbeSourceTask extends SourceTask {
    /** Between two batches: a source that spins would take the machine from the others. */
    private static final long PAUSE_MS = 10;
    /** How long the program may take to end. */
    private static final long PROGRAM_END_SECONDS = 5;
    private static final Logger LOG = LoggerFactory.getLogger(ProbeSourceTask.class);

    /** By JMX. */
    public interface Count {
        long getNext();

        default Map<String, Long> getShares() {
            return Map.of("all", getNext());
        }
    }

    /** To find a record there takes as long as it has others in front. */
    private static final class Linked extends LinkedList<SourceRecord> {
        private static final long serialVersionUID = 1;

        Linked(List<SourceRecord> records) {
            super(records);
        }

        @Override
        public SourceRecord get(int number) {
            throw new IllegalStateException("this takes long");
        }
    }

    private final Journal journal = new Journal();
    private String name;
    private Map<String, String> partition;
    private String topic;
    private String waits;
    private Path upstream;
    private long slow;
    private boolean empties;
    private boolean nulls;
    private boolean whole;
    private long rests;
    private boolean linked;
    private int ends;
    private String padding;
    /** Null: it is not to be ended. */
    private Process program;
    private List<SourceRecord> returned = new ArrayList<>();
    private long count;
    private int batch;
    private long next;
    private long unconfirmed;
    private boolean stopped;

    static Map<String, String> partition(Map<String, String> props) {
        return Map.of("probe", props.getOrDefault("number", "0"));
    }

    @Override
    public String version() {
        return Journal.version();
    }

    @Override
    public void start(Map<String, String> props) {
        journal.open(props);
        journal.otherProcesses("SourceTask.start").forEach(other -> journal.write("starts beside " + other));
        journal.call("SourceTask.start", ProcessHandle.current().pid(), context.configs().equals(props));
        name = props.get("name");
        partition = partition(props);
        topic = props.get("topic");
        waits = props.getOrDefault("waits", "");
        count = Long.parseLong(props.getOrDefault("count", Long.toString(Long.MAX_VALUE)));
        batch = Integer.parseInt(props.getOrDefault("batch", "5"));
        slow = Long.parseLong(props.getOrDefault("slow", "0"));
        empties = props.containsKey("empties");
        nulls = props.containsKey("nulls");
        whole = props.containsKey("whole");
        rests = Long.parseLong(props.getOrDefault("rests", "0"));
        linked = props.containsKey("linked");
        ends = Integer.parseInt(props.getOrDefault("ends", "4"));
        padding = "x".repeat(Integer.parseInt(props.getOrDefault("padding", "0")));
        next = offset("SourceTask.start");
        upstream = props.containsKey("upstream") ? Path.of(props.get("upstream")) : null;
        if (upstream != null) next = isLetGo();
        if (props.containsKey("starts")) startProgram(props.get("starts").equals("ended"));
        if (props.containsKey("loads")) load(props.get("loads"));
        if (props.containsKey("leaves")) new File(props.get("leaves")).deleteOnExit();
        journal.write("transactionContext " + context.transactionContext());
        publish();
        LOG.warn("begins\nwith two lines");
        LOG.debug("begins in depth");
        if (props.containsKey("log4j")) {
            LogManager.getLogger(ProbeSourceTask.class).info("begins with log4j");
            LogManager.getLogger(ProbeSourceTask.class).info("goes on behind an error", new IOException("of log4j"));
            java.util.logging.Logger.getLogger(ProbeSourceTask.class.getName()).info("begins with Java's own log");
        }
        System.out.println("printed by " + name);
    }

    /** As a plug-in with a setting of the type CLASS does it. */
    private void load(String className) {
        Class<?> found = (Class<?>) ConfigDef.parseType("loads", className, ConfigDef.Type.CLASS);
        journal.write("loaded " + className + ": " + found.getName());
    }

    private void startProgram(boolean isEnded) {
        try {
            Process started = new ProcessBuilder("sleep", "1000").start();
            if (isEnded) program = started;
            journal.write("program " + started.pid());
        } catch (IOException error) {
            throw new IllegalStateException("no program", error);
        }
    }

    private void endProgram() {
        program.destroy();
        try {
            journal.write("program ended " + program.waitFor(PROGRAM_END_SECONDS, TimeUnit.SECONDS));
        } catch (InterruptedException error) {
            throw new IllegalStateException("no end", error);
        }
    }

    private long isLetGo() {
        try {
            return Files.exists(upstream) ? Long.parseLong(Files.readString(upstream)) : 0;
        } catch (IOException error) {
            throw new IllegalStateException("no upstream", error);
        }
    }

    private synchronized void letGo() {
        if (upstream == null) return;
        try {
            Files.writeString(upstream, Long.toString(next));
        } catch (IOException error) {
            throw new IllegalStateException("no upstream", error);
        }
    }

    /** Where the worker says that it is. */
    private long offset(String asker) {
        Map<String, Object> offset = context.offsetStorageReader().offset(partition);
        long found = offset == null ? 0 : ((Number) offset.get("next")).longValue();
        boolean same = offset == null || context.offsetStorageReader().offsets(List.of(partition)).get(partition).equals(offset);
        journal.write("offset in " + asker + " " + found + (same ? "" : " and another one in a list"));
        return found;
    }

    private void publish() {
        try {
            var server = ManagementFactory.getPlatformMBeanServer();
            ObjectName bean = new ObjectName("probe:type=source,connector=" + name);
            // The tasks of a connector start at once.
            synchronized (ProbeSourceTask.class) {
                if (server.isRegistered(bean)) server.unregisterMBean(bean);
                server.registerMBean(new StandardMBean((Count) () -> next, Count.class, true), bean);
            }
        } catch (Exception error) {
            throw new IllegalStateException("no bean", error);
        }
    }

    @Override
    public synchronized List<SourceRecord> poll() throws InterruptedException {
        letGo();
        while (waits.equals("confirmed") && unconfirmed > 0 && !stopped) wait();
        while (List.of("stop", "last").contains(waits) && next >= count && !stopped) wait();
        boolean isLast = stopped && waits.equals("last");
        long end = isLast ? next + batch : count;
        if (stopped && !isLast || next >= end) {
            if (empties) journal.write("SourceTask.poll without records");
            wait(PAUSE_MS);
            return null;
        }
        journal.call("SourceTask.poll", next);
        wait(PAUSE_MS);
        for (long until = System.currentTimeMillis() + rests; System.currentTimeMillis() < until;) wait(PAUSE_MS);
        List<SourceRecord> records = new ArrayList<>();
        while (records.size() < batch && next < end) {
            String number = Long.toString(next++);
            Map<String, Long> offset = Map.of("next", next);
            SourceRecord record = new SourceRecord(partition, offset, topic, null, Schema.STRING_SCHEMA, name,
                Schema.STRING_SCHEMA, number, System.currentTimeMillis());
            record.headers().addString("number", number);
            if (!padding.isEmpty()) record.headers().addString("padding", padding);
            records.add(record);
            endTransaction(record);
        }
        unconfirmed += records.size();
        if (nulls) records.add(0, null);
        returned = linked ? new Linked(records) : records;
        return returned;
    }

    /** Where the task may end transactions, every other one is taken back. */
    private void endTransaction(SourceRecord record) {
        TransactionContext transactions = context.transactionContext();
        if (transactions == null || next % ends != 0) return;
        if (next % (2 * ends) == 0) {
            if (whole) transactions.abortTransaction();
            else transactions.abortTransaction(record);
        } else {
            if (whole) transactions.commitTransaction();
            else transactions.commitTransaction(record);
        }
    }

    public void commitRecord(SourceRecord record) {
        journal.write("SourceTask.commitRecord of Kafka 3, although the task overrides its replacement");
    }

    /** On another thread than `poll`, which may be waiting for it. */
    @Override
    public void commitRecord(SourceRecord record, RecordMetadata metadata) {
        String place = metadata == null ? "dropped" : metadata.topic() + "-" + metadata.partition() + "@" + metadata.offset();
        LockSupport.parkNanos(slow * 1_000_000);
        journal.call("SourceTask.commitRecord", record.value(), place);
        synchronized (this) {
            unconfirmed--;
            if (empties && unconfirmed == 0) returned.clear();
            notifyAll();
        }
    }

    @Override
    public void commit() {
        journal.call("SourceTask.commit");
        offset("SourceTask.commit");
        letGo();
    }

    @Override
    public void stop() {
        journal.call("SourceTask.stop");
        offset("SourceTask.stop");
        if (program != null) endProgram();
        synchronized (this) {
            stopped = true;
            notifyAll();
        }
    }
}
