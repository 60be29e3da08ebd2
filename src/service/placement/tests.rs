//! Tests which drains and moves are accepted, and how problems with the placement are explained.

use connect_api::TimestampType;
use connect_backend::ConsumerRecord;
use connect_cluster::Millis;
use connect_rest_model::{ConditionSeverity, PINS_MAX};
use connect_storage::config_records::ConfigRecord;
use connect_storage::config_writes;
use connect_storage::fold::fold;
use connect_storage::records::RawConfig;
use connect_storage::status_store::StatusState;
use serde_json::{Value, json};

use super::replacements::{EXPIRED_AFTER_MS, REPLACED_AFTER_MS};
use super::*;
use crate::service::HerderError;

#[derive(Default)]
struct Cluster {
    state: ClusterState,
    absences: Absences,
}

impl Cluster {
    /// Returns a cluster with the workers `small` and `large`, and the connectors `any` and `heavy`.
    fn new() -> Cluster {
        let mut cluster = Cluster::default();

        cluster.join("h:1", "joined", &json!({"name": "small", "labels": {}, "excluded": ["shop-*"]}));
        cluster.join("h:2", "joined", &json!({"name": "large", "labels": {"pool": "large"}, "excluded": ["shop-*"]}));
        cluster.create("any", "", 2);
        cluster.create("heavy", "pool=large", 1);

        cluster
    }

    fn write(&mut self, records: Vec<ConfigRecord>) {
        for record in records {
            let record = ConsumerRecord {
                partition_index: 0,
                offset: self.state.next_offset(),
                timestamp: -1,
                timestamp_type: TimestampType::CreateTime,
                key: Some(record.key()),
                value: record.value(),
                headers: Vec::new(),
            };

            self.state = fold(self.state.clone(), &record).0;
        }
    }

    fn join(&mut self, id: &str, state: &str, profile: &Value) {
        let key = format!("worker-{id}").into();
        let value = json!({"state": state, "nonce": "1", "rest_url": "", "profile": profile}).to_string().into();

        self.write(vec![ConfigRecord::decode(0, Some(&key), Some(&value)).unwrap()]);
    }

    fn create(&mut self, name: &str, selector: &str, tasks: usize) {
        let config = RawConfig::from([("worker.selector".to_owned(), Some(selector.to_owned()))]);

        self.write(config_writes::put_connector(&self.state, name, config, None));
        self.write(config_writes::put_tasks(&self.state, name, vec![RawConfig::new(); tasks]));
    }

    fn change<T>(
        &mut self,
        change: impl FnOnce(&ClusterState, &mut PlacementRecord) -> HerderResult<T>,
    ) -> HerderResult<T> {
        let mut record = changes::current_record(&self.state);
        let response = change(&self.state, &mut record)?;

        self.write(changes::records_to_write(&self.state, record)?);

        Ok(response)
    }

    fn drain(&mut self, worker: &str, force: bool) -> HerderResult<DrainResponse> {
        self.change(|state, record| changes::drain(state, record, worker, force))
    }

    fn undrain(&mut self, worker: &str) -> HerderResult<DrainResponse> {
        self.change(|state, record| changes::undrain(state, record, worker))
    }

    fn pin(&mut self, moves: &[(&str, u32, &str)]) -> HerderResult<PinsResponse> {
        let to_move = |(connector, task, to): &(&str, u32, &str)| TaskMove {
            connector: (*connector).to_owned(),
            task: *task,
            to: (*to).to_owned(),
        };
        let moves: Vec<TaskMove> = moves.iter().map(to_move).collect();

        self.change(|state, record| changes::pin(state, record, &moves))
    }

    fn join_pods(&mut self, deployment: &str, names: &[&str]) {
        for name in names {
            self.join(name, "joined", &json!({"name": name, "deployment": deployment, "labels": {}, "excluded": []}));
        }
    }

    fn leave(&mut self, ids: &[&str]) {
        self.write(ids.iter().copied().map(config_writes::member_tombstone).collect());
    }

