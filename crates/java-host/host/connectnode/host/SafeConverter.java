package connectnode.host;

import java.util.Map;
import java.util.function.Supplier;

import org.apache.kafka.common.header.Headers;
import org.apache.kafka.common.header.internals.RecordHeaders;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.storage.Converter;

/**
 * Wraps a configured converter so that it keeps nulls. The settings for that would also change how absent fields are
 * read, so only a second instance gets them, which writes.
 */
final class SafeConverter implements Converter {
    private final Converter plugin;
    /** Null unless the plugin is Kafka's JSON converter. */
    private final JsonCheck check;
    /** Null if the plugin itself writes. */
    private final Supplier<Converter> writerFactory;
    private Converter writer;

    SafeConverter(Converter plugin, JsonCheck check, Supplier<Converter> writerFactory) {
        this.plugin = plugin;
        this.check = check;
        this.writerFactory = writerFactory;
    }

    @Override
    public void configure(Map<String, ?> config, boolean isKey) { }

    @Override
    public byte[] fromConnectData(String topic, Schema schema, Object value) {
        return fromConnectData(topic, new RecordHeaders(), schema, value);
    }

    @Override
    public byte[] fromConnectData(String topic, Headers headers, Schema schema, Object value) {
        if (writerFactory == null) {
            return plugin.fromConnectData(topic, headers, schema, value);
        }
        if (writer == null) {
            writer = writerFactory.get();
        }

        // For the registry converters, a null record is a tombstone whatever its schema says.
        Object filled = value == null && check == null ? null : Nulls.fillDefaults(schema, value);
        return writer.fromConnectData(topic, headers, schema, filled);
    }

    @Override
    public SchemaAndValue toConnectData(String topic, byte[] bytes) {
        return toConnectData(topic, new RecordHeaders(), bytes);
    }

    @Override
    public SchemaAndValue toConnectData(String topic, Headers headers, byte[] bytes) {
        SchemaAndValue data = plugin.toConnectData(topic, headers, bytes);

        return check == null || bytes == null ? data : check.compare(bytes, data);
    }
}
