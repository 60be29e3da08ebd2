package connectnode.host;

import java.io.EOFException;
import java.io.IOException;
import java.net.StandardProtocolFamily;
import java.net.StandardSocketOptions;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.SocketChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayDeque;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Optional;
import java.util.Queue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.function.Consumer;

import org.apache.kafka.connect.errors.ConnectException;

/**
 * A connection to the worker: the control line, or that of one connector or task. One thread reads, any thread writes.
 * The buffer of the socket is all that is read ahead, so a worker that does not read stops the task, and no other one.
 */
final class Line implements AutoCloseable {
    private static final String PROTOCOL = "1";
    /**
     * The requested size of the socket's send buffer; the OS may cap it. A batch that fits is written without waiting
     * for the worker. Memory is used only while data is buffered.
     */
    private static final int SEND_BUFFER_BYTES = 1 << 20;

    private final SocketChannel channel;
    private final ByteBuffer head = Buffers.allocate(5);
    private final In in = new In();
    /** Receives the frames that arrive while a request is still being handled. Null until it is needed. */
    private In stepIn;
    /** The frames that arrived before a step result, for {@link #receive}. */
    private final Queue<In> deferred = new ArrayDeque<>(0);
    /** Null unless a thread listens. It passes on step results, and an empty value when the line ends. */
    private BlockingQueue<Optional<In>> stepResults;

    /** Connects and says hello. The control line has the number 0. */
    Line(Path socket, int number) throws IOException {
        channel = SocketChannel.open(StandardProtocolFamily.UNIX);
        channel.setOption(StandardSocketOptions.SO_SNDBUF, SEND_BUFFER_BYTES);
        channel.connect(UnixDomainSocketAddress.of(socket));
        Map<String, String> about = new LinkedHashMap<>();
        about.put("protocol", PROTOCOL);
        about.put("line", Integer.toString(number));
        about.put("pid", Long.toString(ProcessHandle.current().pid()));
        about.put("java", System.getProperty("java.version"));
        about.put("heap", Long.toString(Runtime.getRuntime().maxMemory()));
        about.put("thread", threadId());
        send(new Out().begin(Kind.HELLO).props(about));
    }

    /** The kernel's id of this thread, by which the worker finds its CPU time. Empty on a system without /proc. */
    private static String threadId() {
        try {
            return Files.readSymbolicLink(Path.of("/proc/thread-self")).getFileName().toString();
        } catch (IOException | SecurityException unavailable) {
            return "";
        }
    }

    /** The worker's end of a line, for a {@link Rehearsal}. */
    Line(SocketChannel accepted) {
        channel = accepted;
    }

    void send(Out frame) {
        write(frame.frame(0));
        frame.sent();
    }

    /** A frame in two parts, since the first one is known last. */
    void send(Out first, Out second) {
        write(first.frame(second.size()), second.part());
        first.sent();
        second.sent();
    }

    /** Two frames, for which the worker wakes up once. */
    void sendBoth(Out first, Out second) {
        write(first.frame(0), second.frame(0));
        first.sent();
        second.sent();
    }

    private void write(ByteBuffer... parts) {
        // Java closes the channel of a thread that is interrupted, and a plug-in may leave its thread so.
        boolean interrupted = Thread.interrupted();
        try {
            synchronized (channel) {
                while (parts[parts.length - 1].hasRemaining()) {
                    channel.write(parts);
                }
            }
        } catch (IOException gone) {
            throw new ConnectException("The worker has closed the connection of this connector or task", gone);
        } finally {
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    /** Waits for the next frame. Null: the worker has closed the line. */
    In receive() {
        return deferred.isEmpty() ? read(in) : deferred.remove();
    }

    /** Waits for the response to {@link Kind#RUN_STEP}. It is valid until the next call. */
    In awaitStepResult() {
        Optional<In> result = stepResults == null ? readStepResult() : takeStepResult();

        return result.orElseThrow(() -> new WireError("the worker has closed the connection"));
    }

    private Optional<In> readStepResult() {
        stepIn = stepIn == null ? new In() : stepIn;
        In frame = read(stepIn);

        while (frame != null && frame.kind() != Kind.STEP_RESULT) {
            deferred.add(frame.copy());
            frame = read(stepIn);
        }

        return Optional.ofNullable(frame);
    }

    private Optional<In> takeStepResult() {
        while (true) {
            try {
                return stepResults.take();
            } catch (InterruptedException error) {
                // Only a plugin interrupts this thread, and the result arrives regardless.
            }
        }
    }

    private In read(In target) {
        Thread.interrupted();
        try {
            fill(head.clear());
            int length = head.getInt(0) - 1;
            if (length < 0 || length >= Buffers.MAX_FRAME_BYTES) {
                String bytes = Integer.toUnsignedString(length + 1);
                throw new WireError("a frame of " + bytes + " bytes: from 1 byte to 1 GiB are allowed");
            }
            fill(target.begin(head.get(4), length));
            return target;
        } catch (IOException gone) {
            return null;
        }
    }

    private void fill(ByteBuffer buffer) throws IOException {
        while (buffer.hasRemaining()) {
            if (channel.read(buffer) < 0) {
                throw new EOFException();
            }
        }
        buffer.flip();
    }

    /**
     * Reads on a thread of its own until the line ends. `ended` gets the reason, or null where the worker closed it.
     */
    void listen(Consumer<In> heard, Consumer<Throwable> ended) {
        stepResults = new LinkedBlockingQueue<>();
        Threads.start("line", () -> {
            Throwable reason = null;
            try {
                for (In frame = receive(); frame != null; frame = receive()) {
                    if (frame.kind() == Kind.STEP_RESULT) {
                        stepResults.add(Optional.of(frame.copy()));
                    } else {
                        heard.accept(frame);
                    }
                }
            } catch (Throwable error) {
                Failure.haltIfBroken(error);
                reason = error;
            }
            stepResults.add(Optional.empty());
            ended.accept(reason);
        });
    }

    @Override
    public void close() {
        try {
            channel.close();
        } catch (IOException error) {
            // Nobody uses it any more.
        }
    }
}
