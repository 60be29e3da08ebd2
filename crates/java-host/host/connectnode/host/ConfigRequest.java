package connectnode.host;

import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;

import org.apache.kafka.common.config.ConfigData;
import org.apache.kafka.common.config.provider.ConfigProvider;

/** A request for the values of a config provider. A JVM runs only one provider, which its first request creates. */
record ConfigRequest(int id, Settings settings, String path, Set<String> keys) {
    private static final int SUCCEEDED = 0;
    private static final int FAILED = 1;
    private static final long NO_TTL = -1;

    private static Plugin<ConfigProvider> instance;

    static ConfigRequest read(In in) {
        int id = in.i32();
        Settings settings = new Settings(in.props());
        String path = in.text();
        Set<String> keys = new HashSet<>();
        for (int remaining = in.count(4); remaining > 0; remaining--) {
            keys.add(in.text());
        }
        return new ConfigRequest(id, settings, path, keys);
    }

    /** Calls the provider. Requests run concurrently, which Kafka requires every provider to support. */
    Out respond(Loaders loaders) {
        try {
            Plugin<ConfigProvider> provider = provider(loaders, settings);
            // Each request has its own thread, so the previous loader need not be restored.
            Loaders.enter(provider.loader());
            ConfigData data = provider.get().get(path, new HashSet<>(keys));
            long ttl = data == null || data.ttl() == null ? NO_TTL : data.ttl();
            return begin(SUCCEEDED).i64(ttl).props(requestedValues(data));
        } catch (Throwable error) {
            Failure.haltIfBroken(error);
            return Failure.writeOfChain(begin(FAILED), error);
        }
    }

    private Out begin(int status) {
        return new Out().begin(Kind.CONFIG_DATA).i32(id).u8(status);
    }

    /** Some providers return all values at a path. The worker receives only those that it asked for. */
    private Map<String, String> requestedValues(ConfigData data) {
        Map<String, String> values = new HashMap<>();
        if (data != null && data.data() != null) {
            for (String key : keys) {
                String value = data.data().get(key);
                if (value != null) {
                    values.put(key, value);
                }
            }
        }
        return values;
    }

    /** Returns the configured provider. If `configure` fails, the next request tries again with a new instance. */
    private static synchronized Plugin<ConfigProvider> provider(Loaders loaders, Settings settings) {
        if (instance == null) {
            Plugin<ConfigProvider> created = loaders.make(settings, "", ConfigProvider.class);
            Loaders.enter(created.loader());
            try {
                created.get().configure(settings.below("config."));
            } catch (Throwable error) {
                created.close();
                throw error;
            }
            Runtime.getRuntime().addShutdownHook(Threads.make("close", created::close));
            instance = created;
        }
        return instance;
    }
}