    /// Applies the absences at this time, and returns the workers to which the tasks of `any` are then pinned.
    fn pins_at(&mut self, now_ms: u64) -> Vec<String> {
        self.absences.update(&self.state, Millis(now_ms));

        let mut record = changes::current_record(&self.state);
        self.absences.apply(&self.state, &mut record, Millis(now_ms));
        self.write(changes::records_to_write(&self.state, record).unwrap());

        self.state.pins("any").into_iter().flat_map(|pins| pins.tasks.values().cloned()).collect()
    }

    fn problem(&self, connector: &str) -> Option<(ConditionSeverity, String)> {
        let constraints = wanted::constraints(connector, self.state.connector(connector).unwrap());

        placement_problem(&members(&self.state), &constraints).map(|problem| (problem.severity, problem.message))
    }
}

#[track_caller]
fn assert_conflict<T: std::fmt::Debug>(result: HerderResult<T>, text: &str) {
    assert!(matches!(&result, Err(HerderError::Conflict(message)) if message.contains(text)), "{result:?}");
}

#[test]
fn last_worker_of_a_connector_is_drained_only_by_force() {
    let mut cluster = Cluster::new();

    assert_conflict(cluster.drain("large", false), "the only worker that can run heavy;");
    assert_eq!(cluster.drain("h:2", true).unwrap().stranded, ["heavy"]);

    // The first drain counts although its worker has not published it yet.
    assert_conflict(cluster.drain("small", false), "the only worker that can run any;");
}

#[test]
fn drain_is_stored_by_name_and_can_be_undone_for_an_absent_worker() {
    let mut cluster = Cluster::new();

    assert_eq!(cluster.drain("h:1", false).unwrap().name, "small");
    cluster.write(vec![config_writes::member_tombstone("h:1")]);
    assert!(cluster.state.placement().is_drained("small", "h:3"));

    assert!(matches!(cluster.undrain("h:1"), Err(HerderError::NotFound(_))));
    assert!(!cluster.undrain("small").unwrap().drained);
    assert_eq!(**cluster.state.placement(), PlacementRecord::default());
}

#[test]
fn shared_name_is_rejected() {
    let mut cluster = Cluster::new();
    cluster.join("h:3", "joined", &json!({"name": "small", "labels": {}, "excluded": []}));

    assert_conflict(cluster.drain("h:3", false), "its own worker.name");
    assert_conflict(cluster.pin(&[("any", 0, "h:3")]), "its own worker.name");
}

#[test]
fn moves_are_accepted_together_or_not_at_all() {
    let mut cluster = Cluster::new();
    cluster.create("shop-a", "", 1);
    let valid = ("any", 0, "h:1");

    assert_conflict(cluster.pin(&[valid, ("heavy", 0, "small")]), "lacks a label");
    assert_conflict(cluster.pin(&[valid, ("shop-a", 0, "small")]), "team");
    assert!(matches!(cluster.pin(&[valid, valid]), Err(HerderError::BadRequest(_))));

    for unknown in [("any", 2, "small"), ("none", 0, "small"), ("any", 1, "none")] {
        assert!(matches!(cluster.pin(&[valid, unknown]), Err(HerderError::NotFound(_))), "{unknown:?}");
    }

    assert_eq!(cluster.state.placement().pin_count(), 0);
    assert_eq!(cluster.pin(&[valid, ("heavy", 0, "large")]), Ok(PinsResponse { changed: 2, pins: 2 }));
    assert_eq!(cluster.pin(&[valid]), Ok(PinsResponse { changed: 0, pins: 2 }));

    cluster.drain("small", false).unwrap();
    assert_conflict(cluster.pin(&[valid]), "it is drained");

    let unpinned = cluster.change(|_, record| Ok(changes::unpin(record, Some("any"))));
    assert_eq!(unpinned, Ok(PinsResponse { changed: 1, pins: 1 }));
}

