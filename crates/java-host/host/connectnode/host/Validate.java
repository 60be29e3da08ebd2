package connectnode.host;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;

import org.apache.kafka.common.config.Config;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.common.config.ConfigValue;
import org.apache.kafka.common.config.types.Password;
import org.apache.kafka.connect.connector.Connector;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.source.SourceConnector;
import org.apache.kafka.connect.storage.Converter;
import org.apache.kafka.connect.storage.HeaderConverter;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** Asks fresh plug-ins what they say to a configuration. Some connectors connect to their database for it. */
final class Validate {
    private static final Logger LOG = LoggerFactory.getLogger(Validate.class);

    private Validate() { }

    /** As JSON, which has an `error` in the place of each answer that a plug-in did not have. */
    static String answer(Loaders loaders, Settings about) {
        if (about.has("class")) {
            return Json.write(answer(loaders, about, ""));
        }
        List<Object> links = new ArrayList<>();
        for (int i = 0; about.has("links." + i + ".class"); i++) {
            links.add(answer(loaders, about, "links." + i + "."));
        }
        return Json.write(Map.of("links", links));
    }

    private static Map<String, Object> answer(Loaders loaders, Settings about, String prefix) {
        Map<String, Object> answer = new LinkedHashMap<>();
        try {
            Plugin<Object> plugin = loaders.make(about, prefix, Object.class);
            ClassLoader before = Loaders.enter(plugin.loader());
            try {
                Map<String, String> config = about.below(prefix + "config.");
                if (plugin.get() instanceof Connector connector) {
                    ask(connector, DebeziumTrustStore.convert(connector, config), answer);
                } else {
                    askLink(plugin, config, answer);
                }
            } finally {
                Loaders.leave(before);
            }
        } catch (Throwable error) {
            Failure.haltIfBroken(error);
            answer.clear();
            answer.put("error", error(error));
        }
        return answer;
    }

    /** A converter, transformation or predicate has a definition, and no word beside it. */
    private static void askLink(Plugin<?> link, Map<String, String> config, Map<String, Object> answer)
            throws Exception {
        try {
            ConfigDef def = Description.definition(link.get());
            answer.put("values", values(def.validate(config), def));
        } finally {
            // Kafka's worker closes no transformation or predicate that was never configured.
            if (link.get() instanceof Converter || link.get() instanceof HeaderConverter) {
                link.close();
            }
        }
    }

    private static void ask(Connector connector, Map<String, String> config, Map<String, Object> answer) {
        Config checked = connector.validate(config);
        ConfigDef def = connector.config();
        if (checked == null || def == null) {
            throw new ConnectException((checked == null ? "validate" : "config") + " returned null");
        }
        answer.put("values", values(checked.configValues(), def));
        if (connector instanceof SourceConnector source) {
            answer.put("exactly_once_support", nameOf("exactlyOnceSupport", () -> source.exactlyOnceSupport(config)));
            answer.put("can_define_transaction_boundaries",
                nameOf("canDefineTransactionBoundaries", () -> source.canDefineTransactionBoundaries(config)));
        }
    }

    private static List<Object> values(List<ConfigValue> checked, ConfigDef def) {
        List<Object> values = new ArrayList<>();
        for (ConfigValue value : checked) {
            ConfigDef.ConfigKey key = def.configKeys().get(value.name());
            values.add(value(value, key == null ? null : key.type));
        }
        return values;
    }

    private static Map<String, Object> value(ConfigValue value, ConfigDef.Type type) {
        Map<String, Object> about = new LinkedHashMap<>();
        about.put("name", value.name());
        about.put("value", text(value.value(), type));
        // Of a list each recommended value is a single one.
        ConfigDef.Type single = type == ConfigDef.Type.LIST ? ConfigDef.Type.STRING : type;
        about.put("recommended_values", value.recommendedValues().stream().map(one -> text(one, single)).toList());
        about.put("errors", value.errorMessages());
        about.put("visible", value.visible());
        return about;
    }

    /** As Kafka Connect shows it. A secret is hidden, also where the connector has it as a mere text. */
    private static String text(Object value, ConfigDef.Type type) {
        if (value == null) {
            return null;
        }
        if (type == ConfigDef.Type.PASSWORD) {
            return Password.HIDDEN;
        }
        try {
            return ConfigDef.convertToString(value, type);
        } catch (ClassCastException error) {
            // The connector has put in a value of another type than that of the setting.
            return value.toString();
        }
    }

    /** Not to know counts as null, which is what a connector answers that does not know it either. */
    private static String nameOf(String question, Supplier<Enum<?>> answer) {
        try {
            Enum<?> value = answer.get();
            return value == null ? null : value.name();
        } catch (RuntimeException | LinkageError error) {
            LOG.debug("{} failed", question, error);
            return null;
        }
    }

    private static Map<String, Object> error(Throwable error) {
        Map<String, Object> about = new LinkedHashMap<>();
        about.put("class", error.getClass().getName());
        about.put("message", error.getMessage());
        about.put("trace", Failure.trace(error));
        return about;
    }
}
