package connectnode.host;

import java.io.ByteArrayOutputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.lang.invoke.MethodHandles;
import java.lang.reflect.Modifier;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;

import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.source.SourceRecord;
import org.slf4j.LoggerFactory;

/**
 * Adds the empty callbacks that Kafka 4 has removed to `SourceTask` and `SinkTask`, so that a {@link RemovedCallback}
 * can call `super`. The classes change only in memory. Chapter 4 of the JVM specification describes their format.
 */
final class RestoredMethods {
    private static final int CONSTANT_COUNT_OFFSET = 8;
    private static final int UTF8_TAG = 1;
    /** A `Code` attribute: no stack, two locals, one `return` instruction, no handlers and no attributes. */
    private static final byte[] EMPTY_BODY = {0, 0, 0, 2, 0, 0, 0, 1, (byte) 0xb1, 0, 0, 0, 0};

    private RestoredMethods() { }

    /** Must run before anything loads the two classes. */
    static void install() {
        restore(SourceRecord.class, "SourceTask", "(Lorg/apache/kafka/connect/source/SourceRecord;)V", "commitRecord");
        restore(SinkRecord.class, "SinkTask", "(Ljava/util/Collection;)V", "onPartitionsAssigned",
            "onPartitionsRevoked");
    }

    /** `sibling` is any other class in the same package. */
    private static void restore(Class<?> sibling, String className, String descriptor, String... methods) {
        String path = sibling.getPackageName().replace('.', '/') + "/" + className + ".class";

        try (InputStream stream = sibling.getModule().getResourceAsStream(path)) {
            byte[] file = stream.readAllBytes();

            String text = new String(file, StandardCharsets.ISO_8859_1);
            if (text.contains(methods[0]) && text.contains(descriptor)) {
                return;
            }

            for (String method : methods) {
                file = withEmptyMethod(file, method, descriptor);
            }
            MethodHandles.privateLookupIn(sibling, MethodHandles.lookup()).defineClass(file);
        } catch (IOException | IllegalAccessException | RuntimeException | LinkageError error) {
            LoggerFactory.getLogger(RestoredMethods.class).warn("Cannot add the callbacks of Kafka 3 to {}; if a "
                + "plugin throws NoSuchMethodError, set java.libs to the JARs of Kafka 3", className, error);
        }
    }

    private static byte[] withEmptyMethod(byte[] file, String name, String descriptor) throws IOException {
        ByteBuffer in = ByteBuffer.wrap(file).position(CONSTANT_COUNT_OFFSET);
        int constantCount = ClassHeader.constants(in).length;
        int constantsStart = CONSTANT_COUNT_OFFSET + Short.BYTES;
        int constantsEnd = in.position();

        skipToMethods(in);
        int fieldsEnd = in.position();
        int methodCount = in.getChar();

        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        DataOutputStream out = new DataOutputStream(bytes);
        String[] newConstants = {name, descriptor, "Code"};

        out.write(file, 0, CONSTANT_COUNT_OFFSET);
        out.writeShort(constantCount + newConstants.length);
        out.write(file, constantsStart, constantsEnd - constantsStart);
        for (String constant : newConstants) {
            out.writeByte(UTF8_TAG);
            out.writeUTF(constant);
        }

        out.write(file, constantsEnd, fieldsEnd - constantsEnd);
        out.writeShort(methodCount + 1);
        writeEmptyMethod(out, constantCount, constantCount + 1, constantCount + 2);
        out.write(file, in.position(), in.remaining());

        return bytes.toByteArray();
    }

    /** The numbers are indexes of constants. */
    private static void writeEmptyMethod(DataOutputStream out, int name, int descriptor, int code) throws IOException {
        out.writeShort(Modifier.PUBLIC);
        out.writeShort(name);
        out.writeShort(descriptor);

        int attributeCount = 1;
        out.writeShort(attributeCount);
        out.writeShort(code);
        out.writeInt(EMPTY_BODY.length);
        out.write(EMPTY_BODY);
    }

    /** Skips the flags, name and superclass, then the interfaces, and then the fields. */
    private static void skipToMethods(ByteBuffer in) {
        skip(in, 3 * Short.BYTES);
        skip(in, in.getChar() * Short.BYTES);

        for (int fields = in.getChar(); fields > 0; fields--) {
            skip(in, 3 * Short.BYTES);

            for (int attributes = in.getChar(); attributes > 0; attributes--) {
                skip(in, Short.BYTES);
                skip(in, in.getInt());
            }
        }
    }

    private static void skip(ByteBuffer in, int count) {
        in.position(in.position() + count);
    }
}
