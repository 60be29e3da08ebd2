package connectnode.host;

import java.util.Set;
import java.util.concurrent.TimeUnit;

import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.common.TopicPartition;

/**
 * Keeps a member from rejoining its group while the task may commit offsets.
 *
 * <p>Brokers reject a commit from an earlier generation of the group. In Kafka's worker, the task and its consumer
 * share a thread, so no rebalance completes during `put`. Here the consumer has its own thread, and this class gives
 * the same guarantee.
 */
final class GenerationGate {
    /** A generation of the group, with the partitions of all its members. */
    record Generation(ConsumerGroupMetadata metadata, Set<TopicPartition> partitions) { }

    /** Null while the task must not commit. */
    private Generation current;
    private boolean isHeld;

    synchronized void open(Generation generation) {
        current = generation;
        notifyAll();
    }

    synchronized boolean isOpen() {
        return current != null;
    }

    /** Refuses further holds. */
    synchronized void close() {
        current = null;
    }

    /** Refuses further holds, and waits until the current one is released. */
    synchronized void closeAndWait() throws InterruptedException {
        current = null;
        while (isHeld) {
            wait();
        }
    }

    /** Returns the generation, which lasts until {@link #release}, or null if there is none within the timeout. */
    synchronized Generation hold(long timeoutMillis) throws InterruptedException {
        long deadline = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(timeoutMillis);
        while (current == null && deadline - System.nanoTime() > 0) {
            TimeUnit.NANOSECONDS.timedWait(this, deadline - System.nanoTime());
        }
        isHeld = current != null;
        return current;
    }

    synchronized void release() {
        isHeld = false;
        notifyAll();
    }
}
