package probe;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

import org.apache.kafka.common.MetricName;
import org.apache.kafka.common.config.Config;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.config.ConfigValue;
import org.apache.kafka.common.metrics.Gauge;
import org.apache.kafka.common.metrics.PluginMetrics;
import org.apache.kafka.connect.connector.ConnectorContext;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.source.ConnectorTransactionBoundaries;
import org.apache.kafka.connect.source.ExactlyOnceSupport;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.source.SourceConnectorContext;

/**
 * Counts, see {@link ProbeSourceTask}. It knows the class of its tasks when it has started, as one that chooses it by
 * its settings. `asks` is what it asks its context for once it has said which tasks there are:
 * `reconfigure`, whereupon there is one more, or `raise`.
 */
public class ProbeSourceConnector extends SourceConnector {
    private final Journal journal = new Journal();
    private Map<String, String> config;
    private int asked;

    @Override
    public String version() {
        return Journal.version();
    }

    @Override
    public void initialize(ConnectorContext context) {
        super.initialize(context);
        journal.call("SourceConnector.initialize", context instanceof SourceConnectorContext);
    }

    @Override
    public void start(Map<String, String> props) {
        config = props;
        journal.open(props);
        journal.call("SourceConnector.start", ProcessHandle.current().pid(), version());
        Map<String, Object> offset = context().offsetStorageReader().offset(ProbeSourceTask.partition(props));
        journal.write("offset in SourceConnector.start " + offset);
        PluginMetrics metrics = context().pluginMetrics();
        MetricName name = metrics.metricName("probe-depth", "How deep it is.", new LinkedHashMap<>());
        metrics.addMetric(name, (Gauge<Integer>) (ignored, now) -> 4711);
    }

    @Override
    public Class<? extends Task> taskClass() {
        if (config == null) throw new IllegalStateException("it has not started");
        return config.containsKey("kafka3") ? Kafka3Tasks.Source.class : ProbeSourceTask.class;
    }

    @Override
    public List<Map<String, String>> taskConfigs(int maxTasks) {
        journal.call("SourceConnector.taskConfigs", maxTasks);
        String asks = config.getOrDefault("asks", "");
        int count = asks.equals("reconfigure") && asked > 0 ? 2 : 1;
        if (asked++ == 0 && !asks.isEmpty()) new Thread(() -> ask(asks), "probe").start();
        List<Map<String, String>> configs = new ArrayList<>();
        for (int task = 0; task < Math.min(count, maxTasks); task++) {
            Map<String, String> props = new HashMap<>(config);
            props.put("number", Integer.toString(task));
            configs.add(props);
        }
        return configs;
    }

    private void ask(String what) {
        if (what.equals("raise")) {
            context().raiseError(new IllegalStateException("raised on purpose"));
        } else {
            context().requestTaskReconfiguration();
        }
    }

    @Override
    public void stop() {
        journal.call("SourceConnector.stop");
    }

    @Override
    public ConfigDef config() {
        return Settings.ofConnectors();
    }

    /** `depth` has to be even, which no definition can say. */
    @Override
    public Config validate(Map<String, String> props) {
        journal.open(props);
        journal.call("SourceConnector.validate");
        Config config = super.validate(props);
        for (ConfigValue value : config.configValues()) {
            if (value.name().equals("depth") && value.value() instanceof Integer depth && depth % 2 == 1) {
                value.addErrorMessage("an odd depth");
            }
        }
        return config;
    }

    @Override
    public ExactlyOnceSupport exactlyOnceSupport(Map<String, String> props) {
        journal.open(props);
        journal.call("SourceConnector.exactlyOnceSupport");
        return ExactlyOnceSupport.SUPPORTED;
    }

    @Override
    public ConnectorTransactionBoundaries canDefineTransactionBoundaries(Map<String, String> props) {
        journal.open(props);
        journal.call("SourceConnector.canDefineTransactionBoundaries");
        return ConnectorTransactionBoundaries.SUPPORTED;
    }

    @Override
    public boolean alterOffsets(Map<String, String> props, Map<Map<String, ?>, Map<String, ?>> offsets) {
        journal.open(props);
        journal.call("SourceConnector.alterOffsets", offsets);
        return true;
    }

    @Override
    protected SourceConnectorContext context() {
        return (SourceConnectorContext) context;
    }
}
