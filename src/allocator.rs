//! Controls when the allocator returns free memory to the operating system.

use std::ffi::{c_int, c_long};

/// The ids of two mimalloc 2 options, which are their positions in mimalloc's C header. The Rust crate has no constants
/// for them.
const PURGE_DELAY_OPTION: c_int = 15;
const ARENA_PURGE_MULT_OPTION: c_int = 24;

/// How long freed memory is kept before it is returned to the operating system. The default of 10 ms is less than the
/// time that a database takes to write a batch. A sink would then fault in the memory again for every batch, which
/// costs a seventh of its CPU time.
const PURGE_DELAY_MS: c_long = 100;

unsafe extern "C" {
    fn mi_option_set_default(option: c_int, value: c_long);
}

/// Sets the purge delay. Must be called before any other thread starts. Environment variables such as
/// `MIMALLOC_PURGE_DELAY` take precedence.
pub fn keep_memory_between_batches() {
    // SAFETY: the calls take only integers, validate them, and write to a table that no other thread is reading.
    unsafe {
        mi_option_set_default(PURGE_DELAY_OPTION, PURGE_DELAY_MS);
        // Whole segments are purged after a multiple of the delay. With the default multiplier that would take one
        // second, so set the multiplier to 1.
        mi_option_set_default(ARENA_PURGE_MULT_OPTION, 1);
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::{CStr, c_char, c_void};

    use super::*;

    type Output = extern "C" fn(*const c_char, *mut c_void);

    unsafe extern "C" {
        fn mi_register_output(output: Option<Output>, argument: *mut c_void);
        fn mi_options_print();
    }

    /// The option ids may differ in other versions of the allocator.
    #[test]
    fn option_ids_match_allocator_version() {
        static OUTPUT: std::sync::Mutex<String> = std::sync::Mutex::new(String::new());
        extern "C" fn capture(text: *const c_char, _: *mut c_void) {
            // SAFETY: the allocator passes a C string that is valid for the duration of the call.
            OUTPUT.lock().unwrap().push_str(&unsafe { CStr::from_ptr(text) }.to_string_lossy());
        }
        keep_memory_between_batches();
        // SAFETY: `capture` is valid for the lifetime of the program and ignores its user argument.
        unsafe {
            mi_register_output(Some(capture), std::ptr::null_mut());
            mi_options_print();
        }
        let output = OUTPUT.lock().unwrap().clone();
        assert!(output.contains("'purge_delay': 100 ") && output.contains("'arena_purge_mult': 1 "), "{output}");
    }
}
