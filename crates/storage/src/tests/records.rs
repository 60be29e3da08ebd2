//! Tests that pin the encoding of the records and fields that connect-node adds. Workers of different versions share
//! these topics, so a change here needs a new format version.

use super::super::config_records::{Commit, ConfigRecord, Fingerprint, RestartRequest, SessionKey, TargetState};
use super::super::config_writes;
use super::super::status_records::{
    RestartStatus, StallStatus, StatusRecord, StatusTopicRecord, TopicUse, UnitId, UnitState,
};
use super::*;
use connect_cluster::{Incarnation, MemberState, NO_SET, Nonce, OwnershipFields, WorkerId};

/// Asserts that `record` encodes to this key and value, and decodes back.
fn assert_round_trip(record: ConfigRecord, key: &str, value: Option<&str>) {
    let (written_key, written) = (record.key(), record.value());
    assert_eq!(written_key, key);
    assert_eq!(written.as_deref(), value.map(str::as_bytes), "{key}");
    assert_eq!(ConfigRecord::decode(0, Some(&written_key), written.as_ref()), Ok(record));
}

fn joined() -> MemberRecord {
    MemberRecord {
        gossip_address: "h:7946".into(),
        node_version: "0.1.0".into(),
        ..MemberRecord::for_tests(Nonce(0xfedc_ba98_7654_3210), "http://h:8083/")
    }
}

#[test]
fn member_record_of_the_first_release_is_decoded_and_outdated() {
    let value = r#"{"v":1,"state":"joined","nonce":"fedcba9876543210","group_id":"workers","rest_url":"http://h:8083/",
        "gossip_address":"h:7946","settled":false,"node_version":"0.1.0"}"#;

    let decoded = ConfigRecord::decode(0, Some(&"worker-h".into()), Some(&value.into()));
    assert_eq!(decoded, Ok(ConfigRecord::Member("h".into(), Some(joined()))));

    let is_outdated = |version: &str| MemberRecord { node_version: version.to_owned(), ..joined() }.is_outdated();
    assert!(["", "0.1.0", "0.5.0"].into_iter().all(is_outdated));
    assert!(!["0.6.0", "0.10.1", "1.0.0", env!("CARGO_PKG_VERSION")].into_iter().any(is_outdated));
}

