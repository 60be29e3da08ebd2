package connectnode.host;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Collection;
import java.util.Map;

import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.connect.errors.DataException;

/** A frame, or a part of one, that is written. It is used again for the next one. */
final class Out {
    /** Length and kind. */
    private static final int HEAD_BYTES = 5;

    private ByteBuffer buffer = Buffers.first();
    private long sizeLimit = Long.MAX_VALUE;

    /** A new frame. {@link Line#send} writes its length. */
    Out begin(int kind) {
        buffer.clear();
        buffer.putInt(0).put((byte) kind);
        return this;
    }

    /** Nothing is in it, not even a kind: what follows goes out behind another part. */
    Out clear() {
        buffer.clear();
        return this;
    }

    Out u8(int value) {
        room(1).put((byte) value);
        return this;
    }

    Out i32(int value) {
        room(4).putInt(value);
        return this;
    }

    Out i64(long value) {
        room(8).putLong(value);
        return this;
    }

    Out bytes(byte[] value) {
        if (value == null) {
            return i32(-1);
        }
        room(4L + value.length).putInt(value.length).put(value);
        return this;
    }

    /** What is left in a buffer, which stays as it is. */
    Out bytes(ByteBuffer value) {
        byte[] copy = new byte[value.remaining()];
        value.duplicate().get(copy);
        return bytes(copy);
    }

    Out text(String value) {
        return bytes(value == null ? null : value.getBytes(StandardCharsets.UTF_8));
    }

    Out props(Map<String, String> map) {
        i32(map.size());
        map.forEach((name, value) -> text(name).text(value));
        return this;
    }

    Out partition(TopicPartition partition) {
        return text(partition.topic()).i32(partition.partition());
    }

    Out partitions(Collection<TopicPartition> partitions) {
        i32(partitions.size());
        partitions.forEach(this::partition);
        return this;
    }

    /** A partition or an offset of a source, with the values that Kafka Connect allows there. */
    Out fields(Map<String, ?> map) {
        if (map == null) {
            return i32(-1);
        }
        i32(map.size());
        for (Map.Entry<?, ?> entry : map.entrySet()) {
            if (!(entry.getKey() instanceof String name)) {
                throw new DataException("A partition or offset of the source has a name that is no text");
            }
            text(name);
            field(name, entry.getValue());
        }
        return this;
    }

    private void field(String name, Object value) {
        if (value == null) {
            u8(0);
        } else if (value instanceof String text) {
            u8(1).text(text);
        } else if (value instanceof Double number) {
            u8(3).i64(Double.doubleToRawLongBits(number));
        } else if (value instanceof Float number) {
            // By its text: 0.1f is 0.1 in the offset topic, and not 0.10000000149011612.
            u8(3).i64(Double.doubleToRawLongBits(Double.parseDouble(number.toString())));
        } else if (isWhole(value)) {
            u8(2).i64(((Number) value).longValue());
        } else if (value instanceof Boolean flag) {
            u8(4).u8(flag ? 1 : 0);
        } else if (value instanceof byte[] bytes) {
            u8(5).bytes(bytes);
        } else if (value instanceof ByteBuffer bytes) {
            u8(5).bytes(bytes);
        } else {
            throw new DataException("`" + name + "` in a partition or offset of the source is a "
                + value.getClass().getName() + ": only texts, numbers, booleans and bytes are allowed");
        }
    }

    private static boolean isWhole(Object value) {
        return value instanceof Long || value instanceof Integer || value instanceof Short || value instanceof Byte;
    }

    /** Makes a write throw {@link DataException} instead of growing the buffer to hold more than this. */
    void limitSize(long bytes) {
        sizeLimit = bytes;
    }

    int size() {
        return buffer.position();
    }

    /** Takes back what was written behind `size`. */
    Out cut(int size) {
        buffer.position(size);
        return this;
    }

    /** The frame, which ends `more` bytes behind this part. */
    ByteBuffer frame(int more) {
        long length = buffer.position() + (long) more;
        if (length < HEAD_BYTES || length > Buffers.MAX_FRAME_BYTES) {
            throw new IllegalStateException("a frame of " + length + " bytes");
        }
        buffer.putInt(0, (int) length - 4);
        return part();
    }

    ByteBuffer part() {
        return buffer.flip();
    }

    void sent() {
        buffer = Buffers.keptAfterUse(buffer);
    }

    void idle() {
        buffer = Buffers.keptWhileIdle(buffer);
    }

    private ByteBuffer room(long bytes) {
        if (buffer.remaining() < bytes) {
            if (buffer.position() + bytes > sizeLimit) {
                throw new DataException("The data is larger than " + sizeLimit + " bytes");
            }
            ByteBuffer larger = Buffers.allocate(Buffers.larger(buffer.capacity(), buffer.position() + bytes));
            buffer = larger.put(buffer.flip());
        }
        return buffer;
    }
}
