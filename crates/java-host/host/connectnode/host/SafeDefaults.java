package connectnode.host;

import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.Set;
import java.util.function.Function;
import java.util.function.UnaryOperator;
import java.util.stream.Collectors;

import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.ConnectRecord;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.header.Headers;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.storage.Converter;
import org.apache.kafka.connect.storage.HeaderConverter;
import org.apache.kafka.connect.transforms.Transformation;

/**
 * Gives the Java classes that also exist in the worker the defaults that they have there, by wrapping them. A plugin
 * whose settings ask for Java's behaviour is left alone.
 */
final class SafeDefaults {
    static final String REPLACE_NULL = "replace.null.with.default";
    static final String STRICT = "strict";

    private static final String TRANSFORMS = "org.apache.kafka.connect.transforms.";
    private static final String JSON = "org.apache.kafka.connect.json.JsonConverter";
    private static final String SIMPLE_HEADER = "org.apache.kafka.connect.storage.SimpleHeaderConverter";
    private static final String UNWRAP = "io.debezium.transforms.ExtractNewRecordState";
    private static final String OUTBOX = "io.debezium.transforms.outbox.EventRouter";
    private static final Set<String> JDBC_SINKS =
        Set.of("io.confluent.connect.jdbc.sink.JdbcSinkTask", "io.aiven.connect.jdbc.sink.JdbcSinkTask");

    private static final String IGNORE_DEFAULT = "ignore.default.for.nullables";
    private static final String OPTIONAL_FOR_NULLABLES = "optional.for.nullables";

    private SafeDefaults() { }

    /** Returns null if the setting is absent. */
    static Boolean flag(Map<String, String> config, String name) {
        return (Boolean) ConfigDef.parseType(name, config.get(name), ConfigDef.Type.BOOLEAN);
    }

    static boolean flag(Map<String, String> config, String name, boolean otherwise) {
        return config.containsKey(name) ? flag(config, name) : otherwise;
    }

    /** Configures a transformation, and returns it or its wrapper. */
    static <R extends ConnectRecord<R>> Transformation<R> configure(Transformation<R> plugin, Map<String, String> config) {
        String name = plugin.getClass().getName();

        // Kafka 4 ignores these names, and would pass on the fields that they exclude.
        if (name.startsWith(TRANSFORMS + "ReplaceField$")) {
            rename(config, "blacklist", "exclude");
            rename(config, "whitelist", "include");
        }
        plugin.configure(new HashMap<>(config));

        boolean isKafkas = name.startsWith(TRANSFORMS);
        if (!isKafkas && !name.equals(UNWRAP) && !name.equals(OUTBOX)) {
            return plugin;
        }

        UnaryOperator<R> apply = plugin::apply;
        // Flatten and EventRouter do not know the setting, so `false` needs the wrapper too.
        if ((!isKafkas || name.endsWith("$Value")) && !flag(config, REPLACE_NULL, false)) {
            String outboxKey = config.getOrDefault("table.field.event.key", "aggregateid").trim();
            Set<String> keyFields = name.equals(OUTBOX) ? Set.of(outboxKey) : Set.of();
            apply = record -> NullKeepingStruct.during(plugin, record, keyFields);
        }

        if (isKafkas && flag(config, STRICT, true)) {
            RecordPart part = name.endsWith("$Key") ? RecordPart.KEY : RecordPart.VALUE;

            apply = switch (name.substring(TRANSFORMS.length())) {
                case "Cast$Key", "Cast$Value" -> new SafeCast<>(apply, part, config);
                case "TimestampConverter$Key", "TimestampConverter$Value" -> new SafeTimestamps<>(apply, part, config);
                case "InsertHeader" -> insertHeader(config);
                default -> apply;
            };
        }

        return new Wrapper<>(apply);
    }

    private static void rename(Map<String, String> config, String alias, String setting) {
        String value = config.remove(alias);

        if (value != null) {
            config.putIfAbsent(setting, value);
        }
    }

