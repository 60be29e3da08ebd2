package connectnode.host;

import java.lang.management.ManagementFactory;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.TreeSet;
import java.util.regex.Pattern;
import java.util.stream.Stream;

import javax.management.Attribute;
import javax.management.JMException;
import javax.management.MBeanAttributeInfo;
import javax.management.MBeanServer;
import javax.management.ObjectName;
import javax.management.openmbean.CompositeData;
import javax.management.openmbean.TabularData;

/**
 * Responds to the worker's requests for metrics. Plugins' beans always appear under the names that Prometheus' JMX
 * exporter gives them without rules: the domain, the first property and the attribute make the name, and the other
 * properties are labels.
 */
final class Metrics {
    /** What the JVM publishes about itself. */
    private static final Pattern DOMAINS_OF_JVM =
        Pattern.compile("(java|javax|jdk|sun|com\\.sun)\\..*|JMImplementation");
    private static final Pattern NOT_IN_NAMES = Pattern.compile("[^a-zA-Z0-9]+");

    private Metrics() { }

    static Out respond(int request) {
        ExporterScrapes.INSTANCE.start();
        String beans = read();
        String jvm = JvmMetrics.read();

        return new Out().begin(Kind.METRICS).i32(request).text(beans).text(jvm).text(ExporterScrapes.INSTANCE.await());
    }

    /** Samples of one name stand together, as Prometheus wants to have them. */
    private static String read() {
        MBeanServer server = ManagementFactory.getPlatformMBeanServer();
        TreeSet<String> samples = new TreeSet<>();
        for (ObjectName bean : server.queryNames(null, null)) {
            if (!DOMAINS_OF_JVM.matcher(bean.getDomain()).matches()) {
                read(server, bean, samples);
            }
        }
        StringBuilder text = new StringBuilder();
        samples.forEach(sample -> text.append(sample).append('\n'));
        return text.toString();
    }

    private static void read(MBeanServer server, ObjectName bean, TreeSet<String> samples) {
        try {
            String[] names = Stream.of(server.getMBeanInfo(bean).getAttributes())
                .filter(MBeanAttributeInfo::isReadable).map(MBeanAttributeInfo::getName).toArray(String[]::new);
            Map<String, String> properties = properties(bean);
            Iterator<String> values = properties.values().iterator();
            String name = bean.getDomain() + "_" + values.next() + "_";
            String labels = labels(properties);
            for (Attribute attribute : server.getAttributes(bean, names).asList()) {
                String value = value(attribute.getValue());
                if (value != null) {
                    samples.add(validName(name + attribute.getName()) + labels + " " + value);
                } else if (attribute.getValue() instanceof TabularData map) {
                    read(map, validName(name + attribute.getName()), properties, samples);
                }
            }
        } catch (JMException | RuntimeException | LinkageError error) {
            // The bean has just gone, or its plug-in fails to read it. The others count.
        }
    }

    /** A map, as JMX has it. Each entry is a sample, with its key as a label. */
    private static void read(TabularData map, String name, Map<String, String> properties, TreeSet<String> samples) {
        for (Object row : map.values()) {
            CompositeData entry = (CompositeData) row;
            String value = entry.containsKey("key") && entry.containsKey("value") ? value(entry.get("value")) : null;
            if (value != null) {
                Map<String, String> labels = new LinkedHashMap<>(properties);
                labels.put("key", String.valueOf(entry.get("key")));
                samples.add(name + labels(labels) + " " + value);
            }
        }
    }

    /** The properties of a name in their order, which JMX only keeps in its text. */
    private static Map<String, String> properties(ObjectName bean) {
        Map<String, String> properties = new LinkedHashMap<>();
        String text = bean.getKeyPropertyListString();
        for (int at = 0; at < text.length(); ) {
            String key = text.substring(at, text.indexOf('=', at));
            String value = bean.getKeyProperty(key);
            properties.put(key, value.startsWith("\"") ? ObjectName.unquote(value) : value);
            at += key.length() + value.length() + 2;
        }
        return properties;
    }

    private static String labels(Map<String, String> properties) {
        StringBuilder labels = new StringBuilder();
        properties.entrySet().stream().skip(1).forEach(property -> labels.append(labels.isEmpty() ? "{" : ",")
            .append(validName(property.getKey())).append("=\"").append(escaped(property.getValue())).append('"'));
        return labels.isEmpty() ? "" : labels.append('}').toString();
    }

    private static String validName(String text) {
        String name = NOT_IN_NAMES.matcher(text).replaceAll("_");
        return Character.isDigit(name.charAt(0)) ? "_" + name : name;
    }

    private static String escaped(String text) {
        return text.replace("\\", "\\\\").replace("\"", "\\\"").replace("\n", "\\n");
    }

    /** Null: the value is no number. */
    private static String value(Object value) {
        if (value instanceof Boolean flag) {
            return flag ? "1" : "0";
        }
        if (value instanceof Double || value instanceof Float) {
            return value.toString().replace("Infinity", "Inf");
        }
        return value instanceof Number ? value.toString() : null;
    }
}
