package connectnode.host;

import java.nio.charset.StandardCharsets;
import java.util.Arrays;

/**
 * Reads records of a sink from an array. Each read of a `ByteBuffer` is a chain of calls until Java has compiled it,
 * which takes long, and once more when a buffer of another class comes. A new process would spend most of its first
 * second with that.
 */
final class Packed {
    private final byte[] bytes;
    private final int end;
    private int next;

    Packed(byte[] bytes, int end) {
        this.bytes = bytes;
        this.end = end;
    }

    int u8() {
        return bytes[take(1)] & 0xff;
    }

    int i32() {
        return i32At(take(4));
    }

    long i64() {
        int at = take(8);
        return i32At(at) & 0xffff_ffffL | (long) i32At(at + 4) << 32;
    }

    byte[] bytes() {
        int length = i32();
        return length < 0 ? null : Arrays.copyOfRange(bytes, take(length), next);
    }

    /** Bytes as Java reads UTF-8, whatever they are. */
    String text() {
        int length = i32();
        return length < 0 ? null : new String(bytes, take(length), length, StandardCharsets.UTF_8);
    }

    private int i32At(int at) {
        return bytes[at] & 0xff | (bytes[at + 1] & 0xff) << 8 | (bytes[at + 2] & 0xff) << 16 | bytes[at + 3] << 24;
    }

    /** Passes so many bytes, and says where they begin. */
    private int take(int length) {
        if (length > end - next) {
            throw new WireError("a group of records ends too early");
        }
        next += length;
        return next - length;
    }
}
