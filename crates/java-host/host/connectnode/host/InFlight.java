package connectnode.host;

/**
 * Holds values by number, for numbers that are added in ascending order and removed in roughly that order. Unlike a
 * `HashMap`, it allocates nothing per value. Its size is the distance from the oldest value to the newest.
 */
final class InFlight<T> {
    private static final int INITIAL_CAPACITY = 64;

    /** A ring whose length is a power of two. Slots without a value are null. */
    private Object[] slots = new Object[INITIAL_CAPACITY];
    /** The number of the oldest value, and the number after the newest. They are equal if there are no values. */
    private long first;
    private long end;

    /** `number` must be higher than all earlier ones. */
    void add(long number, T value) {
        if (first == end) {
            first = end = number;
        }
        while (number - first >= slots.length) {
            grow();
        }
        slots[index(number, slots)] = value;
        end = number + 1;
    }

    /** Returns null if there is no such value. */
    T remove(long number) {
        if (number < first || number >= end) {
            return null;
        }
        @SuppressWarnings("unchecked")
        T value = (T) slots[index(number, slots)];
        slots[index(number, slots)] = null;
        while (first < end && slots[index(first, slots)] == null) {
            first++;
        }
        return value;
    }

    private void grow() {
        Object[] larger = new Object[Math.multiplyExact(slots.length, 2)];
        for (long number = first; number < end; number++) {
            larger[index(number, larger)] = slots[index(number, slots)];
        }
        slots = larger;
    }

    private static int index(long number, Object[] ring) {
        return (int) number & ring.length - 1;
    }
}
