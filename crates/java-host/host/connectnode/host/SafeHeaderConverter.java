package connectnode.host;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Map;

import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.storage.Converter;
import org.apache.kafka.connect.storage.HeaderConverter;

/** Stands in for one of Kafka's header converters, which the chain configures and closes itself. */
abstract class SafeHeaderConverter implements HeaderConverter {
    @Override
    public ConfigDef config() {
        return new ConfigDef();
    }

    @Override
    public void configure(Map<String, ?> config) { }

    @Override
    public void close() { }

    /** For `SimpleHeaderConverter`. */
    static final class Text extends SafeHeaderConverter {
        @Override
        public SchemaAndValue toConnectHeader(String topic, String key, byte[] bytes) {
            return bytes == null ? SchemaAndValue.NULL : LosslessText.parse(new String(bytes, UTF_8));
        }

        @Override
        public byte[] fromConnectHeader(String topic, String key, Schema schema, Object value) {
            return value == null ? null : LosslessText.format(schema, value).getBytes(UTF_8);
        }
    }

    /** For `JsonConverter`. */
    static final class Json extends SafeHeaderConverter {
        private final Converter converter;

        Json(Converter converter) {
            this.converter = converter;
        }

        @Override
        public SchemaAndValue toConnectHeader(String topic, String key, byte[] bytes) {
            return converter.toConnectData(topic, bytes);
        }

        @Override
        public byte[] fromConnectHeader(String topic, String key, Schema schema, Object value) {
            return converter.fromConnectData(topic, schema, value);
        }
    }
}
