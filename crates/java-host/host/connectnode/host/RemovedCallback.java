package connectnode.host;

import java.lang.invoke.MethodHandle;
import java.lang.invoke.MethodHandles;
import java.lang.invoke.MethodType;
import java.util.Collection;

import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.connect.sink.SinkTask;
import org.apache.kafka.connect.source.SourceRecord;
import org.apache.kafka.connect.source.SourceTask;

/**
 * A task's callback that Kafka 4 has removed. Kafka 3 calls it from the default implementation of its replacement, so
 * the host calls it instead of a replacement that the task does not override. The factories return null otherwise.
 */
final class RemovedCallback {
    private final MethodHandle method;

    private RemovedCallback(MethodHandle method) {
        this.method = method;
    }

    static RemovedCallback forCommitRecord(SourceTask task) {
        boolean isReplaced = findOverride(task, "commitRecord", SourceRecord.class, RecordMetadata.class) != null;

        return isReplaced ? null : find(task, "commitRecord", SourceRecord.class);
    }

    static RemovedCallback forOpen(SinkTask task) {
        return forPartitions(task, "onPartitionsAssigned", "open");
    }

    static RemovedCallback forClose(SinkTask task) {
        return forPartitions(task, "onPartitionsRevoked", "close");
    }

    private static RemovedCallback forPartitions(SinkTask task, String name, String replacement) {
        // A task that listens to its own consumer has methods with the same signatures.
        if (task instanceof ConsumerRebalanceListener || findOverride(task, replacement, Collection.class) != null) {
            return null;
        }

        return find(task, name, Collection.class);
    }

    private static RemovedCallback find(Object task, String name, Class<?> parameter) {
        MethodHandle method = findOverride(task, name, parameter);

        return method == null ? null : new RemovedCallback(method.bindTo(task));
    }

    /** Unlike reflection, this works for a class whose other methods mention a missing optional dependency. */
    private static MethodHandle findOverride(Object task, String name, Class<?>... parameters) {
        MethodHandles.Lookup lookup = MethodHandles.lookup();
        MethodHandle method;
        try {
            method = lookup.findVirtual(task.getClass(), name, MethodType.methodType(void.class, parameters));
        } catch (NoSuchMethodException | IllegalAccessException absent) {
            return null;
        }

        try {
            Class<?> owner = lookup.revealDirect(method).getDeclaringClass();
            return owner == SourceTask.class || owner == SinkTask.class ? null : method;
        } catch (IllegalArgumentException ownerIsNotPublic) {
            return method;
        }
    }

    void call(Object argument) throws Throwable {
        method.invoke(argument);
    }
}
