package connectnode.host;

import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.Collections;
import java.util.EnumMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.stream.Stream;

import org.apache.kafka.connect.runtime.isolation.PluginUtils;

/** A jar or a folder with plug-ins, or the class path, where {@link Describe} looks for them. */
record Place(String name, ClassLoader loader, List<Path> files) {
    static Place open(String name) throws IOException {
        if (name.equals(Loaders.CLASS_PATH)) {
            String[] classPath = System.getProperty("java.class.path").split(File.pathSeparator);
            // Directories are not scanned, because an entry such as "." in CLASSPATH may contain a whole file system.
            List<Path> jars = Stream.of(classPath).map(Path::of).filter(path -> path.toFile().isFile()).toList();
            return new Place(name, Loaders.classPath(), jars);
        }
        Path path = Path.of(name);
        return new Place(name, Loaders.open(path, Loaders.classPath()), PluginUtils.pluginUrls(path));
    }

    /** The classes that may be plug-ins. For each type the map says whether a manifest names the class. */
    Map<String, Map<PluginType, Boolean>> candidates(Discovery discovery) throws IOException {
        Map<String, Map<PluginType, Boolean>> found = new TreeMap<>();
        for (PluginType type : PluginType.values()) {
            if (discovery != Discovery.ONLY_SCAN || !type.isFoundByScan) {
                for (String name : inManifests(type)) {
                    found.computeIfAbsent(name, fresh -> new EnumMap<>(PluginType.class)).put(type, true);
                }
            }
        }
        if (discovery != Discovery.SERVICE_LOAD) {
            ClassScan.find(files).forEach((name, types) -> {
                if (isOwn(name)) {
                    types.forEach(type ->
                        found.computeIfAbsent(name, fresh -> new EnumMap<>(PluginType.class)).putIfAbsent(type, false));
                }
            });
        }
        return found;
    }

    /** Some classes always come from the class path, also where the place has them. */
    private boolean isOwn(String className) {
        return name.equals(Loaders.CLASS_PATH) || PluginUtils.shouldLoadInIsolation(className);
    }

    /** What Java's ServiceLoader reads. It would make the instances itself, and keep back what is wrong with them. */
    private List<String> inManifests(PluginType type) throws IOException {
        String file = "META-INF/services/" + type.parent.getName();
        boolean isClassPath = name.equals(Loaders.CLASS_PATH);
        List<URL> manifests = Collections.list(
            isClassPath ? loader.getResources(file) : ((URLClassLoader) loader).findResources(file));
        return manifests.stream().flatMap(Place::lines).map(line -> line.replaceFirst("#.*", "").strip())
            .filter(line -> !line.isEmpty()).distinct().toList();
    }

    private static Stream<String> lines(URL manifest) {
        try (InputStream file = manifest.openStream()) {
            return new String(file.readAllBytes(), StandardCharsets.UTF_8).lines();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
