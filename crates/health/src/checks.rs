//! Combines what each worker reports about itself into the checks of `connect-node doctor`.

use std::collections::{BTreeMap, BTreeSet};

use connect_rest_model::{Check, CheckOutcome, MissingWorker};
use serde::{Deserialize, Serialize};

/// From this difference on, the times in logs, histories and statuses appear out of order.
const CLOCK_WARNING_MS: i64 = 2000;

/// From this difference on, compaction may remove claims that a starting worker must see.
const CLOCK_FAILURE_MS: i64 = 30_000;

/// The maximum number of names in one message.
const NAMES_MAX: usize = 5;

/// What one worker knows about itself. Workers of different versions exchange it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkerReport {
    pub checks: Vec<Check>,
    /// The members that this worker's gossip does not hear, or `None` if it does not gossip.
    pub unheard: Option<Vec<String>>,
    /// Each plugin that can run, with its version.
    pub plugins: BTreeSet<String>,
    /// The settings that should be the same on all workers.
    pub settings: BTreeMap<String, String>,
    /// A hash of the roles that the worker enforces, or `None` if it has no access file.
    pub access_hash: Option<u64>,
}

/// The report of each worker that has responded, by worker id.
pub type Reports<'a> = [(&'a str, &'a WorkerReport)];

/// Returns the checks of all workers, each finding once, followed by the checks that compare workers.
/// `gossip_addresses` has the address of each member.
pub fn combine(
    reports: &Reports,
    missing: &[MissingWorker],
    gossip_addresses: &BTreeMap<String, String>,
) -> Vec<Check> {
    let silent = |MissingWorker { worker_id, reason }: &MissingWorker| {
        let remedy = "Check that it runs the same version, and that the other workers can reach its REST port";
        Check::failure("workers", format!("{worker_id} was not checked, because {reason}"), remedy)
    };
    let mut checks = Check::or_ok("workers", missing.iter().map(silent));
    for (worker, check) in reports.iter().flat_map(|(worker, it)| it.checks.iter().map(move |check| (worker, check))) {
        let is_same = |known: &Check| {
            (&known.name, known.outcome, &known.message) == (&check.name, check.outcome, &check.message)
        };
        let index = checks.iter().position(is_same).unwrap_or_else(|| {
            checks.push(check.clone());
            checks.len() - 1
        });
        checks[index].workers.push((*worker).to_owned());
    }
    checks.extend(gossip(reports, gossip_addresses));
    checks.extend(differing_plugins(reports));
    checks.extend(Check::or_ok("settings", differing_settings(reports)));
    if let Some(groups) = grouped(reports, |report| report.access_hash) {
        let groups: Vec<String> = groups.values().map(|workers| list(workers)).collect();
        let message = format!("the access file differs between workers: {}", groups.join(" versus "));
        checks.push(Check::failure("access files", message, "Give every worker the same access.file"));
    }
    checks
}

fn gossip(reports: &Reports, addresses: &BTreeMap<String, String>) -> Vec<Check> {
    if reports.iter().all(|(_, report)| report.unheard.is_none()) {
        return Vec::new();
    }
    let mut listeners: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (worker, report) in reports {
        report.unheard.iter().flatten().for_each(|unheard| listeners.entry(unheard).or_default().push(worker));
    }
    let failure = |(unheard, listeners): (&str, Vec<&str>)| {
        let address = addresses.get(unheard).map_or(unheard, String::as_str);
        let port = address.rsplit(':').next().unwrap_or(address);
        let remedy = format!("Open UDP port {port} between the workers, and give them the same cluster.secret");
        Check::failure("gossip", format!("{unheard} is not heard by the gossip of {}", list(&listeners)), remedy)
    };
    Check::or_ok("gossip", listeners.into_iter().map(failure))
}

fn differing_plugins(reports: &Reports) -> Vec<Check> {
    let all: BTreeSet<&String> = reports.iter().flat_map(|(_, report)| &report.plugins).collect();
    let lacking = |(worker, report): &(&str, &WorkerReport)| {
        let absent: Vec<&str> = all.iter().filter(|it| !report.plugins.contains(**it)).map(|it| it.as_str()).collect();
        let message = format!("{worker} lacks plugins that other workers have: {}", list(&absent));
        (!absent.is_empty()).then(|| Check::warning("plugins", message, "Install the same plugins on every worker"))
    };
    reports.iter().filter_map(lacking).collect()
}

fn differing_settings(reports: &Reports) -> Vec<Check> {
    let names: BTreeSet<&String> = reports.iter().flat_map(|(_, report)| report.settings.keys()).collect();
    let differing = |name: &String| {
        let groups = grouped(reports, |report| report.settings.get(name).cloned())?;
        let describe = |(value, workers): (&Option<String>, &Vec<&str>)| {
            format!("{} on {}", value.as_deref().unwrap_or("not set"), list(workers))
        };
        let message = format!("{name} is {}", groups.iter().map(describe).collect::<Vec<_>>().join(", but "));
        Some(Check::warning("settings", message, "Use one value on every worker, unless an upgrade is in progress"))
    };
    names.into_iter().filter_map(differing).collect()
}

