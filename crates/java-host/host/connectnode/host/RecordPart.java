package connectnode.host;

import java.util.LinkedHashMap;
import java.util.Map;

import org.apache.kafka.connect.connector.ConnectRecord;
import org.apache.kafka.connect.data.Field;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.data.Struct;

/** Reads and replaces the key or value of a record, or one of its fields. An empty field name means all of it. */
enum RecordPart {
    KEY,
    VALUE;

    /** Does not apply defaults. A field that does not exist is null. */
    SchemaAndValue get(ConnectRecord<?> record, String name) {
        Schema schema = this == KEY ? record.keySchema() : record.valueSchema();
        Object data = this == KEY ? record.key() : record.value();

        if (name.isEmpty()) {
            return new SchemaAndValue(schema, data);
        }
        if (data instanceof Struct struct && struct.schema().field(name) != null) {
            return new SchemaAndValue(struct.schema().field(name).schema(), struct.getWithoutDefault(name));
        }
        return data instanceof Map<?, ?> map ? new SchemaAndValue(null, map.get(name)) : SchemaAndValue.NULL;
    }

    <R extends ConnectRecord<R>> R with(R record, Object data) {
        return record.newRecord(record.topic(), record.kafkaPartition(), record.keySchema(),
            this == KEY ? data : record.key(), record.valueSchema(), this == KEY ? record.value() : data,
            record.timestamp());
    }

    /** The field must exist. Its container is copied, because the connector may still use it. */
    <R extends ConnectRecord<R>> R with(R record, String name, Object value) {
        if (name.isEmpty()) {
            return with(record, value);
        }

        Object data = get(record, "").value();
        if (data instanceof Struct struct) {
            Struct copy = new Struct(struct.schema());

            for (Field field : struct.schema().fields()) {
                Object child = field.name().equals(name) ? value : struct.getWithoutDefault(field.name());
                if (child != null) {
                    copy.put(field, child);
                }
            }
            return with(record, copy);
        }

        Map<Object, Object> copy = new LinkedHashMap<>((Map<?, ?>) data);
        copy.put(name, value);
        return with(record, copy);
    }
}
