//! Exposes the resource use of the worker's process, under the names that Prometheus client libraries use, and the
//! memory that it uses together with its child processes.

use std::collections::HashMap;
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
    let memory = worker_memory_bytes().map(|bytes| bytes as f64);
    [
        (
            "kafka_connect_worker_memory_bytes",
            "Resident memory in bytes, including JVMs and plugin programs. Shared pages count once per process.",
            GAUGE,
            memory,
        ),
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

/// Returns the resident memory of this process and its descendants, such as JVMs and plugin programs, or `None` without
/// `/proc`. Blocks while it reads the process table.
pub fn worker_memory_bytes() -> Option<u64> {
    // In a PID namespace that has not mounted its own `/proc`, this differs from `process::id`.
    let worker = fs::read_link("/proc/self").ok()?.to_str()?.parse().ok()?;
    let kibibytes = |pid: u32| status_field(&fs::read_to_string(format!("/proc/{pid}/status")).ok()?, "VmRSS");

    let total: f64 = process_tree(worker)?.into_iter().filter_map(kibibytes).sum();
    Some(total as u64 * 1024)
}

/// Returns `root` and its descendants.
fn process_tree(root: u32) -> Option<Vec<u32>> {
    let pids = fs::read_dir("/proc").ok()?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    let mut children: HashMap<Option<u32>, Vec<u32>> = HashMap::new();
    for pid in pids {
        children.entry(parent_of(pid)).or_default().push(pid);
    }

    let mut tree = Vec::new();
    let mut pending = vec![root];
    while let Some(pid) = pending.pop() {
        tree.push(pid);
        pending.extend(children.remove(&Some(pid)).unwrap_or_default());
    }
    Some(tree)
}

fn parent_of(pid: u32) -> Option<u32> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;

    // The state and the parent follow the program's name, which may contain parentheses itself.
    stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()
}

/// Returns the number in a line of `/proc/PID/status`.
fn status_field(status: &str, name: &str) -> Option<f64> {
    status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.split_whitespace().next()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    use super::*;

    #[test]
    fn all_values_are_read() {
        assert_eq!(status_field("VmRSSx:\t1 kB\nVmRSS:\t   5120 kB\n", "VmRSS"), Some(5120.0));
        assert_eq!(families(SystemTime::now()).len(), 8);
    }

    #[test]
    fn process_tree_includes_grandchildren() {
        let script = "sh -c 'echo $$; read line'; true";
        let mut child =
            Command::new("sh").args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let line = BufReader::new(child.stdout.take().unwrap()).lines().next().unwrap().unwrap();
        let grandchild: u32 = line.parse().unwrap();

        assert_eq!(process_tree(child.id()), Some(vec![child.id(), grandchild]));
        assert!(process_tree(std::process::id()).unwrap().contains(&grandchild));

        child.wait().unwrap();
    }
}
