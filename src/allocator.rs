//! Controls when the allocator returns free memory to the operating system.

use std::ffi::c_long;

use mimalloc::sys::{mi_option_arena_purge_mult, mi_option_purge_delay, mi_option_set_default};

/// How long freed memory is kept before it is returned to the operating system. A longer delay, such as the default of
/// four seconds, raises the peak. With a shorter one, a task faults in the memory again for each batch. At 100 ms, that
/// costs an exactly-once mirror an eighth of its speed.
const PURGE_DELAY_MS: c_long = 1000;

/// Sets the purge delay. Must be called before any other thread starts. Environment variables such as
/// `MIMALLOC_PURGE_DELAY` take precedence.
pub fn keep_memory_between_batches() {
    // SAFETY: the calls take only integers, validate them, and write to a table that no other thread is reading.
    unsafe {
        mi_option_set_default(mi_option_purge_delay, PURGE_DELAY_MS);
        // Arenas are purged after this multiple of the delay.
        mi_option_set_default(mi_option_arena_purge_mult, 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allocator_accepts_the_delay() {
        keep_memory_between_batches();

        assert_eq!(mimalloc::option_get(mi_option_purge_delay), PURGE_DELAY_MS);
        assert_eq!(mimalloc::option_get(mi_option_arena_purge_mult), 1);
    }
}
