package connectnode.host;

import java.math.BigDecimal;
import java.util.Arrays;
import java.util.Date;
import java.util.List;
import java.util.Map;
import java.util.function.UnaryOperator;

import org.apache.kafka.connect.connector.ConnectRecord;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.errors.DataException;

/** Rejects the results of Kafka's `Cast` that have changed a value, by the rules of `plugins/transforms/src/cast.rs`. */
final class SafeCast<R extends ConnectRecord<R>> implements UnaryOperator<R> {
    private final UnaryOperator<R> cast;
    private final RecordPart part;
    private final List<String> fields;

    SafeCast(UnaryOperator<R> cast, RecordPart part, Map<String, String> config) {
        this.cast = cast;
        this.part = part;
        fields = Arrays.stream(config.get("spec").split(","))
            .map(entry -> entry.trim().split(":"))
            .map(entry -> entry.length == 2 ? entry[0].trim() : "")
            .toList();
    }

    @Override
    public R apply(R record) {
        R result = cast.apply(record);

        for (String field : fields) {
            SchemaAndValue before = part.get(record, field);
            SchemaAndValue after = part.get(result, field);

            if (after.value() instanceof String && LosslessText.losesDate(before.schema(), before.value())) {
                result = part.with(result, field, LosslessText.format(before.schema(), before.value()));
            }

            boolean hasSchemas = before.schema() != null && after.schema() != null;
            if (!isLossless(before.schema(), before.value(), after.value())
                    || hasSchemas && !isLossless(before.schema(), before.schema().defaultValue(), after.schema().defaultValue())) {
                throw new DataException("The cast would change " + (field.isEmpty() ? "the value" : "the field " + field)
                    + "; use another type, or set strict=false to cast as Kafka Connect does");
            }
        }
        return result;
    }

    private static boolean isLossless(Schema schema, Object before, Object after) {
        if (before instanceof String text) {
            return after instanceof Boolean flag
                ? flag || text.equalsIgnoreCase("false")
                : !isInfinite(after) || text.contains("Infinity");
        }

        if (before instanceof Date date) {
            boolean isDays = org.apache.kafka.connect.data.Date.LOGICAL_NAME.equals(schema.name());
            return isLossless(schema, date.getTime() / (isDays ? Data.DAY_MILLIS : 1), after);
        }

        if (!(before instanceof Number number)) {
            return true;
        }
        if (after instanceof Boolean flag) {
            return flag || number.doubleValue() == 0;
        }
        return !(after instanceof Number result) || keepsWholePart(number, result);
    }

    private static boolean keepsWholePart(Number before, Number after) {
        if (isFloat(after)) {
            return isFloat(before) || before instanceof BigDecimal
                ? !isInfinite(after) || isInfinite(before)
                : exact(before).compareTo(exact(after)) == 0;
        }

        // This also rejects NaN, and keeps a huge exponent from being expanded.
        if (!(Math.abs(before.doubleValue()) < 1e19)) {
            return false;
        }
        return Math.abs(before.doubleValue()) < 1 || exact(before).toBigInteger().equals(exact(after).toBigInteger());
    }

    private static BigDecimal exact(Number number) {
        if (number instanceof BigDecimal decimal) {
            return decimal;
        }
        return isFloat(number) ? new BigDecimal(number.doubleValue()) : BigDecimal.valueOf(number.longValue());
    }

    private static boolean isFloat(Object value) {
        return value instanceof Float || value instanceof Double;
    }

    private static boolean isInfinite(Object value) {
        return isFloat(value) && Double.isInfinite(((Number) value).doubleValue());
    }
}
