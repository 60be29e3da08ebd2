package probe;

import java.util.Collections;
import java.util.List;
import java.util.Map;

import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.ConnectorContext;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.sink.SinkConnector;
import org.apache.kafka.connect.sink.SinkConnectorContext;

/** Notes what it is given, see {@link ProbeSinkTask}. */
public class ProbeSinkConnector extends SinkConnector {
    private final Journal journal = new Journal();
    private Map<String, String> config;

    @Override
    public String version() {
        return Journal.version();
    }

    @Override
    public void initialize(ConnectorContext context) {
        super.initialize(context);
        journal.call("SinkConnector.initialize", context instanceof SinkConnectorContext);
    }

    @Override
    public void start(Map<String, String> props) {
        config = props;
        journal.open(props);
        journal.call("SinkConnector.start", ProcessHandle.current().pid());
    }

    @Override
    public Class<? extends Task> taskClass() {
        return config != null && config.containsKey("kafka3") ? Kafka3Tasks.Sink.class : ProbeSinkTask.class;
    }

    @Override
    public List<Map<String, String>> taskConfigs(int maxTasks) {
        journal.call("SinkConnector.taskConfigs", maxTasks);
        return Collections.nCopies(maxTasks, config);
    }

    @Override
    public void stop() {
        journal.call("SinkConnector.stop");
    }

    @Override
    public boolean alterOffsets(Map<String, String> props, Map<TopicPartition, Long> offsets) {
        journal.open(props);
        journal.call("SinkConnector.alterOffsets", offsets);
        return true;
    }

    @Override
    public ConfigDef config() {
        return Settings.ofConnectors();
    }
}
