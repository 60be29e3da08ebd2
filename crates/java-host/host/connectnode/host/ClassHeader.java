package connectnode.host;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;

/**
 * The beginning of a class file: flags, name, super class and interfaces. Names have slashes. To read it costs much
 * less than to load the class, which would load all that its signature names.
 */
record ClassHeader(String name, int flags, List<String> parents) {
    private static final int MAGIC = 0xCAFEBABE;
    private static final int PUBLIC = 0x0001;
    private static final int INTERFACE = 0x0200;
    private static final int ABSTRACT = 0x0400;
    private static final int SYNTHETIC = 0x1000;

    /** Whether Kafka would make an instance of it. */
    boolean isPublicAndConcrete() {
        return (flags & (PUBLIC | INTERFACE | ABSTRACT | SYNTHETIC)) == PUBLIC;
    }

    /** Throws some RuntimeException where this is no class file. */
    static ClassHeader read(ByteBuffer file) {
        if (file.getInt() != MAGIC) {
            throw new IllegalArgumentException("no class file");
        }
        file.getInt();
        int[] constants = constants(file);
        int flags = file.getShort();
        String name = className(file, constants);
        List<String> parents = new ArrayList<>(2);
        // Only java.lang.Object has no super class.
        if (file.getShort(file.position()) == 0) {
            file.getShort();
        } else {
            parents.add(className(file, constants));
        }
        for (int interfaces = file.getShort() & 0xffff; interfaces > 0; interfaces--) {
            parents.add(className(file, constants));
        }
        return new ClassHeader(name, flags, parents);
    }

    /** Where each constant begins, behind its tag. The sizes are those of chapter 4.4 of the JVM's specification. */
    static int[] constants(ByteBuffer file) {
        int[] places = new int[file.getShort() & 0xffff];
        for (int i = 1; i < places.length; i++) {
            int tag = file.get();
            places[i] = file.position();
            int size = switch (tag) {
                case 1 -> 2 + (file.getShort(file.position()) & 0xffff);
                case 7, 8, 16, 19, 20 -> 2;
                case 15 -> 3;
                case 3, 4, 9, 10, 11, 12, 17, 18 -> 4;
                case 5, 6 -> 8;
                default -> throw new IllegalArgumentException("a constant with the tag " + tag);
            };
            file.position(file.position() + size);
            if (tag == 5 || tag == 6) {
                // A long or a double takes two places.
                i++;
            }
        }
        return places;
    }

    /** The next two bytes are the number of a class constant, which has the number of its name. */
    private static String className(ByteBuffer file, int[] constants) {
        int name = constants[file.getShort(constants[file.getShort() & 0xffff]) & 0xffff];
        byte[] text = new byte[file.getShort(name) & 0xffff];
        file.get(name + 2, text);
        return new String(text, StandardCharsets.UTF_8);
    }
}
