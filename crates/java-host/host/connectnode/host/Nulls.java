package connectnode.host;

import java.util.Collection;
import java.util.Map;

import org.apache.kafka.connect.data.Field;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.Struct;

/** Decides which nulls are data, by the rule of `plugins/converters/src/nulls.rs`. */
final class Nulls {
    private Nulls() { }

    /** Whether Java would replace a null with this schema, although it is data. */
    static boolean isDataWithDefault(Schema schema) {
        return schema.defaultValue() != null && schema.isOptional() && !isSnapshotMarker(schema);
    }

    private static boolean isSnapshotMarker(Schema schema) {
        return "io.debezium.data.Enum".equals(schema.name())
            && schema.parameters() != null
            && schema.parameters().getOrDefault("allowed", "").contains(",last,false");
    }

    /** Applies the defaults to the nulls that are not data. Structs are changed in place, which their `get` hides. */
    static Object fillDefaults(Schema schema, Object value) {
        if (schema == null) {
            return value;
        }
        if (value == null) {
            return isDataWithDefault(schema) ? null : schema.defaultValue();
        }

        if (value instanceof Struct struct) {
            fillFields(struct);
        } else if (schema.type() == Schema.Type.ARRAY && value instanceof Collection<?> elements) {
            fillElements(schema.valueSchema(), elements);
        } else if (schema.type() == Schema.Type.MAP && value instanceof Map<?, ?> map) {
            fillElements(schema.valueSchema(), map.values());
        }
        return value;
    }

    private static void fillFields(Struct struct) {
        for (Field field : struct.schema().fields()) {
            if (field.schema().type().isPrimitive() && field.schema().defaultValue() == null) {
                continue;
            }

            Object value = struct.getWithoutDefault(field.name());
            Object filled = fillDefaults(field.schema(), value);
            if (filled != value) {
                struct.put(field, filled);
            }
        }
    }

    private static void fillElements(Schema schema, Collection<?> elements) {
        if (schema != null && !schema.type().isPrimitive()) {
            elements.forEach(element -> fillDefaults(schema, element));
        }
    }
}
