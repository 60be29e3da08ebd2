package connectnode.host;

import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.atomic.AtomicInteger;

import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.storage.OffsetStorageReader;

/**
 * Committed offsets of a source, which the worker knows. Any thread may ask, also inside of `stop` and `commit`:
 * Debezium does so to confirm its position to the database.
 */
final class Offsets implements OffsetStorageReader {
    /** Replaces the number of offsets in a response that contains an error. */
    private static final int READ_FAILED = -1;

    private final Line line;
    private final AtomicInteger questions = new AtomicInteger();
    private final Map<Integer, CompletableFuture<List<Map<String, Object>>>> waiting = new ConcurrentHashMap<>();
    private volatile boolean closed;

    Offsets(Line line) {
        this.line = line;
    }

    @Override
    public <T> Map<String, Object> offset(Map<String, T> partition) {
        return offsets(Collections.singletonList(partition)).get(partition);
    }

    @Override
    public <T> Map<Map<String, T>, Map<String, Object>> offsets(Collection<Map<String, T>> partitions) {
        List<Map<String, T>> asked = new ArrayList<>(partitions);
        List<Map<String, Object>> answer = asked.isEmpty() ? List.of() : ask(asked);
        Map<Map<String, T>, Map<String, Object>> found = new HashMap<>();
        for (int i = 0; i < asked.size(); i++) {
            found.put(asked.get(i), answer.get(i));
        }
        return found;
    }

    private <T> List<Map<String, Object>> ask(List<Map<String, T>> partitions) {
        int question = questions.incrementAndGet();
        Out out = new Out().begin(Kind.READ_OFFSETS).i32(question).i32(partitions.size());
        partitions.forEach(out::fields);
        CompletableFuture<List<Map<String, Object>>> answer = new CompletableFuture<>();
        waiting.put(question, answer);
        try {
            if (closed) {
                throw new ConnectException("Offsets cannot be read: this connector or task was stopped");
            }
            line.send(out);
            return answer.get();
        } catch (InterruptedException error) {
            Thread.currentThread().interrupt();
            throw new ConnectException("The thread that reads offsets was interrupted", error);
        } catch (ExecutionException error) {
            throw new ConnectException("Offsets cannot be read: " + error.getCause().getMessage(), error.getCause());
        } finally {
            waiting.remove(question);
        }
    }

    /** Called by the thread that reads the line. */
    void answered(In in) {
        CompletableFuture<List<Map<String, Object>>> response = waiting.get(in.i32());
        if (response == null) {
            return;
        }

        int count = in.i32();
        if (count == READ_FAILED) {
            response.completeExceptionally(WorkerError.read(in));
            return;
        }

        List<Map<String, Object>> offsets = new ArrayList<>();
        for (int i = 0; i < count; i++) {
            offsets.add(in.fields());
        }
        response.complete(offsets);
    }

    /** No answers come any more. */
    void close() {
        closed = true;
        ConnectException reason = new ConnectException("the worker has closed the connection");
        waiting.values().forEach(answer -> answer.completeExceptionally(reason));
    }
}
