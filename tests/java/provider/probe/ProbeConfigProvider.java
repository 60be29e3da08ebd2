package probe;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.ConnectException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.locks.LockSupport;

import org.apache.kafka.common.config.ConfigData;
import org.apache.kafka.common.config.ConfigException;
import org.apache.kafka.common.config.provider.ConfigProvider;

/**
 * Returns the contents of the file `dir`/PATH as the key `value`, with the TTL `ttl.ms`. The contents `outage`, `exit`
 * and `hang` make it fail in that way.
 */
public final class ProbeConfigProvider implements ConfigProvider {
    private Path dir;
    private long ttlMs;

    @Override
    public void configure(Map<String, ?> params) {
        dir = Path.of((String) params.get("dir"));
        ttlMs = Long.parseLong((String) params.get("ttl.ms"));
    }

    @Override
    public ConfigData get(String path) {
        String value = read(path);
        switch (value) {
            case "outage" -> throw new ConfigException("no vault") {{ initCause(new ConnectException("refused")); }};
            case "exit" -> System.exit(7);
            case "hang" -> {
                write("hanging");
                while (true) {
                    LockSupport.park();
                }
            }
            default -> { }
        }
        return new ConfigData(Map.of("value", value), ttlMs);
    }

    @Override
    public ConfigData get(String path, Set<String> keys) {
        return get(path);
    }

    @Override
    public void close() {
        write("closed");
    }

    private String read(String name) {
        try {
            return Files.readString(dir.resolve(name));
        } catch (IOException error) {
            throw new ConfigException("no secret named " + name);
        }
    }

    private void write(String name) {
        try {
            Files.writeString(dir.resolve(name), "");
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
