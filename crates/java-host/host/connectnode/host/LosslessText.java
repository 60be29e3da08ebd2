package connectnode.host;

import java.util.Date;

import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.data.Values;

/** Converts between strings and values like {@link Values}, except where that would change them. */
final class LosslessText {
    private LosslessText() { }

    /** Returns a string unless the inferred value is formatted as exactly this text again. */
    static SchemaAndValue parse(String text) {
        try {
            SchemaAndValue inferred = Values.parseString(text);

            if (text.equals(Values.convertToString(inferred.schema(), inferred.value()))) {
                return inferred;
            }
        } catch (RuntimeException notInferable) {
            // Kafka's header converter also falls back to a string.
        }
        return new SchemaAndValue(Schema.STRING_SCHEMA, text);
    }

    /** Keeps the nulls in a struct, and the date of an instant before 1970. */
    static String format(Schema schema, Object value) {
        if (!losesDate(schema, value)) {
            return Values.convertToString(schema, NullKeepingStruct.of(value, field -> false));
        }

        Date date = (Date) value;
        long sameKindOfInstant = Data.DAY_MILLIS + Math.floorMod(date.getTime(), Data.DAY_MILLIS);

        return Values.dateFormatFor(new Date(sameKindOfInstant)).format(date);
    }

    /** Whether Java would take this date or timestamp for a time of day. */
    static boolean losesDate(Schema schema, Object value) {
        boolean isDate = schema != null && org.apache.kafka.connect.data.Date.LOGICAL_NAME.equals(schema.name());

        return value instanceof Date date && (date.getTime() < 0 || isDate && date.getTime() == 0);
    }
}