/// Groups the workers by a value. Returns `None` if they all have the same.
fn grouped<'a, V: Ord>(reports: &Reports<'a>, value: impl Fn(&WorkerReport) -> V) -> Option<BTreeMap<V, Vec<&'a str>>> {
    let mut groups: BTreeMap<V, Vec<&str>> = BTreeMap::new();
    reports.iter().for_each(|(worker, report)| groups.entry(value(report)).or_default().push(worker));
    (groups.len() > 1).then_some(groups)
}

/// Compares the workers' wall clocks with the clock of `reference`, which requested them between `asked_ms`
/// and `answered_ms`. Only the part of a difference that this delay cannot explain counts.
pub fn clocks(readings: &[(&str, i64)], reference: &str, asked_ms: i64, answered_ms: i64) -> Vec<Check> {
    let finding = |(worker, now_ms): &(&str, i64)| {
        let (ahead, behind) = (now_ms.saturating_sub(answered_ms), asked_ms.saturating_sub(*now_ms));
        let (difference, direction) = if ahead > behind { (ahead, "ahead of") } else { (behind, "behind") };
        let outcome = match difference {
            CLOCK_FAILURE_MS.. => CheckOutcome::Failure,
            CLOCK_WARNING_MS.. => CheckOutcome::Warning,
            _ => return None,
        };
        let message = format!("the clock of {worker} is {} s {direction} the clock of {reference}", difference / 1000);
        Some(Check::new("clocks", outcome, message, "Synchronize the clocks of the workers and brokers with NTP"))
    };
    Check::or_ok("clocks", readings.iter().filter_map(finding))
}

/// Joins the first few names.
pub fn list(names: &[impl AsRef<str>]) -> String {
    let first: Vec<&str> = names.iter().take(NAMES_MAX).map(AsRef::as_ref).collect();
    match names.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(checks: Vec<Check>) -> Vec<String> {
        let describe = |check: Check| format!("{:?} {:?} {}", check.outcome, check.workers, check.message);
        checks.into_iter().filter(|check| check.outcome != CheckOutcome::Ok).map(describe).collect()
    }

    fn healthy() -> WorkerReport {
        WorkerReport {
            checks: vec![Check::ok("brokers")],
            unheard: Some(Vec::new()),
            plugins: BTreeSet::from(["a.Sink 1".into()]),
            settings: BTreeMap::from([("version".into(), "1".into())]),
            access_hash: Some(1),
        }
    }

    #[test]
    fn equal_workers_pass() {
        let checks = combine(&[("a:1", &healthy()), ("b:1", &healthy())], &[], &BTreeMap::new());
        let names: Vec<&str> = checks.iter().map(|check| check.name.as_str()).collect();
        assert_eq!(names, ["workers", "brokers", "gossip", "settings"]);
        assert_eq!(problems(checks), Vec::<String>::new());
    }

    #[test]
    fn each_difference_is_reported_once() {
        let checks = vec![Check::failure("brokers", "down", "Start them")];
        let usual = WorkerReport { checks, unheard: Some(vec!["c:1".into()]), ..healthy() };
        let settings = BTreeMap::from([("version".into(), "2".into())]);
        let odd = WorkerReport { plugins: BTreeSet::new(), settings, access_hash: None, ..healthy() };
        let missing = [MissingWorker { worker_id: "d:1".into(), reason: "it is slow".into() }];
        let addresses = BTreeMap::from([("c:1".into(), "[::1]:7".into())]);
        let checks = combine(&[("a:1", &usual), ("b:1", &usual), ("c:1", &odd)], &missing, &addresses);
        assert!(checks.iter().any(|check| check.remedy.starts_with("Open UDP port 7 ")));
        let expected = [
            "Failure [] d:1 was not checked, because it is slow",
            "Failure [\"a:1\", \"b:1\"] down",
            "Failure [] c:1 is not heard by the gossip of a:1, b:1",
            "Warning [] c:1 lacks plugins that other workers have: a.Sink 1",
            "Warning [] version is 1 on a:1, b:1, but 2 on c:1",
            "Failure [] the access file differs between workers: c:1 versus a:1, b:1",
        ];
        assert_eq!(problems(checks), expected);
    }

    #[test]
    fn a_slow_answer_is_not_a_wrong_clock() {
        let readings = [("a", 100_000), ("b", 109_000), ("c", 115_000), ("d", 40_000)];
        let expected = [
            "Warning [] the clock of c is 5 s ahead of the clock of a",
            "Failure [] the clock of d is 60 s behind the clock of a",
        ];
        assert_eq!(problems(clocks(&readings, "a", 100_000, 110_000)), expected);
    }
}
