package connectnode.host;

import java.util.Arrays;

/** Counts the records that each transformation of a chain drops, and reports them to the worker once per batch. */
final class FilteredCounts {
    private final Line line;
    private final int[] counts;
    private boolean hasUnreported;
    /** Null until a record is dropped. */
    private Out out;

    FilteredCounts(Line line, int stages) {
        this.line = line;
        counts = new int[stages];
    }

    void add(int stage) {
        counts[stage]++;
        hasUnreported = true;
    }

    /** Call this before the response to a batch, because the worker subtracts these records from that batch. */
    void report() {
        if (!hasUnreported) {
            return;
        }
        if (out == null) {
            out = new Out();
        }
        out.begin(Kind.FILTERED);
        for (int count : counts) {
            out.i32(count);
        }
        Arrays.fill(counts, 0);
        hasUnreported = false;
        line.send(out);
    }
}
