package connectnode.host;

import java.lang.management.GarbageCollectorMXBean;
import java.lang.management.ManagementFactory;
import java.lang.management.MemoryType;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.WeakHashMap;

import javax.management.Notification;
import javax.management.NotificationEmitter;
import javax.management.openmbean.CompositeData;

import com.sun.management.GarbageCollectionNotificationInfo;
import com.sun.management.ThreadMXBean;

/**
 * Estimates which connector or task holds most of a shared JVM's heap, and tells the worker through the log. The JVM
 * exits immediately when the heap is full, so the worker needs the answer in advance.
 *
 * <p>The JVM does not know who retains an object. After each collection, the heap's growth is therefore divided among
 * the units in proportion to what their threads have allocated.
 */
final class HeapWatch {
    /** A unit is reported if it holds at least one in this many bytes of the maximum heap. */
    private static final int REPORTED_FRACTION = 8;
    /** The heap counts as full if it stays nearly full, and full collections take most of a period of this length. */
    private static final long THRASHING_MILLIS = 20_000;
    /** The status with which the JVM itself exits when the heap is full. */
    private static final int HEAP_FULL_STATUS = 3;
    /** Stands for all threads whose unit is unknown. */
    private static final String NO_UNIT = "";
    private static final Map<Thread, String> UNITS = Collections.synchronizedMap(new WeakHashMap<>());

    private final ThreadMXBean threads = (ThreadMXBean) ManagementFactory.getThreadMXBean();
    private final List<String> heapPools = ManagementFactory.getMemoryPoolMXBeans().stream()
        .filter(pool -> pool.getType() == MemoryType.HEAP).map(pool -> pool.getName()).toList();
    /** Estimated bytes, by unit. */
    private final Map<String, Double> retained = new HashMap<>();
    /** Total bytes at the previous collection, by thread ID. */
    private Map<Long, Long> allocated = Map.of();
    private long previousUsed;
    private long periodStartMillis;
    private long fullCollectionMillis;
    private String suspect = NO_UNIT;

    private HeapWatch() { }

    static void start() {
        HeapWatch watch = new HeapWatch();
        for (GarbageCollectorMXBean collector : ManagementFactory.getGarbageCollectorMXBeans()) {
            if (collector instanceof NotificationEmitter emitter) {
                emitter.addNotificationListener((notification, unused) -> watch.onCollection(notification), null, null);
            }
        }
    }

    /** Records that a thread works for a unit. A plugin's own threads become known when they first log something. */
    static void register(Thread thread, String unit) {
        if (!unit.isEmpty()) {
            UNITS.put(thread, unit);
        }
    }

    private synchronized void onCollection(Notification notification) {
        if (!notification.getType().equals(GarbageCollectionNotificationInfo.GARBAGE_COLLECTION_NOTIFICATION)) {
            return;
        }
        var collection = GarbageCollectionNotificationInfo.from((CompositeData) notification.getUserData());
        var pools = collection.getGcInfo().getMemoryUsageAfterGc();
        long used = 0;
        for (String pool : heapPools) {
            used += pools.containsKey(pool) ? pools.get(pool).getUsed() : 0;
        }
        Map<String, Long> recent = recentAllocations();
        if (used < previousUsed) {
            double remaining = (double) used / previousUsed;
            retained.replaceAll((unit, bytes) -> bytes * remaining);
            retained.values().removeIf(bytes -> bytes < 1);
        } else {
            double growth = used - previousUsed;
            long total = Math.max(1, recent.values().stream().mapToLong(Long::longValue).sum());
            recent.forEach((unit, bytes) -> retained.merge(unit, growth * bytes / total, Double::sum));
        }
        previousUsed = used;
        report();
        haltIfThrashing(collection, used);
    }

    /** G1 has no overhead limit, so connectors that barely fit together would crawl instead of being separated. */
    private void haltIfThrashing(GarbageCollectionNotificationInfo collection, long used) {
        if (collection.getGcAction().equals("end of major GC") && used > 0.9 * Runtime.getRuntime().maxMemory()) {
            fullCollectionMillis += collection.getGcInfo().getDuration();
        }

        long periodMillis = collection.getGcInfo().getEndTime() - periodStartMillis;
        if (periodMillis < THRASHING_MILLIS) {
            return;
        }

        if (fullCollectionMillis > 0.75 * periodMillis) {
            Runtime.getRuntime().halt(HEAP_FULL_STATUS);
        }
        periodStartMillis += periodMillis;
        fullCollectionMillis = 0;
    }

    /** Returns the bytes that each unit has allocated since the previous call. */
    private Map<String, Long> recentAllocations() {
        Map<Long, String> units = new HashMap<>();
        UNITS.forEach((thread, unit) -> units.put(thread.getId(), unit));
        long[] ids = threads.getAllThreadIds();
        long[] totals = threads.getThreadAllocatedBytes(ids);
        Map<Long, Long> previous = allocated;
        allocated = new HashMap<>();
        Map<String, Long> recent = new HashMap<>();
        for (int i = 0; i < ids.length; i++) {
            allocated.put(ids[i], totals[i]);
            // The total is -1 for a thread that has just ended.
            long bytes = Math.max(0, totals[i] - previous.getOrDefault(ids[i], 0L));
            recent.merge(units.getOrDefault(ids[i], NO_UNIT), bytes, Long::sum);
        }
        return recent;
    }

    private void report() {
        String largest = retained.entrySet().stream().max(Map.Entry.comparingByValue())
            .filter(entry -> entry.getValue() >= Runtime.getRuntime().maxMemory() / REPORTED_FRACTION)
            .map(Map.Entry::getKey).orElse(NO_UNIT);
        if (!largest.equals(suspect)) {
            suspect = largest;
            // The worker takes the suspect from the entry's unit.
            Log.write("DEBUG", largest, HeapWatch.class.getName(), largest.isEmpty()
                ? "No connector or task holds a large part of the heap" : "Appears to hold the largest part of the heap");
        }
    }
}
