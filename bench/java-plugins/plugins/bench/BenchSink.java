package bench;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.Collection;
import java.util.List;
import java.util.Map;

import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.config.ConfigDef.Importance;
import org.apache.kafka.common.config.ConfigDef.Type;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.sink.SinkConnector;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.sink.SinkTask;

/** Counts records and their bytes. The file `report` gets a line when half of `count` are there, and one for all. */
public class BenchSink extends SinkConnector {
    private Map<String, String> config;

    @Override
    public String version() {
        return "1.0";
    }

    @Override
    public void start(Map<String, String> props) {
        config = props;
    }

    @Override
    public Class<? extends Task> taskClass() {
        return SinkOfRecords.class;
    }

    @Override
    public List<Map<String, String>> taskConfigs(int maxTasks) {
        return List.of(config);
    }

    @Override
    public void stop() { }

    @Override
    public ConfigDef config() {
        return new ConfigDef()
            .define("count", Type.LONG, Importance.HIGH, "How many records are waited for.")
            .define("report", Type.STRING, Importance.HIGH, "The file that says that they are there.");
    }

    public static class SinkOfRecords extends SinkTask {
        private Path report;
        private long count;
        private long seen;
        private long bytes;

        @Override
        public String version() {
            return "1.0";
        }

        @Override
        public void start(Map<String, String> props) {
            report = Path.of(props.get("report"));
            count = Long.parseLong(props.get("count"));
        }

        @Override
        public void put(Collection<SinkRecord> records) {
            long before = seen;
            bytes += bytesOf(records);
            seen += records.size();
            for (long mark : new long[] {count / 2, count}) {
                if (before < mark && seen >= mark) write(seen + " " + bytes + "\n");
            }
        }

        /** Java compiles `put` anew at the first report, which begins the second half. This loop is spared that. */
        private static long bytesOf(Collection<SinkRecord> records) {
            long bytes = 0;
            for (SinkRecord record : records) bytes += ((String) record.value()).length();
            return bytes;
        }

        private void write(String line) {
            try {
                Files.writeString(report, line, StandardOpenOption.CREATE, StandardOpenOption.APPEND);
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }

        @Override
        public void stop() { }
    }
}
