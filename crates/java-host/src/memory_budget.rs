//! Reports JVMs that can together exceed the worker's memory limit. Their heaps are not reduced to fit, because a
//! connector that needs its heap would then fail, although most JVMs never fill theirs.

use std::time::Instant;

use connect_api::Condition;

use super::JavaRuntime;
use super::heap::{MEMORY_LIMIT, MIB};

/// A low estimate of what a JVM needs for its classes, code and threads.
const JVM_OVERHEAD_MIB: u64 = 64;

impl JavaRuntime {
    /// Returns a warning and its start time for each connector whose JVM may not fit, unless `java.options` sets the
    /// heap limit of that JVM.
    pub fn memory_warnings(&self) -> Vec<(String, (Condition, Instant))> {
        let Some(limit_bytes) = *MEMORY_LIMIT else { return Vec::new() };

        let jvms: Vec<_> = self.pools().flat_map(|pool| pool.occupied()).collect();
        let heaps_mib: Vec<u64> = jvms.iter().map(|jvm| jvm.max_heap_bytes / MIB).collect();
        let since = jvms.iter().map(|jvm| jvm.started_at).max();
        let Some(warning) = warning(&heaps_mib, limit_bytes / MIB).zip(since) else { return Vec::new() };

        let with_defaults = jvms.into_iter().filter(|jvm| !self.launcher.has_configured_heap(&jvm.key.options));

        with_defaults.flat_map(|jvm| jvm.connectors).map(|connector| (connector, warning.clone())).collect()
    }
}

fn warning(heaps_mib: &[u64], limit_mib: u64) -> Option<Condition> {
    let count = heaps_mib.len() as u64;
    let needed_mib = heaps_mib.iter().sum::<u64>() + count * JVM_OVERHEAD_MIB;

    // A single JVM has either a default that fits, or the limit that the user gave to the Java worker.
    if count < 2 || needed_mib <= limit_mib {
        return None;
    }

    let message = format!(
        "with full heaps, the {count} JVMs of its worker need {needed_mib} MiB, but the memory limit is {limit_mib} \
         MiB; raise the limit, or set -Xmx in java.options"
    );

    Some(Condition::warning(message).with_setting("java.options"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_if_several_jvms_can_exceed_the_limit() {
        assert_eq!(warning(&[2048], 1024), None);
        assert_eq!(warning(&[2048, 1024], 4096), None);

        let message = warning(&[1024, 1024], 2048).unwrap().message;
        assert!(
            message.contains("2 JVMs") && message.contains("2176 MiB") && message.contains("2048 MiB"),
            "{message}"
        );
    }
}
