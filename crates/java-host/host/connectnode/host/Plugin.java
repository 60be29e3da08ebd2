package connectnode.host;

import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** An instance of a plug-in with its class loader, which is that of the thread during each call. */
record Plugin<T>(T get, ClassLoader loader, String name) implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger(Plugin.class);

    Plugin(T instance, ClassLoader loader) {
        this(instance, loader, instance.getClass().getName());
    }

    /** Returns a wrapper of this plugin that keeps its name in messages. */
    Plugin<T> wrappedIn(T wrapper) {
        return new Plugin<>(wrapper, loader, name);
    }

    /** Converters have no `close` in older versions of Kafka. */
    @Override
    public void close() {
        if (!(get instanceof AutoCloseable closeable)) {
            return;
        }
        ClassLoader before = Loaders.enter(loader);
        try {
            closeable.close();
        } catch (Throwable error) {
            Failure.haltIfBroken(error);
            LOG.warn("{} failed in close", name(), error);
        } finally {
            Loaders.leave(before);
        }
    }
}
