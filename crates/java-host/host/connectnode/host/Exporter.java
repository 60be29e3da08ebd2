package connectnode.host;

import java.io.ByteArrayOutputStream;
import java.io.File;
import java.io.IOException;
import java.io.OutputStream;
import java.io.StringWriter;
import java.io.Writer;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.charset.StandardCharsets;
import java.util.Enumeration;
import java.util.List;
import java.util.Optional;
import java.util.zip.ZipEntry;
import java.util.zip.ZipFile;

/**
 * Runs the user's JAR of Prometheus' JMX exporter as a library. As an agent, it would need a port in every JVM, and
 * would exit the JVM if its configuration is invalid.
 */
final class Exporter {
    private final ClassLoader loader;
    private final List<String> entries;
    /** Versions before 1.0 contain another Prometheus client. */
    private final boolean hasSimpleClient;
    private boolean isRegistered;

    Exporter(File jar) throws IOException {
        try (ZipFile zip = new ZipFile(jar)) {
            entries = zip.stream().map(ZipEntry::getName).filter(name -> name.contains("io/prometheus/")).toList();
        }
        loader = new URLClassLoader(new URL[] {jar.toURI().toURL()}, ClassLoader.getPlatformClassLoader());
        hasSimpleClient = find("metrics/model/registry/PrometheusRegistry").isEmpty();
    }

    /** Returns what the agent would serve with this configuration, in the text format. */
    String scrape(File config) throws ReflectiveOperationException {
        Thread.currentThread().setContextClassLoader(loader);
        if (!isRegistered) {
            register(config);
        }

        return hasSimpleClient ? scrapeSimpleClient() : scrapeClient();
    }

    private void register(File config) throws ReflectiveOperationException {
        // The collector reloads the file when it changes.
        call(load("jmx/JmxCollector").getConstructor(File.class).newInstance(config), "register");
        isRegistered = true;

        if (hasSimpleClient) {
            load("client/hotspot/DefaultExports").getMethod("initialize").invoke(null);
        } else {
            call(load("metrics/instrumentation/jvm/JvmMetrics").getMethod("builder").invoke(null), "register");
        }

        String buildInfo = hasSimpleClient ? "jmx/BuildInfoCollector" : "jmx/BuildInfoMetrics";
        if (find(buildInfo).isPresent()) {
            call(load(buildInfo).getConstructor().newInstance(), "register");
        }
    }

    private String scrapeClient() throws ReflectiveOperationException {
        Object registry = load("metrics/model/registry/PrometheusRegistry").getField("defaultRegistry").get(null);
        Object snapshots = call(registry, "scrape");

        Object formats = load("metrics/expositionformats/ExpositionFormats").getMethod("init").invoke(null);
        Object writer = call(formats, "getPrometheusTextFormatWriter");
        ByteArrayOutputStream text = new ByteArrayOutputStream();
        writer.getClass().getMethod("write", OutputStream.class, snapshots.getClass()).invoke(writer, text, snapshots);
        return text.toString(StandardCharsets.UTF_8);
    }

    private String scrapeSimpleClient() throws ReflectiveOperationException {
        Object registry = load("client/CollectorRegistry").getField("defaultRegistry").get(null);
        Object samples = call(registry, "metricFamilySamples");

        StringWriter text = new StringWriter();
        load("client/exporter/common/TextFormat").getMethod("write004", Writer.class, Enumeration.class)
            .invoke(null, text, samples);
        return text.toString();
    }

    private Class<?> load(String path) throws ClassNotFoundException {
        return loader.loadClass(find(path).orElseThrow(() -> new ClassNotFoundException("io/prometheus/" + path)));
    }

    /** Returns the full name of a class below io/prometheus. Each version relocates it under another prefix. */
    private Optional<String> find(String path) {
        String suffix = "io/prometheus/" + path + ".class";
        return entries.stream().filter(entry -> entry.endsWith(suffix)).findFirst()
            .map(entry -> entry.substring(0, entry.lastIndexOf('.')).replace('/', '.'));
    }

    private static Object call(Object target, String method) throws ReflectiveOperationException {
        return target.getClass().getMethod(method).invoke(target);
    }
}
