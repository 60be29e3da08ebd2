package connectnode.host;

import java.lang.management.BufferPoolMXBean;
import java.lang.management.ManagementFactory;
import java.lang.management.MemoryUsage;
import java.lang.management.ThreadMXBean;

/** Reads the JVM's memory, collector and thread metrics, under the names that the JMX exporter has since 1.0. */
final class JvmMetrics {
    private final StringBuilder text = new StringBuilder();

    private JvmMetrics() { }

    /** The worker groups the lines by name, and removes repeated types. */
    static String read() {
        JvmMetrics metrics = new JvmMetrics();
        metrics.addMemory();
        metrics.addCollectors();
        metrics.addThreads();
        metrics.add("jvm_classes_currently_loaded", "", ManagementFactory.getClassLoadingMXBean().getLoadedClassCount());
        return metrics.text.toString();
    }

    private void addMemory() {
        addUsage("jvm_memory", label("area", "heap"), ManagementFactory.getMemoryMXBean().getHeapMemoryUsage());
        addUsage("jvm_memory", label("area", "nonheap"), ManagementFactory.getMemoryMXBean().getNonHeapMemoryUsage());

        for (var pool : ManagementFactory.getMemoryPoolMXBeans()) {
            addUsage("jvm_memory_pool", label("pool", pool.getName()), pool.getUsage());
        }
        for (var pool : ManagementFactory.getPlatformMXBeans(BufferPoolMXBean.class)) {
            add("jvm_buffer_pool_used_bytes", label("pool", pool.getName()), pool.getMemoryUsed());
        }
    }

    private void addUsage(String prefix, String label, MemoryUsage usage) {
        if (usage != null) {
            add(prefix + "_used_bytes", label, usage.getUsed());
            add(prefix + "_committed_bytes", label, usage.getCommitted());
            add(prefix + "_max_bytes", label, usage.getMax());
        }
    }

    private void addCollectors() {
        text.append("# TYPE jvm_gc_collection_seconds summary\n");
        for (var collector : ManagementFactory.getGarbageCollectorMXBeans()) {
            String label = label("gc", collector.getName());
            addSample("jvm_gc_collection_seconds_count", label, collector.getCollectionCount());
            addSample("jvm_gc_collection_seconds_sum", label, collector.getCollectionTime() / 1000.0);
        }
    }

    private void addThreads() {
        ThreadMXBean threads = ManagementFactory.getThreadMXBean();
        add("jvm_threads_current", "", threads.getThreadCount());
        add("jvm_threads_daemon", "", threads.getDaemonThreadCount());
        add("jvm_threads_peak", "", threads.getPeakThreadCount());
        add("jvm_threads_started_total", "", threads.getTotalStartedThreadCount());
    }

    private void add(String name, String label, long value) {
        text.append("# TYPE ").append(name).append(name.endsWith("_total") ? " counter\n" : " gauge\n");
        addSample(name, label, value);
    }

    private void addSample(String name, String label, Number value) {
        text.append(name).append(label).append(' ').append(value).append('\n');
    }

    private static String label(String name, String value) {
        return "{" + name + "=\"" + value + "\"}";
    }
}
