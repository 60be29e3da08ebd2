package connectnode.host;

import java.io.IOException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;

import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import com.fasterxml.jackson.core.json.JsonReadFeature;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.json.JsonMapper;
import org.apache.kafka.connect.data.Date;
import org.apache.kafka.connect.data.Decimal;
import org.apache.kafka.connect.data.Field;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.data.Time;
import org.apache.kafka.connect.data.Timestamp;
import org.apache.kafka.connect.errors.DataException;

/**
 * Compares what Kafka's JSON converter has read with the JSON. It restores the nulls that are data, and rejects values
 * that have changed, by the rules of `plugins/converters/src/json_strict.rs`.
 */
final class JsonCheck {
    private static final Set<String> NOT_FINITE = Set.of("NaN", "Infinity", "-Infinity");

    private final boolean keepsNulls;
    private final boolean isStrict;
    private final boolean hasEnvelope;

    /** Holds the mapper, so that a source, which never reads, does not initialize it. */
    private static final class Jackson {
        static final JsonMapper MAPPER = JsonMapper.builder()
            .enable(JsonReadFeature.ALLOW_LEADING_ZEROS_FOR_NUMBERS)
            .enable(DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS)
            .build();
    }

    JsonCheck(Map<String, String> config, boolean keepsNulls) {
        this.keepsNulls = keepsNulls;
        isStrict = SafeDefaults.flag(config, SafeDefaults.STRICT, true);
        hasEnvelope =
            SafeDefaults.flag(config, "schemas.enable", true) && config.getOrDefault("schema.content", "").isBlank();
    }

    SchemaAndValue compare(byte[] bytes, SchemaAndValue data) {
        if (!isStrict && (!keepsNulls || data.schema() == null)) {
            return data;
        }

        try (JsonParser parser = Jackson.MAPPER.createParser(bytes)) {
            if (data.schema() == null) {
                checkNumbers(parser);
                return data;
            }
            return new SchemaAndValue(data.schema(), restore(data.schema(), data.value(), payload(parser)));
        } catch (IOException error) {
            throw new DataException("The record is not valid JSON", error);
        }
    }

    /** Checks JSON without a schema, whose numbers become INT64 and FLOAT64. */
    private static void checkNumbers(JsonParser parser) throws IOException {
        do {
            JsonToken token = parser.nextToken();

            if (token == JsonToken.VALUE_NUMBER_INT && parser.getNumberType() == JsonParser.NumberType.BIG_INTEGER
                    || token == JsonToken.VALUE_NUMBER_FLOAT && Double.isInfinite(parser.getDoubleValue())) {
                throw misfit("A JSON number does not fit in 64 bits");
            }
        } while (!parser.getParsingContext().inRoot());
    }

    private JsonNode payload(JsonParser parser) throws IOException {
        if (!hasEnvelope) {
            return Jackson.MAPPER.readTree(parser);
        }

        JsonNode payload = null;
        parser.nextToken();
        for (String name = parser.nextFieldName(); name != null; name = parser.nextFieldName()) {
            parser.nextToken();

            if (name.equals("payload")) {
                payload = Jackson.MAPPER.readTree(parser);
            } else {
                parser.skipChildren();
            }
        }
        return payload;
    }

    /** Returns the corrected value. Containers are corrected in place. `json` is null for an absent field. */
    private Object restore(Schema schema, Object value, JsonNode json) {
        if (json == null || json.isNull()) {
            return json != null && keepsNulls && Nulls.isDataWithDefault(schema) ? null : value;
        }

        if (isStrict && json.isTextual() && NOT_FINITE.contains(json.textValue())) {
            if (value instanceof Float) {
                return Float.valueOf(json.textValue());
            } else if (value instanceof Double) {
                return Double.valueOf(json.textValue());
            }
        }
        if (isStrict && !fits(schema, json)) {
            throw misfit("A JSON value is not a valid " + schema.type());
        }

        if (value instanceof Struct struct) {
            restoreFields(struct, json);
        } else if (value instanceof List<?> list && json.isArray()) {
            restoreElements(schema.valueSchema(), list, json);
        } else if (value instanceof Map<?, ?> map) {
            restoreEntries(schema, map, json);
        }
        return value;
    }

    private void restoreFields(Struct struct, JsonNode json) {
        for (Field field : struct.schema().fields()) {
            Object value = struct.getWithoutDefault(field.name());
            Object restored = restore(field.schema(), value, json.get(field.name()));

            if (restored != value) {
                struct.put(field, restored);
            }
        }
    }

    @SuppressWarnings("unchecked")
    private void restoreElements(Schema schema, List<?> list, JsonNode json) {
        for (int index = 0; index < list.size(); index++) {
            ((List<Object>) list).set(index, restore(schema, list.get(index), json.get(index)));
        }
    }

    /** A map is an object, or an array of pairs. The entries are matched by the text of their keys. */
    @SuppressWarnings("unchecked")
    private void restoreEntries(Schema schema, Map<?, ?> map, JsonNode json) {
        Map<String, JsonNode> pairs = new HashMap<>();

        if (json.isArray()) {
            for (JsonNode pair : json) {
                restore(schema.keySchema(), null, pair.get(0));
                pairs.put(pair.get(0).asText(), pair.get(1));
            }
        }

        ((Map<Object, Object>) map).replaceAll((key, value) -> {
            String name = String.valueOf(key);
            return restore(schema.valueSchema(), value, json.isArray() ? pairs.get(name) : json.get(name));
        });
    }

    private static boolean fits(Schema schema, JsonNode json) {
        String name = schema.name() == null ? "" : schema.name();

        return switch (name) {
            case Decimal.LOGICAL_NAME, Date.LOGICAL_NAME, Time.LOGICAL_NAME -> true;
            case Timestamp.LOGICAL_NAME -> json.canConvertToLong();
            default -> switch (schema.type()) {
                case BOOLEAN -> json.isBoolean();
                case INT8 -> isInteger(json, Byte.MIN_VALUE, Byte.MAX_VALUE);
                case INT16 -> isInteger(json, Short.MIN_VALUE, Short.MAX_VALUE);
                case INT32 -> isInteger(json, Integer.MIN_VALUE, Integer.MAX_VALUE);
                case INT64 -> isInteger(json, Long.MIN_VALUE, Long.MAX_VALUE);
                case FLOAT32 -> json.isNumber() && Float.isFinite(json.floatValue());
                case FLOAT64 -> json.isNumber() && Double.isFinite(json.doubleValue());
                case STRING, BYTES -> json.isTextual();
                case ARRAY -> json.isArray();
                case MAP, STRUCT -> true;
            };
        };
    }

    private static boolean isInteger(JsonNode json, long min, long max) {
        try {
            long number = json.isInt() || json.isLong() ? json.longValue() : json.decimalValue().longValueExact();
            return json.isNumber() && number >= min && number <= max;
        } catch (ArithmeticException inexact) {
            return false;
        }
    }

    /** The message omits the value, which may be confidential. */
    private static DataException misfit(String cause) {
        return new DataException(cause + "; correct the record, or set strict=false to change it as Kafka Connect does");
    }
}
