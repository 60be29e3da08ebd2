//! Chooses the default heap options of a JVM.

use std::path::Path;
use std::sync::LazyLock;
use std::{fs, iter};

pub const MIB: u64 = 1 << 20;

/// The default maximum heap size, if the container has enough memory.
const MAX_HEAP_MIB: u64 = 1024;

/// The same for a shared JVM. It is the default of Kafka's start scripts.
const SHARED_MAX_HEAP_MIB: u64 = 2048;

/// The heap size that most connectors need. A small container gives up to three quarters of its memory to reach it.
const USUAL_HEAP_MIB: u64 = 256;

/// The default initial heap size. The JVM does not start with a lower maximum.
const MIN_HEAP_MIB: u64 = 64;

/// The default collector. It enlarges the young generation while collections take too much time, so a quiet connector
/// stays small and a busy one is fast. The serial collector sizes it by the live data alone, and spends a third of a
/// busy connector's CPU time on copying the records in flight. G1 needs more memory and more CPU time.
const PARALLEL: &str = "-XX:+UseParallelGC";

/// Options for [`PARALLEL`], each with the text of the configured options that replace it.
const PARALLEL_OPTIONS: [(&str, &str); 3] = [
    // A worker may run many JVMs, and each would otherwise start a thread per core.
    ("-XX:ParallelGCThreads=1", "ParallelGCThreads"),
    // Grow until collections take 5% of the time. The JVM's default of 1% would nearly always use the maximum size.
    ("-XX:GCTimeRatio=19", "GCTimeRatio"),
    // Grow by a fifth per collection instead of doubling, so that a plugin's startup does not count as load.
    ("-XX:YoungGenerationSizeSupplement=0", "YoungGenerationSizeSupplement"),
];

/// The collector of a shared JVM. Unlike the default collector, G1 shrinks the heap without a full collection, which
/// would pause every connector.
const G1: &str = "-XX:+UseG1GC";

/// Options that make G1 return memory after a load peak, each with the text of the configured options that replace it.
const SHRINK_OPTIONS: [(&str, &str); 3] = [
    ("-XX:G1PeriodicGCInterval=60000", "G1PeriodicGCInterval"),
    // The JVM does not start if the minimum exceeds the maximum, so configuring either ratio replaces both.
    ("-XX:MinHeapFreeRatio=20", "HeapFreeRatio"),
    ("-XX:MaxHeapFreeRatio=50", "HeapFreeRatio"),
];

/// The memory limit of the worker and its JVMs together, in bytes.
pub static MEMORY_LIMIT: LazyLock<Option<u64>> = LazyLock::new(|| memory_limit(&|path| fs::read_to_string(path).ok()));

/// Returns the `-Xmx` option for a JVM whose heap size is not configured.
pub fn default_max_heap() -> &'static str {
    static OPTION: LazyLock<String> = LazyLock::new(|| format!("-Xmx{}m", max_heap_mib(*MEMORY_LIMIT, MAX_HEAP_MIB)));
    &OPTION
}

/// Like [`default_max_heap`], for a shared JVM.
pub fn default_shared_max_heap() -> &'static str {
    static OPTION: LazyLock<String> =
        LazyLock::new(|| format!("-Xmx{}m", max_heap_mib(*MEMORY_LIMIT, SHARED_MAX_HEAP_MIB)));
    &OPTION
}

/// Leaves half of the container's memory for the worker and for the JVM's classes, code and threads.
fn max_heap_mib(limit_bytes: Option<u64>, ceiling_mib: u64) -> u64 {
    let Some(limit) = limit_bytes.map(|bytes| bytes / MIB) else { return ceiling_mib };
    (limit / 2).max(USUAL_HEAP_MIB.min(limit / 4 * 3)).clamp(MIN_HEAP_MIB, ceiling_mib)
}

/// Returns the lowest memory limit, in bytes, of this process's control group and its visible ancestors.
fn memory_limit(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let (groups, mounts) = (read(Path::new("/proc/self/cgroup"))?, read(Path::new("/proc/self/mountinfo"))?);
    let has_memory = |controllers: &str| controllers.split(',').any(|name| name == "memory");
    let limit_of_mount = |line: &str| {
        let (mount, filesystem) = line.split_once(" - ")?;
        let mut fields = mount.split(' ').skip(3);
        let (root, mount_point) = (fields.next()?, Path::new(fields.next()?));
        let (is_v2, file) = match filesystem.split(' ').collect::<Vec<_>>()[..] {
            ["cgroup2", ..] => (true, "memory.max"),
            ["cgroup", _, options] if has_memory(options) => (false, "memory.limit_in_bytes"),
            _ => return None,
        };
        let group = groups.lines().find_map(|line| {
            let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
            (if is_v2 { controllers.is_empty() } else { has_memory(controllers) }).then_some(Path::new(group))
        })?;
        // A container usually has only its own part of the hierarchy mounted.
        let below_mount = group.strip_prefix(root).unwrap_or(Path::new(""));
        // A group without a limit has the value `max` in v2, and a very large number in v1.
        let limit = |group: &Path| read(&mount_point.join(group).join(file))?.trim().parse::<u64>().ok();
        below_mount.ancestors().filter_map(limit).min()
    };
    mounts.lines().filter_map(limit_of_mount).min()
}

