package connectnode.host;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;

import org.apache.kafka.common.header.Headers;
import org.apache.kafka.common.header.internals.RecordHeaders;
import org.apache.kafka.connect.connector.ConnectRecord;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.header.ConnectHeaders;
import org.apache.kafka.connect.header.Header;
import org.apache.kafka.connect.storage.Converter;
import org.apache.kafka.connect.storage.HeaderConverter;
import org.apache.kafka.connect.storage.StringConverter;
import org.apache.kafka.connect.transforms.Transformation;
import org.apache.kafka.connect.transforms.predicates.Predicate;

/** The converters, transformations and predicates of a task, for records of the type `R`. */
final class Chain<R extends ConnectRecord<R>> implements AutoCloseable {
    private final Loaders loaders;
    private final Settings settings;
    private final Meters meters;
    private final Tap tap;
    private final FilteredCounts filtered;
    /** All that was made, to be closed. */
    private final List<Plugin<?>> made = new ArrayList<>();
    private final List<Stage<R>> stages = new ArrayList<>();
    private final Plugin<Converter> key;
    private final Plugin<Converter> value;
    private final Plugin<HeaderConverter> header;
    /** Null unless a transformation or predicate runs in the worker. It then replaces {@link #transform}. */
    private final ChainQueue<R> queue;

    /**
     * The record that was refused last, as it came out of the transformations that it has passed, and how many these
     * are. Null: it has passed no converter.
     */
    private R stopped;
    private int passed;

    Chain(Line line, Loaders loaders, Settings settings, Meters meters) {
        tap = new Tap(line, settings);
        this.loaders = loaders;
        this.settings = settings;
        this.meters = meters;
        try {
            for (int i = 0; settings.has("transforms." + i + ".class"); i++) {
                stages.add(stage("transforms." + i + "."));
            }
            key = converter("key", true);
            value = converter("value", false);
            header = headerConverter();
        } catch (Throwable error) {
            close();
            throw error;
        }
        filtered = new FilteredCounts(line, stages.size());
        queue = stages.stream().anyMatch(Stage::usesWorker) ? new ChainQueue<>(line, stages, tap, filtered) : null;
    }

    private Plugin<Converter> converter(String name, boolean isKey) {
        Plugin<Converter> converter = make(name + ".", Converter.class);
        Map<String, String> config = settings.below(name + ".config.");
        Plugin<Converter> safe = configure(converter, () -> {
            converter.get().configure(new HashMap<>(config), isKey);
            return SafeDefaults.wrap(converter.get(), config, isKey, writing -> writer(name, writing));
        });
        meters.attach(converter, "converter", name);
        return safe;
    }

    /** Makes the second instance of a value or header converter, for {@link SafeConverter}. */
    private Converter writer(String name, Map<String, String> config) {
        Converter converter = make(name + ".", Converter.class).get();
        converter.configure(config, false);
        return converter;
    }

    private Plugin<HeaderConverter> headerConverter() {
        Plugin<HeaderConverter> converter = make("header.", HeaderConverter.class);
        Map<String, String> config = settings.below("header.config.");
        // One class may convert all three, and this setting tells it that it has headers.
        config.put("converter.type", "header");
        Plugin<HeaderConverter> safe = configure(converter, () -> {
            converter.get().configure(new HashMap<>(config));
            return SafeDefaults.wrapForHeaders(converter.get(), config, writing -> writer("header", writing));
        });
        meters.attach(converter, "converter", "header");
        return safe;
    }

    @SuppressWarnings("unchecked")
    private Stage<R> stage(String prefix) {
        Plugin<Predicate<R>> predicate = null;
        Stage.InWorker workerPredicate = Stage.InWorker.from(settings, prefix + "predicate.");
        if (workerPredicate == null && settings.has(prefix + "predicate.class")) {
            Plugin<Predicate<R>> test = (Plugin<Predicate<R>>) (Plugin<?>) make(prefix + "predicate.", Predicate.class);
            predicate = configure(test, () -> {
                test.get().configure(settings.below(prefix + "predicate.config."));
                return test.get();
            });
            meters.attach(test, "predicate", settings.text(prefix + "predicate.alias", prefix));
        }

        boolean negate = Boolean.parseBoolean(settings.text(prefix + "negate", "false"));
        Stage.InWorker workerTransformation = Stage.InWorker.from(settings, prefix);
        if (workerTransformation != null) {
            return new Stage<>(null, workerTransformation, predicate, workerPredicate, negate);
        }

        Plugin<Transformation<R>> change = (Plugin<Transformation<R>>) (Plugin<?>) make(prefix, Transformation.class);
        Plugin<Transformation<R>> safe =
            configure(change, () -> SafeDefaults.configure(change.get(), settings.below(prefix + "config.")));
        meters.attach(change, "transformation", settings.text(prefix + "alias", prefix));
        return new Stage<>(safe, null, predicate, workerPredicate, negate);
    }

    private <T> Plugin<T> make(String prefix, Class<T> type) {
        Plugin<T> plugin = loaders.make(settings, prefix, type);
        made.add(plugin);
        return plugin;
    }

    /** `configure` returns what the chain calls: the plugin or its wrapper. */
    private static <T> Plugin<T> configure(Plugin<T> plugin, Supplier<T> configure) {
        ClassLoader before = Loaders.enter(plugin.loader());
        try {
            return plugin.wrappedIn(configure.get());
        } catch (RuntimeException error) {
            throw new ChainError(plugin.name() + " cannot be configured", ChainError.RECORD, error);
        } finally {
            Loaders.leave(before);
        }
    }

    /** Tells the worker how many records each transformation has dropped since the last call. */
    void reportFiltered() {
        filtered.report();
    }

    Tap tap() {
        return tap;
    }

