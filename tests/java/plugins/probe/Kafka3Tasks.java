package probe;

import java.lang.invoke.MethodHandles;
import java.lang.invoke.MethodType;
import java.util.Collection;
import java.util.List;
import java.util.Map;

import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.sink.SinkTask;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;

/** Tasks with the callbacks that Kafka 4 has removed. The connector setting `kafka3` selects them. */
public final class Kafka3Tasks {
    /** Has the effect of `super.NAME(argument)`, which does not compile against Kafka 4. */
    private static void callSuper(MethodHandles.Lookup caller, Object task, String name, Object argument) {
        Class<?> owner = caller.lookupClass();
        Class<?> parameter = argument instanceof SourceRecord ? SourceRecord.class : Collection.class;
        MethodType type = MethodType.methodType(void.class, parameter);

        try {
            caller.findSpecial(owner.getSuperclass(), name, type, owner).invoke(task, argument);
        } catch (Throwable error) {
            throw new IllegalStateException(error);
        }
    }

    abstract static class Acknowledging extends SourceTask {
        final Journal journal = new Journal();

        public final void commitRecord(SourceRecord record) {
            callSuper(MethodHandles.lookup(), this, "commitRecord", record);
            journal.write("acknowledged " + record.value());
        }
    }

    /** Sends one record, and inherits its callback from a class that is not public. */
    public static class Source extends Acknowledging {
        private List<SourceRecord> unsent;

        @Override
        public String version() {
            return Journal.version();
        }

        @Override
        public void start(Map<String, String> props) {
            journal.open(props);
            unsent = List.of(new SourceRecord(null, null, props.get("topic"), Schema.STRING_SCHEMA, "message"));
        }

        @Override
        public List<SourceRecord> poll() throws InterruptedException {
            Thread.sleep(50);

            List<SourceRecord> records = unsent;
            unsent = List.of();
            return records;
        }

        @Override
        public void stop() { }
    }

    public static class Sink extends SinkTask {
        private final Journal journal = new Journal();

        @Override
        public String version() {
            return Journal.version();
        }

        @Override
        public void start(Map<String, String> props) {
            journal.open(props);
        }

        public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
            callSuper(MethodHandles.lookup(), this, "onPartitionsAssigned", partitions);
            journal.write("assigned " + partitions);
        }

        public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
            callSuper(MethodHandles.lookup(), this, "onPartitionsRevoked", partitions);
            journal.write("revoked " + partitions);
        }

        @Override
        public void put(Collection<SinkRecord> records) {
            records.forEach(record -> journal.write("record " + record.value()));
        }

        @Override
        public void stop() { }
    }
}
