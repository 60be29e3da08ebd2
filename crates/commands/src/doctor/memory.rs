//! Estimates the memory that each worker needs after a migration. The figures are from `bench/README.md`.

use std::collections::BTreeMap;

use serde::Serialize;

/// A worker without connectors (`bench/idle`), and during a large snapshot (`bench/databases`).
const WORKER_MIB: (usize, usize) = (42, 130);

/// How many idle tasks take one MiB (`bench/idle`: 71 MiB for 1,000 sinks).
const TASKS_PER_MIB: usize = 14;

/// A JVM with one connector (`bench/jar-connectors`), and with a busy one (`bench/real-plugins`).
const JVM_MIB: (usize, usize) = (110, 650);

/// The peak of a JVM that connectors share: a full heap of 2 GiB, and the JVM's own memory.
const SHARED_JVM_PEAK_MIB: usize = 2200;

/// What each further connector adds to a JVM (`bench/jar-connectors`).
const SHARING_CONNECTOR_MIB: usize = 12;

/// What one connector that is not stopped needs.
#[derive(Debug, Clone)]
pub struct Load {
    pub tasks: usize,
    /// Connectors with the same key share a JVM on each worker. `None` if the connector needs no JVM.
    pub jvm: Option<String>,
}

/// The estimate for each worker, if the connectors and tasks are spread evenly.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Estimate {
    pub workers: usize,
    pub jvms: usize,
    pub idle_mib: usize,
    pub busy_mib: usize,
}

pub fn estimate(loads: &[Load], workers: usize) -> Estimate {
    let workers = workers.max(1);
    let tasks_mib = loads.iter().map(|load| load.tasks).sum::<usize>().div_ceil(TASKS_PER_MIB);
    let mut groups: BTreeMap<&str, Vec<&Load>> = BTreeMap::new();
    for (jvm, load) in loads.iter().filter_map(|load| Some((load.jvm.as_deref()?, load))) {
        groups.entry(jvm).or_default().push(load);
    }
    let (mut jvms, mut idle, mut busy) = (0, tasks_mib, tasks_mib);
    for group in groups.values() {
        // A connector instance and each of its tasks may be on a different worker, and need a JVM there.
        let presences: usize = group.iter().map(|load| (load.tasks + 1).min(workers)).sum();
        let count = presences.min(workers);
        let sharing_mib = (presences - count) * SHARING_CONNECTOR_MIB;
        let peak = if presences > count { SHARED_JVM_PEAK_MIB } else { JVM_MIB.1 };
        jvms += count;
        idle += count * JVM_MIB.0 + sharing_mib;
        busy += count * peak + sharing_mib;
    }
    // A worker cannot run part of a JVM, so the fullest worker has more than the average.
    let jvms_per_worker = jvms.div_ceil(workers);
    let share =
        |total: usize| if jvms == 0 { total.div_ceil(workers) } else { (total * jvms_per_worker).div_ceil(jvms) };
    Estimate {
        workers,
        jvms: jvms_per_worker,
        idle_mib: WORKER_MIB.0 + share(idle),
        busy_mib: WORKER_MIB.1 + share(busy),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn loads(count: usize, jvm: impl Fn(usize) -> Option<String>) -> Vec<Load> {
        (0..count).map(|number| Load { tasks: 1, jvm: jvm(number) }).collect()
    }

    #[test]
    fn the_idle_estimate_is_within_a_tenth_of_the_benchmarks() {
        for (loads, measured) in [
            (loads(1000, |_| None), 113),
            // One of two workers, which have 35 JVMs together, or one each.
            (loads(18, |number| Some(number.to_string())), 1966),
            (loads(24, |_| Some("shared".into())), 417),
        ] {
            let estimate = estimate(&loads, 1);
            assert!(estimate.idle_mib.abs_diff(measured) <= measured / 10, "{estimate:?}, but measured {measured}");
            assert!(estimate.busy_mib > estimate.idle_mib);
        }
    }

    #[test]
    fn the_busy_estimate_covers_the_measured_peaks() {
        for (connectors, measured) in [(1, 765), (10, 1308)] {
            let estimate = estimate(&loads(connectors, |_| Some("one JVM".into())), 1);
            assert!(estimate.busy_mib >= measured, "{estimate:?}, but measured {measured}");
        }
    }

    #[test]
    fn a_connector_has_a_jvm_on_each_worker_that_it_may_use() {
        let jvms = |loads: &[Load], workers| estimate(loads, workers).jvms;
        assert_eq!(jvms(&loads(6, |number| Some(number.to_string())), 3), 4);
        assert_eq!(jvms(&loads(6, |_| Some("shared".into())), 3), 1);
        assert!(estimate(&loads(1, |_| Some("own".into())), 10).idle_mib >= WORKER_MIB.0 + JVM_MIB.0);
        assert_eq!(estimate(&[], 0), Estimate { workers: 1, jvms: 0, idle_mib: 42, busy_mib: 130 });
    }
}
