//! Prevents librdkafka's producer threads from busy-looping.
//!
//! An idempotent producer (at least in 2.12.1 to 2.16.0) sends nothing to a partition while five of its records are in
//! flight. If the next records have already waited for `linger.ms`, librdkafka's thread for that broker considers them
//! due and polls its socket in a loop with a zero timeout. A source producing 2,000 records per second to a broker with
//! 20 ms latency would use two thirds of a core.
//!
//! No setting or callback affects that loop, and the library is linked unmodified. This module therefore overrides
//! `poll`, so that these threads wait briefly after several empty polls. The wait does not delay the end of the loop,
//! because every event that ends it also wakes `poll`. On all other threads the override behaves like the system's
//! `poll`.
//!
//! The override is also the only code of ours that runs right before such a thread writes; see `connections`.

use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::ptr;

use rdkafka::bindings as rd;

/// Number of consecutive empty polls allowed without waiting. A busy thread makes a few of these between its steps.
const MAX_EMPTY_POLLS: u8 = 3;

/// The forced wait in milliseconds. The thread may be this late in noticing that `linger.ms` has expired for another
/// partition.
const WAIT_MS: c_int = 1;

thread_local! {
    /// This thread's number of consecutive empty polls, or `None` if it is not a producer thread.
    static EMPTY_POLLS: Cell<Option<u8>> = const { Cell::new(None) };
}

/// Enables the workaround for the threads of the client created from `config`.
///
/// # Safety
/// `config` must be valid.
pub(super) unsafe fn prevent_busy_loop(config: *mut rd::rd_kafka_conf_t) {
    // SAFETY: guaranteed by the caller.
    unsafe { rd::rd_kafka_conf_set_socket_cb(config, Some(socket)) };
}

/// Creates a socket like librdkafka's default callback, and marks the calling broker thread as a producer thread.
pub(super) extern "C" fn socket(domain: c_int, kind: c_int, protocol: c_int, _: *mut c_void) -> c_int {
    EMPTY_POLLS.set(Some(0));
    // SAFETY: the call accepts any arguments.
    unsafe { libc::socket(domain, kind | libc::SOCK_CLOEXEC, protocol) }
}

/// Overrides libc's `poll` to add a short wait on busy-looping producer threads.
///
/// # Safety
/// The same requirements apply as for libc's `poll`.
#[unsafe(no_mangle)]
unsafe extern "C" fn poll(files: *mut libc::pollfd, count: libc::nfds_t, timeout_ms: c_int) -> c_int {
    let empty_polls = EMPTY_POLLS.get();
    let ms = if timeout_ms == 0 && empty_polls >= Some(MAX_EMPTY_POLLS) { WAIT_MS } else { timeout_ms };
    let time = libc::timespec { tv_sec: (ms / 1000).into(), tv_nsec: (ms % 1000 * 1_000_000).into() };
    // SAFETY: guaranteed by the caller. `time` is valid, and no signal mask is passed.
    let ready = unsafe { libc::ppoll(files, count, if ms < 0 { ptr::null() } else { &time }, ptr::null()) };
    EMPTY_POLLS.set(empty_polls.map(|polls| if timeout_ms == 0 && ready == 0 { polls.saturating_add(1) } else { 0 }));

    // SAFETY: a ready file implies at least one entry. A broker thread passes its socket first.
    if empty_polls.is_some() && ready > 0 && unsafe { (*files).revents } & libc::POLLOUT != 0 {
        super::connections::before_write();
    }

    ready
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;
    use std::time::{Duration, Instant};

    use crate::kafka::mock::mock_cluster;
    use crate::{Ack, ClientSettings, ProducerRecord};

    /// The ID of the broker under test, which is also the number of brokers. No other test uses this many, so the name
    /// of the broker's thread is unique in the process.
    const BROKER: i32 = 9;
    const ROUND_TRIP: Duration = Duration::from_secs(1);

    /// Returns the CPU time used by that broker's threads.
    fn broker_cpu_time() -> Duration {
        let threads = fs::read_dir("/proc/self/task").unwrap().map(|thread| thread.unwrap().path());
        let is_broker_thread = |thread: &PathBuf| {
            let name = fs::read_to_string(thread.join("comm"));
            name.is_ok_and(|name| name.trim() == format!("rdk:broker{BROKER}"))
        };
        let times: Vec<String> = threads
            .filter(is_broker_thread)
            .map(|thread| fs::read_to_string(thread.join("schedstat")).unwrap())
            .collect();
        assert!(!times.is_empty(), "no broker thread found; librdkafka's thread names may have changed");
        Duration::from_nanos(times.iter().map(|time| time.split(' ').next().unwrap().parse::<u64>().unwrap()).sum())
    }

    #[tokio::test]
    #[ignore = "slow: runs in .ci/full"]
    async fn waiting_for_responses_does_not_busy_loop() {
        let cluster = mock_cluster(BROKER);
        cluster.create_topic("t", 1, 1).unwrap();
        cluster.partition_leader("t", 0, Some(BROKER)).unwrap();
        let backend = crate::kafka::open(&cluster.bootstrap_servers(), &ClientSettings::new()).unwrap();
        let small_batches = ClientSettings::from([("batch.num.messages".into(), "10".into())]);
        let (writer, mut acks) = (backend.writer(&small_batches, 1 << 20).unwrap(), Vec::new());
        let records = vec![ProducerRecord::keyed("t", "key", None); 30];
        assert_eq!(writer.send(&records[..1]).unwrap(), 1);
        writer.flush(60 * ROUND_TRIP).await.unwrap();

        cluster.broker_round_trip_time(BROKER, ROUND_TRIP).unwrap();
        let (started_at, cpu_before) = (Instant::now(), broker_cpu_time());
        assert_eq!(writer.send(&records).unwrap(), records.len());
        writer.flush(60 * ROUND_TRIP).await.unwrap();
        writer.take_acks(&mut acks);
        assert!(acks.iter().all(|ack| matches!(ack, Ack::Delivered { .. })), "{acks:?}");
        assert!(started_at.elapsed() > 2 * ROUND_TRIP, "librdkafka no longer holds records back");
        assert!(broker_cpu_time() - cpu_before < started_at.elapsed() / 4, "{:?}", broker_cpu_time() - cpu_before);
    }
}
