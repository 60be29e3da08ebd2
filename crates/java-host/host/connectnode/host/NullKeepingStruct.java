package connectnode.host;

import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Predicate;

import org.apache.kafka.connect.connector.ConnectRecord;
import org.apache.kafka.connect.data.Field;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.transforms.Transformation;

/**
 * A struct whose `get` returns the nulls that are data, instead of their defaults. Unlike a setting, this works with
 * plugins of any version, and still gives required fields their defaults.
 */
final class NullKeepingStruct extends Struct {
    /** Selects the fields that get their defaults anyway. */
    private final Predicate<String> takesDefault;

    private NullKeepingStruct(Schema schema, Predicate<String> takesDefault) {
        super(schema);
        this.takesDefault = takesDefault;
    }

    @Override
    public Object get(Field field) {
        boolean keepsNull = Nulls.isDataWithDefault(field.schema()) && !takesDefault.test(field.name());

        return keepsNull ? getWithoutDefault(field.name()) : super.get(field);
    }

    /** Applies a transformation. Structs that it passes on behave as usual afterwards, for the next plugin. */
    static <R extends ConnectRecord<R>> R during(Transformation<R> transformation, R record, Set<String> keyFields) {
        AtomicBoolean isOver = new AtomicBoolean();

        try {
            return transformation.apply(in(record, field -> isOver.get() || keyFields.contains(field)));
        } finally {
            isOver.set(true);
        }
    }

    /** Returns the record with such structs in its value. */
    static <R extends ConnectRecord<R>> R in(R record, Predicate<String> takesDefault) {
        Object value = of(record.value(), takesDefault);

        return value == record.value() ? record : RecordPart.VALUE.with(record, value);
    }

    /** Returns the value itself, unless it is a struct in which Java would replace a null that is data. */
    static Object of(Object value, Predicate<String> takesDefault) {
        if (!(value instanceof Struct struct) || !hasReplaceableNull(struct)) {
            return value;
        }

        Struct copy = new NullKeepingStruct(struct.schema(), takesDefault);
        for (Field field : struct.schema().fields()) {
            Object child = of(struct.getWithoutDefault(field.name()), takesDefault);

            if (child != null) {
                copy.put(field, child);
            }
        }
        return copy;
    }

    private static boolean hasReplaceableNull(Struct struct) {
        for (Field field : struct.schema().fields()) {
            boolean isCandidate = Nulls.isDataWithDefault(field.schema());

            if (isCandidate || field.schema().type() == Schema.Type.STRUCT) {
                Object value = struct.getWithoutDefault(field.name());

                if (value instanceof Struct nested ? hasReplaceableNull(nested) : value == null && isCandidate) {
                    return true;
                }
            }
        }
        return false;
    }
}
