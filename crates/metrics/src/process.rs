//! Exposes the resource use of the worker's process, under the names that Prometheus client libraries use. The JVMs of
//! Java plugins are separate processes and are not included.

use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use prometheus::proto::MetricFamily;
use prometheus::proto::MetricType::{COUNTER, GAUGE};
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

use super::samples::{family, sample};

/// Reads the current values. Those that come from `/proc` are omitted if it is not mounted.
pub(super) fn families(started_at: SystemTime) -> Vec<MetricFamily> {
    let cpu = clock_gettime(ClockId::ProcessCPUTime);
    let cpu = Some(cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9);
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let bytes = |name| status_field(&status, name).map(|kibibytes| kibibytes * 1024.0);
    // The listing includes its own descriptor.
    let open_files = fs::read_dir("/proc/self/fd").ok().map(|files| files.count().saturating_sub(1) as f64);
    let max_files = getrlimit(Resource::Nofile).current.map(|limit| limit as f64);
    let started_at = started_at.duration_since(UNIX_EPOCH).ok().map(|time| time.as_secs() as f64);
    [
        ("process_cpu_seconds_total", "User and system CPU time in seconds.", COUNTER, cpu),
        ("process_resident_memory_bytes", "Resident memory in bytes.", GAUGE, bytes("VmRSS")),
        ("process_virtual_memory_bytes", "Virtual memory in bytes.", GAUGE, bytes("VmSize")),
        ("process_threads", "Operating system threads.", GAUGE, status_field(&status, "Threads")),
        ("process_open_fds", "Open files and sockets.", GAUGE, open_files),
        ("process_max_fds", "The limit for open files and sockets.", GAUGE, max_files),
        ("process_start_time_seconds", "Start time in seconds since the Unix epoch.", GAUGE, started_at),
    ]
    .into_iter()
    .filter_map(|(name, help, kind, value)| Some(family(name, help, kind, vec![sample(kind, Vec::new(), value?)])))
    .collect()
}

/// Returns the number in a line of `/proc/self/status`.
fn status_field(status: &str, name: &str) -> Option<f64> {
    status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.split_whitespace().next()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_values_are_read() {
        assert_eq!(status_field("VmRSSx:\t1 kB\nVmRSS:\t   5120 kB\n", "VmRSS"), Some(5120.0));
        assert_eq!(families(SystemTime::now()).len(), 7);
    }
}
