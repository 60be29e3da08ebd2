package connectnode.host;

import java.lang.reflect.Field;
import java.lang.reflect.Proxy;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;

import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.Consumer;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.errors.RetriableException;
import org.apache.kafka.connect.runtime.WorkerSinkTaskContext;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.sink.SinkTask;
import org.apache.kafka.connect.sink.SinkTaskContext;

import connectnode.host.GenerationGate.Generation;
import connectnode.host.MemberId.Relation;

/**
 * Tests of the host's consumer group membership. The arguments are the brokers and a topic with two partitions. Prints
 * `done`, or fails with an exception.
 */
public final class GroupMemberChecks {
    private static final long TIMEOUT_SECONDS = 180;
    private static String brokers;
    private static String topic;

    public static void main(String[] arguments) throws Exception {
        brokers = arguments[0];
        topic = arguments[1];
        relations();
        startOffsets();
        fencingErrors();
        gate();
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", brokers))) {
            formerOwnerCannotCommit(admin, "same-layout", 1);
            formerOwnerCannotCommit(admin, "other-layout", 2);
            commitSurvivesJoinOfAnotherTask(admin);
            taskWaitsForForeignConsumer();
        }
        System.out.println("done");
    }

    private static void check(boolean holds, Object what) {
        if (!holds) {
            throw new AssertionError(what);
        }
    }

    private static void until(String what, Callable<Boolean> condition) throws Exception {
        long deadline = System.nanoTime() + TimeUnit.SECONDS.toNanos(TIMEOUT_SECONDS);
        while (!condition.call()) {
            check(deadline - System.nanoTime() > 0, "timed out waiting until " + what);
            Thread.sleep(50);
        }
    }

    private static void relations() {
        MemberId id = MemberId.create("0", "2", "a,b");
        Map.of(
            id.toString(), Relation.PEER,
            MemberId.create("1", "2", "a,b").toString(), Relation.PEER,
            MemberId.create("0", "2", "a,b").toString(), Relation.RIVAL,
            MemberId.create("1", "3", "a,b").toString(), Relation.RIVAL,
            MemberId.create("1", "2", "a").toString(), Relation.RIVAL,
            "connect-node-task-1-of-2-171d7-f", Relation.PEER,
            "orders-0", Relation.FOREIGN,
            "", Relation.FOREIGN
        ).forEach((other, expected) -> check(id.relationTo(other) == expected, id + " and " + other));
    }

    private static void startOffsets() {
        Map<TopicPartition, OffsetAndMetadata> committed = new HashMap<>();
        committed.put(partition(0), new OffsetAndMetadata(7));
        committed.put(partition(1), null);
        committed.put(partition(2), null);
        var offsets = GroupMemberTask.startOffsets(Map.of(partition(0), 2L, partition(1), 3L), committed);
        check(offsets.equals(Map.of(partition(0), 7L, partition(1), 3L)), offsets);
    }

    private static void fencingErrors() {
        check(GroupMemberTask.isFenced(new KafkaException(new CommitFailedException())), "a rejected commit");
        check(!GroupMemberTask.isFenced(new DataException("bad record")), "a bad record");
    }

    private static void gate() throws Exception {
        GenerationGate gate = new GenerationGate();
        check(gate.hold(1) == null, "a closed gate was held");
        gate.open(new Generation(null, Set.of()));
        check(gate.hold(0) != null, "an open gate was not held");
        Thread rebalance = new Thread(() -> {
            try {
                gate.closeAndWait();
            } catch (InterruptedException error) {
                throw new AssertionError(error);
            }
        });
        rebalance.start();
        until("the rebalance waits", () -> rebalance.getState() == Thread.State.WAITING);
        gate.release();
        check(gate.hold(1) == null, "the gate was held during a rebalance");
        until("the rebalance continues", () -> !rebalance.isAlive());
    }

    /** The former owner is frozen in `put`, just before its commit, while another run takes over its partition. */
    private static void formerOwnerCannotCommit(Admin admin, String name, int newTaskCount) throws Exception {
        String group = topic + "-" + name;
        Run former = new Run(group, 0, 1, 0);
        former.commit(5);
        CompletableFuture<String> frozenPut = former.freezeInPut(9);
        Run successor = new Run(group, newTaskCount - 1, newTaskCount, 0);
        successor.commit(7);
        check(successor.seeks.get(0).equals(Map.of(partition(0), 5L)), successor.seeks);
        former.thaw.complete(null);
        String outcome = frozenPut.get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
        check(outcome != null && outcome.contains("rejected"), outcome);
        check(former.calls.equals(List.of("start", "open", "close", "stop")), former.calls);
        check(committed(group) == 7, "the former owner has committed");
        former.task.stop();
        successor.commit(8);
        successor.task.stop();
        until("the group is empty", () -> memberCount(admin, group) == 0);
    }

    private static void commitSurvivesJoinOfAnotherTask(Admin admin) throws Exception {
        String group = topic + "-join";
        Run first = new Run(group, 0, 2, 0);
        first.commit(1);
        CompletableFuture<String> slowPut = first.freezeInPut(2);
        Run second = new Run(group, 1, 2, 1);
        until("the second task is joining", () -> memberCount(admin, group) == 2);
        until("the first task has noticed the rebalance", () -> Thread.getAllStackTraces().values().stream()
            .anyMatch(frames -> List.of(frames).toString().contains("closeAndWait")));
        first.thaw.complete(null);
        String outcome = slowPut.get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
        check(outcome == null && committed(group) == 2, outcome);
        second.commit(1);
        first.commit(3);
        check(first.calls.equals(List.of("start", "open")), first.calls);
        first.task.stop();
        second.task.stop();
    }

    private static void taskWaitsForForeignConsumer() throws Exception {
        String group = topic + "-foreign";
        Map<String, Object> settings = Map.of("bootstrap.servers", brokers, "group.id", group);
        Run run;
        try (var foreign = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            foreign.subscribe(List.of(topic));
            until("the consumer has joined", () -> foreign.poll(Duration.ofMillis(100)).isEmpty()
                && !foreign.assignment().isEmpty());
            run = new Run(group, 0, 1, 0);
            until("the task reports the consumer", () -> String.valueOf(run.put(1)).contains("other members"));
            check(run.calls.equals(List.of("start")), run.calls);
        }
        run.commit(1);
        run.task.stop();
    }

    private static TopicPartition partition(int number) {
        return new TopicPartition(topic, number);
    }

    private static long committed(String group) {
        // Unlike the admin client, a consumer waits until the result of a transaction has reached the group.
        Map<String, Object> settings = Map.of("bootstrap.servers", brokers, "group.id", group);
        try (var consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            return consumer.committed(Set.of(partition(0))).get(partition(0)).offset();
        }
    }

    private static int memberCount(Admin admin, String group) throws Exception {
        return admin.describeConsumerGroups(List.of(group)).all().get().get(group).members().size();
    }

    /** One run of a task with one partition. The test plays the worker. */
    private static final class Run {
        final List<String> calls = new CopyOnWriteArrayList<>();
        final List<Map<TopicPartition, Long>> seeks = new ArrayList<>();
        final CompletableFuture<Void> thaw = new CompletableFuture<>();
        final GroupMemberTask task;
        private final TopicPartition partition;
        private volatile CompletableFuture<Void> frozen;

        Run(String group, int number, int taskCount, int partitionNumber) {
            partition = partition(partitionNumber);
            task = new GroupMemberTask(Plugin::new, new Settings(Map.of(
                "task", "" + number,
                "member.tasks", "" + taskCount,
                "member.group", group,
                "member.topics", topic,
                "member.client.bootstrap.servers", brokers,
                "member.client.enable.auto.commit", "false",
                // No member times out, so the checks pass only if members are removed.
                "member.client.session.timeout.ms", "600000",
                "member.defaults.brokers", brokers,
                "member.defaults.owner", "worker")));
            task.initialize((SinkTaskContext) Proxy.newProxyInstance(
                Loaders.classPath(), new Class<?>[] {SinkTaskContext.class},
                (proxy, method, arguments) -> {
                    if (method.getName().equals("offset")) {
                        seeks.add(offsets(arguments[0]));
                    }
                    return null;
                }));
            task.start(Map.of("owner", "connector"));
            task.open(Set.of(partition));
        }

        @SuppressWarnings("unchecked")
        private static Map<TopicPartition, Long> offsets(Object argument) {
            return (Map<TopicPartition, Long>) argument;
        }

        /** Puts the record before `offset`. Returns the reason if the call must be retried, and otherwise null. */
        String put(long offset) {
            try {
                task.put(List.of(new SinkRecord(topic, partition.partition(), null, null, null, null, offset - 1)));
                return null;
            } catch (RetriableException error) {
                return error.getMessage();
            }
        }

        void commit(long offset) throws Exception {
            until("offset " + offset + " is committed", () -> put(offset) == null);
        }

        /** Starts a `put` that waits for {@link #thaw} before it commits. */
        CompletableFuture<String> freezeInPut(long offset) throws Exception {
            frozen = new CompletableFuture<>();
            CompletableFuture<String> outcome = CompletableFuture.supplyAsync(() -> put(offset));
            frozen.get(TIMEOUT_SECONDS, TimeUnit.SECONDS);
            return outcome;
        }

        /** Commits each record in a transaction. As in Iceberg, the transactional id does not fence earlier runs. */
        private final class Plugin extends SinkTask {
            private KafkaProducer<byte[], byte[]> producer;

            @Override
            public String version() {
                return "1";
            }

            @Override
            public void start(Map<String, String> props) {
                calls.add("start");
                check(props.get("owner").equals("connector"), "a default has replaced a setting");
                Map<String, Object> settings =
                    Map.of("bootstrap.servers", props.get("brokers"), "transactional.id", "" + UUID.randomUUID());
                producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
                producer.initTransactions();
            }

            @Override
            public void open(Collection<TopicPartition> partitions) {
                calls.add("open");
            }

            @Override
            public void put(Collection<SinkRecord> records) {
                var metadata = consumer().groupMetadata();
                if (frozen != null) {
                    frozen.complete(null);
                    thaw.join();
                }
                long offset = records.iterator().next().kafkaOffset() + 1;
                producer.beginTransaction();
                producer.sendOffsetsToTransaction(Map.of(partition, new OffsetAndMetadata(offset)), metadata);
                producer.commitTransaction();
            }

            private Consumer<?, ?> consumer() {
                try {
                    Field field = WorkerSinkTaskContext.class.getDeclaredField("consumer");
                    field.setAccessible(true);
                    return (Consumer<?, ?>) field.get(context);
                } catch (ReflectiveOperationException error) {
                    throw new AssertionError(error);
                }
            }

            @Override
            public void close(Collection<TopicPartition> partitions) {
                calls.add("close");
            }

            @Override
            public void stop() {
                calls.add("stop");
                producer.close();
            }
        }
    }
}