    private static <R extends ConnectRecord<R>> UnaryOperator<R> insertHeader(Map<String, String> config) {
        String name = config.get("header").trim();
        SchemaAndValue literal = LosslessText.parse(config.get("value.literal").trim());

        return record -> {
            Headers headers = record.headers().duplicate().add(name, literal);

            return record.newRecord(record.topic(), record.kafkaPartition(), record.keySchema(), record.key(),
                record.valueSchema(), record.value(), record.timestamp(), headers);
        };
    }

    /** Wraps a configured converter. `factory` makes another instance of it with the given settings. */
    static Converter wrap(
            Converter plugin, Map<String, String> config, boolean isKey, Function<Map<String, String>, Converter> factory) {
        String name = plugin.getClass().getName();
        Map<String, String> writing = new HashMap<>(config);

        if (!isKey) {
            writing.putAll(nullKeepingSettings(name, config));
            writing.putAll(config);
        }

        boolean keepsNulls = !writing.equals(config);
        JsonCheck check = name.equals(JSON) ? new JsonCheck(config, keepsNulls) : null;

        if (!keepsNulls && check == null) {
            return plugin;
        }
        return new SafeConverter(plugin, check, keepsNulls ? () -> factory.apply(writing) : null);
    }

    /** Returns the settings with which a converter writes null as null. */
    private static Map<String, String> nullKeepingSettings(String name, Map<String, String> config) {
        return switch (name) {
            case JSON -> Map.of(REPLACE_NULL, "false");
            case "io.confluent.connect.avro.AvroConverter", "io.confluent.connect.json.JsonSchemaConverter" ->
                Map.of(IGNORE_DEFAULT, "true");
            case "io.confluent.connect.protobuf.ProtobufConverter" -> {
                boolean hasWrappers = flag(config, "wrapper.for.nullables", false);
                // A schema that is only looked up must stay the same as the one that somebody else has registered.
                boolean registers = flag(config, "auto.register.schemas", true);
                boolean hasLabels = flag(config, OPTIONAL_FOR_NULLABLES, registers && !hasWrappers);

                yield hasLabels || hasWrappers
                    ? Map.of(IGNORE_DEFAULT, "true", OPTIONAL_FOR_NULLABLES, String.valueOf(hasLabels))
                    : Map.of();
            }
            default -> Map.of();
        };
    }

    /** Like {@link #wrap}, for headers. */
    static HeaderConverter wrapForHeaders(
            HeaderConverter plugin, Map<String, String> config, Function<Map<String, String>, Converter> factory) {
        return switch (plugin.getClass().getName()) {
            case SIMPLE_HEADER -> flag(config, STRICT, true) ? new SafeHeaderConverter.Text() : plugin;
            case JSON -> new SafeHeaderConverter.Json(wrap((Converter) plugin, config, false, factory));
            default -> plugin;
        };
    }

    /** Returns what a sink task gets instead of each record. */
    static UnaryOperator<SinkRecord> forSink(String taskClass, Map<String, String> config) {
        if (!JDBC_SINKS.contains(taskClass) || flag(config, REPLACE_NULL, false)) {
            return UnaryOperator.identity();
        }

        String[] names = config.getOrDefault("pk.fields", "").split(",");
        Set<String> keyFields = Arrays.stream(names).map(String::trim).collect(Collectors.toSet());

        return record -> NullKeepingStruct.in(record, keyFields::contains);
    }

    /** The chain configures and closes the wrapped plugin itself. */
    private record Wrapper<R extends ConnectRecord<R>>(UnaryOperator<R> function) implements Transformation<R> {
        @Override
        public R apply(R record) {
            return function.apply(record);
        }

        @Override
        public ConfigDef config() {
            return new ConfigDef();
        }

        @Override
        public void configure(Map<String, ?> config) { }

        @Override
        public void close() { }
    }
}
