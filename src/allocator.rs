//! How long the allocator keeps free memory before it gives it back to the system.

use std::cell::Cell;
use std::ffi::{c_int, c_long};
use std::time::{Duration, Instant};

use tokio::runtime::Builder;

/// Options of mimalloc 2, by their places in its header. Its crate has no names for these.
const PURGE_DELAY: c_int = 15;
const ARENA_PURGE_MULT: c_int = 24;

/// Milliseconds. The allocator's own 10 are less than a database takes for a batch, so that a sink got the memory of
/// each batch anew, page by page, for a seventh of its CPU.
const DELAY_MS: c_long = 100;

/// A thread gives its free memory back when it has worked for so long since the last time, which takes far less.
const WORK: Duration = Duration::from_millis(20);

unsafe extern "C" {
    fn mi_option_set_default(option: c_int, value: c_long);
    fn mi_collect(force: bool);
}

/// No other thread may run yet. Variables such as `MIMALLOC_PURGE_DELAY` win.
pub fn keep_memory_between_batches() {
    // SAFETY: the calls take numbers, check them, and write to a table that no other thread reads.
    unsafe {
        mi_option_set_default(PURGE_DELAY, DELAY_MS);
        // Whole segments wait for a multiple of the delay, which would be a second now.
        mi_option_set_default(ARENA_PURGE_MULT, 1);
    }
}

/// For threads that rest most of the time. The allocator looks at the clock only when a thread asks it for memory, so
/// these would keep all that their last work has freed: 20 MiB after a list of 10,000 connectors.
pub fn give_memory_back_before_rest(threads: &mut Builder) -> &mut Builder {
    give_memory_back(threads, Duration::ZERO)
}

/// For threads that rest between batches, and need the same memory for the next one. They give it back at their first
/// work behind a longer rest: 20 to 40 MiB after the backlog of a source.
pub fn give_memory_back_after_rest(threads: &mut Builder) -> &mut Builder {
    give_memory_back(threads, Duration::from_millis(DELAY_MS as u64))
}

/// When a thread that had rested for so long is done with its work.
fn give_memory_back(threads: &mut Builder, least_rest: Duration) -> &mut Builder {
    thread_local! {
        /// When it was woken, or began to rest.
        static SINCE: Cell<Instant> = Cell::new(Instant::now());
        static RESTED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
        static WORKED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    }
    let lap = || {
        let now = Instant::now();
        now.saturating_duration_since(SINCE.replace(now))
    };
    threads.on_thread_start(move || _ = lap()).on_thread_unpark(move || RESTED.set(lap())).on_thread_park(move || {
        let worked = WORKED.take() + lap();
        if worked < WORK || RESTED.get() < least_rest {
            return WORKED.set(worked);
        }
        // SAFETY: any thread may call it, and it touches nothing but free memory.
        unsafe { mi_collect(true) };
    })
}

#[cfg(test)]
mod tests {
    use std::ffi::{CStr, c_char, c_void};
    use std::fs::File;
    use std::os::unix::fs::FileExt;

    use tokio::runtime::Runtime;

    use super::*;

    type Output = extern "C" fn(*const c_char, *mut c_void);

    unsafe extern "C" {
        fn mi_register_output(output: Option<Output>, argument: *mut c_void);
        fn mi_options_print();
        safe fn getpagesize() -> c_int;
    }

    /// Another version of the allocator may have other options at these places.
    #[test]
    fn the_options_are_those_that_are_meant() {
        static SAID: std::sync::Mutex<String> = std::sync::Mutex::new(String::new());
        extern "C" fn note(text: *const c_char, _: *mut c_void) {
            // SAFETY: the allocator passes a text that lasts for the call.
            SAID.lock().unwrap().push_str(&unsafe { CStr::from_ptr(text) }.to_string_lossy());
        }
        keep_memory_between_batches();
        // SAFETY: `note` lives as long as the program, and reads no argument.
        unsafe {
            mi_register_output(Some(note), std::ptr::null_mut());
            mi_options_print();
        }
        let said = SAID.lock().unwrap().clone();
        assert!(said.contains("'purge_delay': 100 ") && said.contains("'arena_purge_mult': 1 "), "{said}");
    }

    /// Whether the system has memory behind this address.
    fn is_resident(pages: &File, address: usize) -> bool {
        let mut entry = [0; 8];
        pages.read_exact_at(&mut entry, (address / getpagesize() as usize * 8) as u64).unwrap();
        u64::from_ne_bytes(entry) >> 63 == 1
    }

    /// Waits until the thread of a runtime has given back most of what it has freed. `meanwhile` is called again and
    /// again.
    fn gives_back(when: fn(&mut Builder) -> &mut Builder, meanwhile: impl Fn(&Runtime)) {
        keep_memory_between_batches();
        let threads = when(Builder::new_multi_thread().worker_threads(1)).enable_time().build().unwrap();
        let work = threads.spawn(async {
            let began = Instant::now();
            let blocks: Vec<Vec<u8>> = (0..16_000).map(|_| vec![1; 1000]).collect();
            while began.elapsed() < WORK {
                std::hint::black_box(&blocks);
            }
            blocks.iter().map(|block| block.as_ptr().addr()).collect::<Vec<usize>>()
        });
        let (freed, pages) = (threads.block_on(work).unwrap(), File::open("/proc/self/pagemap").unwrap());
        let began = Instant::now();
        while freed.iter().filter(|address| is_resident(&pages, **address)).count() > freed.len() / 4 {
            assert!(began.elapsed() < Duration::from_secs(10), "the thread has kept its memory");
            meanwhile(&threads);
        }
    }

    #[test]
    fn a_thread_that_rests_keeps_no_free_memory() {
        gives_back(give_memory_back_before_rest, |_| ());
    }

    #[test]
    fn a_thread_of_batches_keeps_none_behind_a_longer_rest() {
        let rest = || async { tokio::time::sleep(2 * Duration::from_millis(DELAY_MS as u64)).await };
        gives_back(give_memory_back_after_rest, |threads| threads.block_on(threads.spawn(rest())).unwrap());
    }
}
