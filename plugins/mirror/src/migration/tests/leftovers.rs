use super::cut_over::{all, assert_rejection};
use super::*;
use crate::definition::IDENTITY_POLICY;

#[track_caller]
fn assert_warning(warnings: &[String], ending: &str) {
    assert!(warnings.iter().any(|warning| warning.ends_with(ending)), "{ending}: {warnings:#?}");
}

#[tokio::test(start_paused = true)]
async fn complete_move_has_no_warnings() {
    let fixture = Fixture::with_group().await;
    fixture.source.create("__consumer_offsets", 1).await;

    assert_eq!(fixture.assert_safe(&all()).await.status.warnings, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn topics_and_groups_that_stay_are_named() {
    let fixture = Fixture::with_group().await;
    for topic in ["__app", "device.heartbeats", "other"] {
        fixture.source.create(topic, 1).await;
    }
    commit(&fixture.source, "presence", "device.heartbeats", 0).await;
    commit(&fixture.source, "theirs", "other", 0).await;

    let config = config(&fixture.source, &fixture.target, [("topics", "t, device.heartbeats, typo")]);
    let mut migration = Migration::new(&config, None).unwrap();
    migration.hide_groups(["theirs".to_owned()].into());

    let response = migration.cut_over(&all(), true).await;
    assert!(response.safe, "{response:#?}");
    for names in [": __app, device.heartbeats, other", ": presence, [hidden]", "match nothing in cluster a: typo"] {
        assert_warning(&response.status.warnings, names);
    }

    commit(&fixture.source, "g", "device.heartbeats", 0).await;
    assert_rejection(&migration.cut_over(&all(), true).await, "selection", "does not copy: device.heartbeats");
}

#[tokio::test(start_paused = true)]
async fn changelog_must_be_copied_under_its_own_name() {
    let fixture = Fixture::empty().await;
    fixture.target.create("t", 1).await;
    for group in ["g", "g-v2"] {
        fixture.source.write(&[fixture.record(&format!("{group}-counts-changelog"), 0)]).await;
        commit(&fixture.source, group, "t", 0).await;
    }

    let allowing = CutOverRequest { allow_other_topics: true, ..only("g") };
    let cut_over = async |topics: &str, request: &CutOverRequest| {
        let settings = [("replication.policy.class", IDENTITY_POLICY), ("topics", topics)];
        Migration::new(&config(&fixture.source, &fixture.target, settings), None).unwrap().cut_over(request, true).await
    };

    fixture.assert_rejected(&only("g"), "lost", "g-counts-changelog; copy them with the Identity").await;
    assert_rejection(&cut_over("t", &allowing).await, "lost", ": g-counts-changelog; add them");

    fixture.target.create("g-counts-changelog", 1).await;
    assert_rejection(&cut_over("t", &only("g")).await, "lost", ": g-counts-changelog; add them");
    assert_rejection(&cut_over(".*", &only("g")).await, "undiscovered", "g-counts-changelog-0 are not copied");

    fixture.target.write(&[fixture.record("g-counts-changelog", 0)]).await;
    assert!(cut_over(".*", &only("g")).await.safe);
    assert!(cut_over("t", &allowing).await.safe);
}

#[tokio::test(start_paused = true)]
async fn changed_settings_and_replaced_timestamps_are_named() {
    let fixture = Fixture::with_group().await;
    fixture.set("message.timestamp.type", "LogAppendTime").await;
    fixture.set("min.insync.replicas", "1").await;
    fixture.source.backend.admin().set_topic_setting("t", "min.insync.replicas", "2").await.unwrap();

    let warnings = fixture.assert_safe(&all()).await.status.warnings;
    assert_warning(&warnings, "min.insync.replicas is 1 instead of 2: a.t");
    assert_warning(&warnings, "has replaced the timestamps of the records: a.t");
}

#[tokio::test(start_paused = true)]
async fn schema_ids_are_noticed_in_payloads_and_headers() {
    for (value, header, has_id) in [
        (&b"\0\0\0\0\x07data"[..], "trace", true),
        (b"data", "__value_schema_id", true),
        (b"data", "apicurio.value.globalId", true),
        (b"\0\0\0\0\0\0\0\x07", "trace", false),
    ] {
        let fixture = Fixture::with_group().await;
        for (cluster, topic) in [(&fixture.source, "t"), (&fixture.target, "a.t")] {
            let headers = vec![(header.into(), None)];
            cluster.write(&[ProducerRecord { value: Some(value.into()), headers, ..fixture.record(topic, 100) }]).await;
        }

        let warnings = fixture.assert_safe(&all()).await.status.warnings;
        assert_eq!(warnings.iter().any(|it| it.ends_with("the same IDs: t")), has_id, "{value:?} {header}");
    }
}