/// Returns the garbage collector options for a JVM whose `configured` options select no collector.
pub fn default_collector_options(configured: &[&str]) -> Vec<&'static str> {
    iter::once(PARALLEL).chain(unless_configured(PARALLEL_OPTIONS, configured)).collect()
}

fn unless_configured<const N: usize>(
    defaults: [(&'static str, &'static str); N],
    configured: &[&str],
) -> impl Iterator<Item = &'static str> {
    let is_configured =
        |text: &str| configured.iter().any(|option| option.starts_with("-XX:") && option.contains(text));
    defaults.into_iter().filter(move |(_, text)| !is_configured(text)).map(|(option, _)| option)
}

/// Returns the garbage collector options to add for a shared JVM. `configured` has all options that the user set, and
/// `collector` is the one among them that selects the collector.
pub fn shared_jvm_options(configured: &[&str], collector: Option<&str>) -> Vec<String> {
    if collector.is_some_and(|collector| collector != G1) {
        return Vec::new();
    }
    let shrink = unless_configured(SHRINK_OPTIONS, configured);
    collector.is_none().then_some(G1).into_iter().chain(shrink).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heap_fits_in_container() {
        assert_eq!(max_heap_mib(None, MAX_HEAP_MIB), 1024);
        for (limit, heap) in [(16_384, 1024), (2048, 1024), (1024, 512), (512, 256), (384, 256), (256, 192), (32, 64)] {
            assert_eq!(max_heap_mib(Some(limit * MIB), MAX_HEAP_MIB), heap, "{limit} MiB");
        }
        assert_eq!(max_heap_mib(Some(u64::MAX), MAX_HEAP_MIB), 1024);

        let limits = [None, Some(8192 * MIB), Some(3072 * MIB)];
        assert_eq!(limits.map(|limit| max_heap_mib(limit, SHARED_MAX_HEAP_MIB)), [2048, 2048, 1536]);
    }

    fn limit(groups: &str, mounts: &str, files: &[(&str, &str)]) -> Option<u64> {
        let all = [&[("/proc/self/cgroup", groups), ("/proc/self/mountinfo", mounts)], files].concat();
        memory_limit(&|path| all.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| format!("{text}\n")))
    }

    #[test]
    fn reads_cgroup_v2_limit() {
        let mounts =
            "21 1 8:1 / / rw - ext4 /dev/sda1 rw\n30 21 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw";
        assert_eq!(limit("0::/", mounts, &[("/sys/fs/cgroup/memory.max", "500")]), Some(500));
        assert_eq!(limit("0::/", mounts, &[("/sys/fs/cgroup/memory.max", "max")]), None);
        let nested = [("/sys/fs/cgroup/a.slice/memory.max", "700"), ("/sys/fs/cgroup/a.slice/b/memory.max", "900")];
        assert_eq!(limit("0::/a.slice/b", mounts, &nested), Some(700), "a parent's limit applies to its children");
        assert_eq!(memory_limit(&|_| None), None);
    }

    #[test]
    fn reads_cgroup_v1_limit() {
        let groups = "5:cpu:/other\n4:memory:/docker/abc\n0::/";
        let mounts = |root: &str| {
            format!(
                "37 36 0:33 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n\
                 40 36 0:36 {root} /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n\
                 46 36 0:42 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw"
            )
        };
        let top = "/sys/fs/cgroup/memory/memory.limit_in_bytes";
        assert_eq!(limit(groups, &mounts("/docker/abc"), &[(top, "500")]), Some(500));
        let host = [(top, "9223372036854771712"), ("/sys/fs/cgroup/memory/docker/abc/memory.limit_in_bytes", "600")];
        assert_eq!(limit(groups, &mounts("/"), &host), Some(600));
    }

    #[test]
    fn configured_options_replace_defaults_of_parallel_collector() {
        let (threads, growth) = ("-XX:ParallelGCThreads=1", "-XX:YoungGenerationSizeSupplement=0");
        assert_eq!(default_collector_options(&["-DGCTimeRatio=1"]), [PARALLEL, threads, "-XX:GCTimeRatio=19", growth]);
        assert_eq!(default_collector_options(&["-XX:GCTimeRatio=4"]), [PARALLEL, threads, growth]);
    }

    #[test]
    fn configured_options_replace_defaults_of_shared_jvm() {
        let (periodic, ratios) = ("-XX:G1PeriodicGCInterval=60000", "-XX:MinHeapFreeRatio=20 -XX:MaxHeapFreeRatio=50");
        let options = |configured: &[&str], collector| shared_jvm_options(configured, collector).join(" ");
        assert_eq!(options(&["-Xmx2g"], None), format!("{G1} {periodic} {ratios}"));
        assert_eq!(options(&[G1, "-XX:MinHeapFreeRatio=60"], Some(G1)), periodic);
        assert_eq!(options(&["-XX:G1PeriodicGCInterval=0"], None), format!("{G1} {ratios}"));
        assert_eq!(options(&["-XX:+UseZGC"], Some("-XX:+UseZGC")), "");
    }
}