#[test]
fn config_record_extensions_round_trip() {
    assert_round_trip(
        ConfigRecord::Member("h:8083".into(), Some(joined())),
        "worker-h:8083",
        Some(concat!(
            r#"{"v":1,"state":"joined","nonce":"fedcba9876543210","extension_ms":0,"isolation_ms":0,"#,
            r#""write_leases":true,"group_id":"workers","#,
            r#""rest_url":"http://h:8083/","gossip_address":"h:7946","settled":false,"#,
            r#""node_version":"0.1.0"}"#
        )),
    );
    let draining = MemberRecord {
        state: MemberState::Draining,
        incarnation: Some(Incarnation(17)),
        plugins: Some(Arc::new(["a.File", "File"].map(str::to_owned).into())),
        chain_plugins: Some(Arc::new(["converter Avro".to_owned()].into())),
        fence_ms: Some(1000),
        lease_ms: Some(500),
        ..joined()
    };
    assert_round_trip(
        ConfigRecord::Member("h:8083".into(), Some(draining)),
        "worker-h:8083",
        Some(concat!(
            r#"{"v":1,"state":"draining","nonce":"fedcba9876543210","incarnation":17,"#,
            r#""plugins":["File","a.File"],"chain":["converter Avro"],"fence_ms":1000,"lease_ms":500,"#,
            r#""extension_ms":0,"isolation_ms":0,"write_leases":true,"#,
            r#""group_id":"workers","rest_url":"http://h:8083/","gossip_address":"h:7946","#,
            r#""settled":false,"node_version":"0.1.0"}"#
        )),
    );
    assert_round_trip(config_writes::member_tombstone("h:8083"), "worker-h:8083", None);
    assert_round_trip(ConfigRecord::WriteLock("h:8083".into(), true), "turn-h:8083", Some(r#"{"v":1}"#));
    assert_round_trip(ConfigRecord::WriteLock("h:8083".into(), false), "turn-h:8083", None);
    let commit = Commit { tasks: 3, config: Some(Fingerprint(0xab)), predecessor_commit: None };
    assert_round_trip(
        ConfigRecord::Commit("a".into(), commit),
        "commit-a",
        Some(r#"{"tasks":3,"v":1,"config":"00000000000000ab"}"#),
    );
    assert_round_trip(
        ConfigRecord::Commit("a".into(), Commit { predecessor_commit: Some(17), ..commit }),
        "commit-a",
        Some(r#"{"tasks":3,"v":1,"config":"00000000000000ab","former":17}"#),
    );
    let request = RestartRequest { include_tasks: false, only_failed: true, task: Some(2) };
    assert_round_trip(
        config_writes::restart("a", request),
        "restart-connector-a",
        Some(r#"{"include-tasks":false,"only-failed":true,"v":1,"task":2}"#),
    );
}

#[test]
fn java_records_round_trip() {
    let config_with_null = RawConfig::from([("a".into(), None), ("b".into(), Some("\u{1f}\u{1f600}/".into()))]);
    assert_round_trip(
        ConfigRecord::Task("näme-1 x".into(), 12, config_with_null),
        "task-näme-1 x-12",
        Some(r#"{"properties":{"a":null,"b":"\u001F\uD83D\uDE00/"}}"#),
    );
    assert_round_trip(
        ConfigRecord::TargetState("a".into(), Some(TargetState::Stopped)),
        "target-state-a",
        Some(r#"{"state":"PAUSED","state.v2":"STOPPED"}"#),
    );
    assert_round_trip(ConfigRecord::TaskCount("a".into(), 2), "tasks-fencing-a", Some(r#"{"task-count":2}"#));
    assert_round_trip(
        ConfigRecord::LoggerLevel("a.b".into(), "DEBUG".into()),
        "logger-cluster-a.b",
        Some(r#"{"level":"DEBUG"}"#),
    );
    let key = SessionKey { key: "c2VjcmV0".into(), algorithm: "HmacSHA256".into(), creation_timestamp: 1 };
    assert!(!format!("{key:?}").contains("c2VjcmV0"));
    assert_round_trip(
        ConfigRecord::SessionKey(key),
        "session-key",
        Some(r#"{"key":"c2VjcmV0","algorithm":"HmacSHA256","creation-timestamp":1}"#),
    );
}

#[test]
fn unknown_fields_are_ignored() {
    let key = "worker-w".into();
    let value = r#"{"v":2,"state":"joined","nonce":"1","rest_url":"r","zone":"b"}"#.into();
    let record = ConfigRecord::decode(0, Some(&key), Some(&value)).unwrap();
    assert!(matches!(record, ConfigRecord::Member(id, Some(member)) if id == "w" && member.nonce == Nonce(1)));
}

/// A worker with an unreadable plugin list is treated as if it did not advertise its plugins.
#[test]
fn unknown_plugin_list_format_is_ignored() {
    let key = "worker-w".into();
    for plugins in [r#""File""#, r#"["File",{"class":"Orders"}]"#] {
        let value = format!(r#"{{"v":2,"state":"joined","nonce":"1","rest_url":"r","plugins":{plugins}}}"#).into();
        let record = ConfigRecord::decode(0, Some(&key), Some(&value)).unwrap();
        let ConfigRecord::Member(_, Some(member)) = record else { panic!("{record:?}") };
        assert_eq!(member.plugins, None, "{plugins}");
    }
}

/// A draining member keeps its units but is assigned no new ones.
#[test]
fn unknown_member_state_is_treated_as_draining() {
    let key = "worker-w".into();
    let value = r#"{"v":2,"state":"resting","nonce":"1","incarnation":17,"rest_url":"r"}"#.into();
    let record = ConfigRecord::decode(0, Some(&key), Some(&value)).unwrap();
    let ConfigRecord::Member(_, Some(member)) = record else { panic!("{record:?}") };
    assert_eq!((member.state, member.incarnation), (MemberState::Draining, Some(Incarnation(17))));
}

/// If the whole record were ignored, a running unit would appear to be unclaimed.
#[test]
fn unknown_unit_state_keeps_ownership() {
    let key = "status-task-a-0".into();
    let value = concat!(
        r#"{"v":2,"state":"WARMING","worker_id":"h:8083","generation":0,"#,
        r#""incarnation":17,"claim":3,"held":true,"at":40,"set":5}"#
    );
    let value = value.into();
    let record = StatusTopicRecord::decode(0, Some(&key), Some(&value)).unwrap();
    let StatusTopicRecord::Status(_, Some(status)) = record else { panic!("{record:?}") };
    assert_eq!((status.state, status.ownership), (UnitState::Unassigned, Some(held(5))));
}

/// Returns the ownership fields that worker `h:8083` writes for a unit that it holds.
fn held(task_set: i64) -> OwnershipFields {
    let worker = WorkerId::from("h:8083").digest();
    OwnershipFields {
        incarnation: Incarnation(17),
        claim: 3,
        held: true,
        config_offset: 40,
        task_set,
        worker,
        home_worker: None,
    }
}

/// The restart decision is encoded after Java's fields and the ownership fields. A malformed value is treated as absent
/// and does not affect the other fields.
#[test]
fn restart_status_round_trips() {
    let ownership = held(NO_SET);
    let build = |restart| {
        let (state, worker_id) = (UnitState::Failed, "h:8083".to_owned());
        let ownership = Some(ownership);
        let status = StatusRecord { state, worker_id, ownership, restart, ..StatusRecord::unknown() };
        StatusTopicRecord::Status(UnitId::Connector("a".into()), Some(status))
    };
    let waiting =
        RestartStatus { breaker_open: false, attempt: 2, since_ms: 5, next_at_ms: Some(9), reason: "it broke".into() };
    let open = RestartStatus { breaker_open: true, next_at_ms: None, ..waiting.clone() };
    let key = build(None).key();
    for (restart, expected) in [
        (&waiting, r#""restart":{"breaker":"closed","attempt":2,"since_ms":5,"next_at_ms":9,"reason":"it broke"}}"#),
        (&open, r#""restart":{"breaker":"open","attempt":2,"since_ms":5,"next_at_ms":null,"reason":"it broke"}}"#),
    ] {
        let record = build(Some(Box::new(restart.clone())));
        let value = record.value().unwrap();
        let text = std::str::from_utf8(&value).unwrap().to_owned();
        assert!(text.ends_with(&format!(r#""set":-1,{expected}"#)), "{text}");
        assert_eq!(StatusTopicRecord::decode(0, Some(&key), Some(&value)), Ok(record));
        for malformed in ["true", "{}", r#"{"breaker":"open","attempt":-1,"since_ms":5,"reason":"x"}"#] {
            let start = text.find(r#","restart":"#).unwrap();
            let value = format!(r#"{},"restart":{malformed}}}"#, &text[..start]).into();
            assert_eq!(StatusTopicRecord::decode(0, Some(&key), Some(&value)), Ok(build(None)), "{malformed}");
        }
    }
}

/// A malformed `stall` field is treated as absent.
#[test]
fn stall_status_round_trips() {
    let ownership = held(NO_SET);
    let build = |stall| {
        let (state, worker_id) = (UnitState::Running, "h:8083".to_owned());
        let ownership = Some(ownership);
        let status = StatusRecord { state, worker_id, ownership, stall, ..StatusRecord::unknown() };
        StatusTopicRecord::Status(UnitId::Task("a".into(), 0), Some(status))
    };
    let stall = StallStatus { since_ms: 5, cause: "put() has not returned".into(), ..StallStatus::default() };
    let record = build(Some(Box::new(stall)));
    let (key, value) = (record.key(), record.value().unwrap());
    let text = std::str::from_utf8(&value).unwrap().to_owned();
    let expected = r#""set":-1,"stall":{"since_ms":5,"cause":"put() has not returned","detail":null}}"#;
    assert!(text.ends_with(expected), "{text}");
    assert_eq!(StatusTopicRecord::decode(0, Some(&key), Some(&value)), Ok(record));
    for malformed in ["7", "{}", r#"{"since_ms":"x","cause":"y"}"#] {
        let value = text.replace(r#"{"since_ms":5,"cause":"put() has not returned","detail":null}"#, malformed).into();
        assert_eq!(StatusTopicRecord::decode(0, Some(&key), Some(&value)), Ok(build(None)), "{malformed}");
    }
}

#[test]
fn ownership_fields_round_trip() {
    let ownership = OwnershipFields { home_worker: Some(0xfe), ..held(NO_SET) };
    let status = StatusRecord {
        state: UnitState::Running,
        trace: None,
        worker_id: "h:8083".into(),
        generation: 0,
        version: Some("1".into()),
        ownership: Some(ownership),
        restart: None,
        stall: None,
        failure: None,
        skipped: None,
        runtime: None,
    };
    let record = StatusTopicRecord::Status(UnitId::Task("a-b".into(), 0), Some(status));
    let (key, value) = (record.key(), record.value());
    assert_eq!(key, "status-task-a-b-0");
    let expected = concat!(
        r#"{"state":"RUNNING","trace":null,"worker_id":"h:8083","generation":0,"version":"1","v":1,"#,
        r#""incarnation":17,"claim":3,"held":true,"at":40,"set":-1,"home":"00000000000000fe"}"#
    );
    assert_eq!(value.as_deref(), Some(expected.as_bytes()));
    assert_eq!(StatusTopicRecord::decode(0, Some(&key), value.as_ref()), Ok(record));
}

#[test]
fn topic_use_includes_task_set_if_known() {
    let java = r#"{"topic":{"name":"t","connector":"a","task":3,"discoverTimestamp":17}}"#;
    let ours = r#"{"topic":{"name":"t","connector":"a","task":3,"discoverTimestamp":17,"v":1,"set":5}}"#;
    for (task_set, expected) in [(None, java), (Some(5), ours)] {
        let value = Some(TopicUse { task: 3, discovered_at: 17, task_set });
        let record = StatusTopicRecord::TopicUse { topic: "t".into(), connector: "a".into(), value };
        let (key, value) = (record.key(), record.value());
        assert_eq!(value.as_deref(), Some(expected.as_bytes()));
        assert_eq!(StatusTopicRecord::decode(0, Some(&key), value.as_ref()), Ok(record));
    }
}

#[test]
fn malformed_statuses_are_errors() {
    for (key, value) in [
        ("status-task-a", "{}"),
        ("status-topic-t", "{}"),
        ("status-topic-t:other-a", "{}"),
        ("status-connector-a", r#"{"state":"NEWSTATE","worker_id":"a","generation":1}"#),
        ("status-connector-a", r#"{"state":"RUNNING","worker_id":"a"}"#),
        ("status-connector-a", r#"{"state":"RUNNING","generation":1.0}"#),
        ("status-connector-a", r#"{"state":"RUNNING","generation":1,"incarnation":1}"#),
        ("status-connector-a", r#"{"state":"RUNNING","generation":1,"incarnation":1,"claim":-1,"held":true,"at":1}"#),
        ("unknown", "{}"),
    ] {
        let (key, value) = (key.into(), value.into());
        let error = StatusTopicRecord::decode(5, Some(&key), Some(&value)).unwrap_err();
        assert_eq!(error.offset, 5, "{error}");
    }
}

#[test]
fn fingerprint_distinguishes_configurations() {
    let build = |pairs: &[(&str, Option<&str>)]| {
        Fingerprint::from_config(
            &pairs.iter().map(|(name, value)| ((*name).to_owned(), value.map(str::to_owned))).collect(),
        )
    };
    let all = [
        build(&[]),
        build(&[("a", None)]),
        build(&[("a", Some(""))]),
        build(&[("a", Some("b"))]),
        build(&[("ab", Some(""))]),
        build(&[("a", Some("b")), ("c", None)]),
    ];
    let distinct: std::collections::HashSet<_> = all.iter().collect();
    assert_eq!(distinct.len(), all.len());
    // Fingerprints are stored in the topic, so the algorithm must never change.
    assert_eq!(build(&[("a", Some("b"))]), Fingerprint(0x6693_466f_1f46_1e3b));
}