#[test]
fn pins_are_limited_and_end_with_their_connector() {
    let mut cluster = Cluster::new();
    cluster.create("many", "", PINS_MAX);

    let moves: Vec<_> = (0..PINS_MAX as u32).map(|task| ("many", task, "small")).collect();
    cluster.pin(&moves).unwrap();
    assert_conflict(cluster.pin(&[("any", 0, "small")]), "at most 2000 tasks");

    cluster.write(config_writes::delete_connector("many"));
    assert_eq!(cluster.pin(&[("any", 0, "small")]), Ok(PinsResponse { changed: 1, pins: 1 }));
}

#[test]
fn connector_without_a_worker_gets_the_cause_and_the_remedy() {
    let mut cluster = Cluster::new();
    cluster.create("gpu", "pool=gpu", 1);
    cluster.create("reference", "${env:POOL}", 1);
    cluster.create("shop-a", "", 1);
    cluster.join("h:2", "drained", &json!({"name": "large", "labels": {"pool": "large"}, "excluded": ["shop-*"]}));

    for (connector, text) in [
        ("gpu", "no worker has the labels pool=gpu; start a worker"),
        ("reference", "worker.selector is invalid"),
        ("shop-a", "no worker of its team"),
        ("heavy", "undo the drain of large"),
    ] {
        let (severity, message) = cluster.problem(connector).unwrap();

        assert!(severity == ConditionSeverity::Blocked && message.contains(text), "{message}");
    }

    assert_eq!(cluster.problem("any"), None);
}

#[test]
fn view_has_only_the_visible_connectors() {
    let mut cluster = Cluster::new();
    cluster.pin(&[("heavy", 0, "h:2")]).unwrap();

    let view = view::placement_view(&cluster.state, &StatusState::default(), |name| name == "heavy");
    let [heavy] = &view.connectors[..] else { panic!("{view:?}") };

    assert_eq!(view.eligible_workers(heavy), ["h:2"]);
    assert_eq!(heavy.tasks[0].pinned_to.as_deref(), Some("large"));
}

#[test]
fn pins_pass_to_separate_replacements_in_every_update() {
    let mut cluster = Cluster::new();
    cluster.join_pods("pods", &["a", "b"]);
    cluster.pin(&[("any", 0, "a"), ("any", 1, "b")]).unwrap();

    cluster.join_pods("pods", &["c", "d"]);
    cluster.leave(&["a", "b"]);
    assert_eq!(cluster.pins_at(0), ["a", "b"]);
    assert_eq!(cluster.pins_at(REPLACED_AFTER_MS), ["d", "c"]);

    cluster.join_pods("pods", &["e"]);
    cluster.leave(&["c"]);
    assert_eq!(cluster.pins_at(REPLACED_AFTER_MS), ["d", "c"]);
    assert_eq!(cluster.pins_at(2 * REPLACED_AFTER_MS), ["d", "e"]);
}

#[test]
fn drain_and_pins_without_replacement_expire_only_in_a_deployment() {
    let mut cluster = Cluster::new();
    cluster.join_pods("pods", &["a", "older"]);
    cluster.pin(&[("any", 0, "a"), ("any", 1, "small")]).unwrap();
    cluster.drain("a", false).unwrap();
    cluster.drain("small", false).unwrap();

    cluster.join_pods("other", &["unrelated"]);
    cluster.leave(&["a", "h:1"]);
    cluster.pins_at(0);

    assert_eq!(cluster.pins_at(EXPIRED_AFTER_MS - 1), ["a", "small"]);
    assert_eq!(cluster.pins_at(EXPIRED_AFTER_MS), ["small"]);
    assert_eq!(Vec::from_iter(&cluster.state.placement().drains), ["small"]);
    assert!(cluster.state.placement().replaceable.is_empty());
}

#[test]
fn restarted_container_keeps_its_drain_and_pins() {
    let mut cluster = Cluster::new();
    cluster.join_pods("pods", &["a"]);
    cluster.pin(&[("any", 0, "a")]).unwrap();
    cluster.drain("a", false).unwrap();

    cluster.leave(&["a"]);
    cluster.pins_at(0);
    cluster.join_pods("pods", &["a", "b"]);

    assert_eq!(cluster.pins_at(EXPIRED_AFTER_MS), ["a"]);
    assert!(cluster.state.placement().is_drained("a", "a"));
}