    ChainQueue<R> queue() {
        return queue;
    }

    /** Null: a transformation has dropped the record. */
    R transform(R record) {
        return transform(record, 0);
    }

    private R transform(R record, int first) {
        R changed = record;
        int i = first;
        boolean isTraced = tap.isTracing();
        try {
            for (; i < stages.size() && changed != null; i++) {
                Stage<R> stage = stages.get(i);
                if (stage.predicate() == null || stage.negate() ^ test(stage.predicate(), i, changed)) {
                    changed = apply(stage.transformation(), i, changed);
                    if (isTraced) {
                        tap.transformed(i, changed);
                    }
                } else if (isTraced) {
                    tap.bypassed(i);
                }
            }
        } catch (ChainError error) {
            stopped = changed;
            passed = i;
            throw error;
        }
        if (changed == null && i > first) {
            filtered.add(i - 1);
        }
        return changed;
    }

    /** A record that has passed all transformations was refused behind them. */
    void stop(R record) {
        stopped = record;
        passed = stages.size();
    }

    /** The record that was refused last does not come again. */
    void forget() {
        stopped = null;
    }

    boolean hasStopped() {
        return stopped != null;
    }

    /** Goes on with the record that was refused last: no transformation that it has passed sees it twice. */
    R goOn() {
        R record = stopped;
        stopped = null;
        return transform(record, passed);
    }

    static <R extends ConnectRecord<R>> boolean test(
            Plugin<Predicate<R>> predicate, int stage, R record) {
        ClassLoader before = Loaders.enter(predicate.loader());
        try {
            return predicate.get().test(record);
        } catch (Exception error) {
            throw failed(stage, predicate, record.topic(), error);
        } finally {
            Loaders.leave(before);
        }
    }

    static <R extends ConnectRecord<R>> R apply(
            Plugin<Transformation<R>> transformation, int stage, R record) {
        ClassLoader before = Loaders.enter(transformation.loader());
        try {
            return transformation.get().apply(record);
        } catch (Exception error) {
            throw failed(stage, transformation, record.topic(), error);
        } finally {
            Loaders.leave(before);
        }
    }

    byte[] writeKey(String topic, Headers headers, Schema schema, Object data) {
        return write(key, ChainError.KEY, topic, headers, schema, data);
    }

    byte[] writeValue(String topic, Headers headers, Schema schema, Object data) {
        return write(value, ChainError.VALUE, topic, headers, schema, data);
    }

    private static byte[] write(
            Plugin<Converter> converter, int part, String topic, Headers headers, Schema schema, Object data) {
        ClassLoader before = Loaders.enter(converter.loader());
        try {
            return converter.get().fromConnectData(topic, headers, schema, data);
        } catch (Exception error) {
            throw failed(part, converter, topic, error);
        } finally {
            Loaders.leave(before);
        }
    }

    /** Whether the converter of keys does nothing but read UTF-8, with {@link Schema#OPTIONAL_STRING_SCHEMA}. */
    boolean hasTextKeys() {
        return readsText(key, "key");
    }

    boolean hasTextValues() {
        return readsText(value, "value");
    }

    private boolean readsText(Plugin<Converter> converter, String name) {
        // Several settings name an encoding.
        for (String setting : settings.below(name + ".config.").keySet()) {
            if (setting.endsWith("encoding")) {
                return false;
            }
        }
        return converter.get().getClass() == StringConverter.class;
    }

    SchemaAndValue readKey(String topic, Headers headers, byte[] bytes) {
        return read(key, ChainError.KEY, topic, headers, bytes);
    }

    SchemaAndValue readValue(String topic, Headers headers, byte[] bytes) {
        return read(value, ChainError.VALUE, topic, headers, bytes);
    }

    private static SchemaAndValue read(
            Plugin<Converter> converter, int part, String topic, Headers headers, byte[] bytes) {
        ClassLoader before = Loaders.enter(converter.loader());
        try {
            return converter.get().toConnectData(topic, headers, bytes);
        } catch (Exception error) {
            throw failed(part, converter, topic, error);
        } finally {
            Loaders.leave(before);
        }
    }

    RecordHeaders writeHeaders(String topic, Iterable<Header> headers) {
        RecordHeaders written = new RecordHeaders();
        ClassLoader before = Loaders.enter(header.loader());
        try {
            for (Header one : headers) {
                written.add(one.key(), header.get().fromConnectHeader(topic, one.key(), one.schema(), one.value()));
            }
            return written;
        } catch (Exception error) {
            throw failed(ChainError.HEADER, header, topic, error);
        } finally {
            Loaders.leave(before);
        }
    }

    ConnectHeaders readHeaders(String topic, Headers headers) {
        ConnectHeaders read = new ConnectHeaders();
        ClassLoader before = Loaders.enter(header.loader());
        try {
            for (org.apache.kafka.common.header.Header one : headers) {
                read.add(one.key(), header.get().toConnectHeader(topic, one.key(), one.value()));
            }
            return read;
        } catch (Exception error) {
            throw failed(ChainError.HEADER, header, topic, error);
        } finally {
            Loaders.leave(before);
        }
    }

    /** Exceptions of all kinds come here: languages other than Java throw checked ones anywhere. */
    private static ChainError failed(int part, Plugin<?> plugin, String topic, Exception error) {
        String what = switch (part) {
            case ChainError.KEY -> "The converter of keys";
            case ChainError.VALUE -> "The converter of values";
            case ChainError.HEADER -> "The converter of headers";
            default -> plugin.get() instanceof Predicate ? "The predicate" : "The transformation";
        };
        return new ChainError(what + ", " + plugin.name() + ", failed with a record of `" + topic + "`", part, error);
    }

    @Override
    public void close() {
        made.forEach(Plugin::close);
    }
}
