//! Tests for how many units a worker claims, and for where units go when workers leave or plugins differ.
//!
//! A unit's *home* is the worker that it returns to when that worker rejoins. A *chain* is a connector's
//! transformations, predicates and converters.

use super::*;
use crate::assignment::highest_scoring;

/// This worker has capacity for two units. When another worker concurrently claims one of them, this worker must not
/// claim a third.
#[test]
fn claims_in_flight_count_against_capacity() {
    let mut worker = Scenario::joined();
    worker.members.push(member("other", 30, Nonce(99)));
    let prefers_this_worker = |name: &String| highest_scoring(&worker.members, name) == Some(Incarnation(INCARNATION));
    let names: Vec<String> =
        (0..).map(|number| format!("connector-{number}")).filter(prefers_this_worker).take(3).collect();
    worker.wanted = names.iter().map(|name| unit(name, NO_SET)).collect();
    let output = worker.fold();
    let is_claimed = |name: &&String| output.iter().any(|output| output.starts_with(&format!("claim {name} #")));
    let claimed: Vec<&String> = names.iter().filter(is_claimed).collect();
    let [taken, kept] = claimed[..] else { panic!("expected claims for two of the three units: {output:?}") };
    assert_eq!(
        worker.read(taken, held(30, 1)),
        NO_ACTIONS,
        "this worker's claims will be stored after the other worker's claim"
    );
    for (number, name) in [(1, taken), (2, kept)] {
        worker.ack(&format!("claim {name} #{number}"));
        worker.read(name, held(INCARNATION, number));
    }
    assert_eq!(worker.plane.report(None, Millis(worker.now)).loads[&Incarnation(INCARNATION)], 2);
}

/// Returns an ownership record written by this worker and incarnation.
fn record_by(worker: &str, incarnation: i64, claim: u64, held: bool) -> OwnershipRecord {
    let (incarnation, worker) = (Incarnation(incarnation), WorkerId::from(worker).digest());
    OwnershipRecord::ConnectNode(OwnershipFields {
        incarnation,
        claim,
        held,
        config_offset: 0,
        task_set: NO_SET,
        worker,
        home_worker: None,
    })
}

#[test]
fn unit_returns_to_rejoining_worker() {
    let mut worker = Scenario::joined();
    worker.members.push(Member { state: MemberState::Draining, ..member("other", 30, Nonce(99)) });
    assert_eq!(worker.fold(), ["probe other 30"]);
    worker.read("connector-c", record_by("other", 30, 1, HELD));
    worker.wanted = vec![unit("connector-c", NO_SET)];
    assert_eq!(worker.fold(), NO_ACTIONS);
    assert_eq!(worker.read("connector-c", record_by("other", 30, 1, RELEASED)), ["claim connector-c #1"]);
    worker.ack("claim connector-c #1");
    let claim = worker.written.expect("a claim was just written");
    assert_eq!(worker.read("connector-c", OwnershipRecord::ConnectNode(claim)), ["start connector-c #1"]);
    assert_eq!(worker.plane.ownership_fields("connector-c"), Some(claim), "every status of the unit repeats its home");
    worker.members.pop();
    assert_eq!(worker.fold(), NO_ACTIONS);
    worker.members.push(member("third", 35, Nonce(98)));
    assert_eq!(worker.fold(), ["probe third 35"], "the new member is not the unit's home");
    worker.members.push(Member { settled: false, ..member("other", 40, Nonce(97)) });
    let output = worker.fold();
    assert!(output.contains(&"stop connector-c #1".to_owned()), "{output:?}");
}

/// The next claimant may not have read yet that this worker is leaving.
#[test]
fn release_by_leaving_worker_names_it_as_home() {
    let mut worker = Scenario::running("connector-c", NO_SET);
    let deadline = Millis(worker.now + 20_000);
    assert_eq!(worker.step(Event::Shutdown { deadline }), ["draining", "stop connector-c #1"]);
    worker.report_stopped("connector-c", 1);
    let released = worker.written.expect("a release was just written");
    assert_eq!((released.held, released.home_worker), (false, Some(released.worker)));
}

#[test]
fn unit_moves_when_its_plugin_changes() {
    let mut worker = Scenario::running("connector-c", NO_SET);
    let plugin_set = |names: &[&str]| Some(Arc::new(names.iter().copied().map(str::to_owned).collect()));
    worker.members[0].plugins = plugin_set(&["File"]);
    worker.members.push(Member { plugins: plugin_set(&["File", "Orders"]), ..member("other", 30, Nonce(99)) });
    assert_eq!(worker.fold(), ["probe other 30"]);
    worker.wanted[0].plugin = "Orders".into();
    assert_eq!(worker.fold(), ["stop connector-c #1"]);
}

#[test]
fn unit_moves_when_its_chain_needs_another_plugin() {
    let mut worker = Scenario::running("connector-c", NO_SET);
    let plugin_set = |names: &[&str]| Some(Arc::new(names.iter().copied().map(str::to_owned).collect()));
    let with_chain = |chain_plugins: &[&str], member| Member {
        plugins: plugin_set(&["File"]),
        chain_plugins: plugin_set(chain_plugins),
        ..member
    };
    worker.members[0] = with_chain(&[], worker.members[0].clone());
    worker.members.push(with_chain(&["Avro"], member("other", 30, Nonce(99))));
    assert_eq!(worker.fold(), ["probe other 30"]);
    worker.wanted[0].chain_plugins = ["Avro".to_owned()].into();
    assert_eq!(worker.fold(), ["stop connector-c #1"]);
}
