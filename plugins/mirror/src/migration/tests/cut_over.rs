use std::time::Duration;

use connect_backend::{BackendError, ClientSettings, OffsetAndMetadata, memory};
use connect_rest_model::{CheckpointView, CutOverResponse};

use super::*;
use crate::formats::Checkpoint;

impl Fixture {
    /// Also has the group `g` at the source offset 60.
    pub(super) async fn with_group() -> Fixture {
        let fixture = Fixture::copied().await;
        commit(&fixture.source, "g", "t", 60).await;

        fixture
    }

    async fn target_offsets(&self, group: &str) -> Vec<i64> {
        self.target
            .backend
            .committed_offsets()
            .all(group)
            .await
            .unwrap()
            .into_iter()
            .map(|(_, offset)| offset)
            .collect()
    }

    async fn write_checkpoint(&self, upstream: i64, downstream: i64) {
        let partition = TopicPartition::new("a.t", 0);
        let checkpoint = Checkpoint { group: "g".into(), partition, upstream, downstream, metadata: String::new() };
        let (key, value) = checkpoint.encode();

        let record = ProducerRecord::keyed("a.checkpoints.internal", key, Some(value));
        self.target.write(&[ProducerRecord { timestamp: Some(self.epoch_ms), ..record }]).await;
    }

    pub(super) async fn assert_safe(&self, request: &CutOverRequest) -> CutOverResponse {
        let response = self.migration().cut_over(request, false).await;
        assert!(response.safe, "{response:#?}");

        response
    }

    pub(super) async fn assert_rejected(&self, request: &CutOverRequest, kind: &str, reason: &str) {
        assert_rejection(&self.migration().cut_over(request, false).await, kind, reason);
    }

    /// Makes a change while a cut-over watches the source.
    async fn cut_over_during(&self, request: &CutOverRequest, change: impl Future<Output = ()>) -> CutOverResponse {
        let mut migration = self.migration();
        let delayed = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            change.await;
        };

        tokio::join!(migration.cut_over(request, false), delayed).0
    }
}

#[track_caller]
pub(super) fn assert_rejection(response: &CutOverResponse, kind: &str, reason: &str) {
    let has_reason = response.status.problems.iter().any(|it| it.kind == kind && it.message.contains(reason));

    assert!(!response.safe && response.changed_groups.is_empty() && has_reason, "{kind}: {response:#?}");
}

pub(super) fn all() -> CutOverRequest {
    CutOverRequest::default()
}

#[tokio::test(start_paused = true)]
async fn status_shows_topics_offsets_and_checkpoints() {
    let fixture = Fixture::with_group().await;
    fixture.write_checkpoint(51, 41).await;
    fixture.source.create("heartbeats", 1).await;
    let mut migration = fixture.migration();

    let status = migration.status(&[]).await;
    let [topic] = &status.topics[..] else { panic!("{status:#?}") };
    assert_eq!((&*topic.remote_topic, &*topic.state, &*status.groups[0].state), ("a.t", "complete", "ready"));

    let offset = &status.groups[0].offsets[0];
    assert_eq!((offset.source_offset, offset.target_offset, offset.committed_offset), (Some(60), Some(50), None));
    assert_eq!(
        offset.checkpoint,
        Some(CheckpointView { source_offset: 51, target_offset: 41, time_ms: fixture.epoch_ms })
    );

    fixture.write(100..105).await;
    let topic = &migration.status(&[]).await.topics[0];
    assert_eq!((&*topic.state, topic.uncopied), ("copying", Some(5)));

    fixture.target.hooks().truncate_before("a.t", 0, 1);
    assert_eq!(migration.status(&[]).await.topics[0].state, "incomplete");
}

#[tokio::test(start_paused = true)]
async fn offsets_are_committed_once_and_never_move_back() {
    let fixture = Fixture::copied().await;
    let offsets = [(TopicPartition::new("t", 0), OffsetAndMetadata::new(60, "state"))];
    fixture.source.backend.committed_offsets().commit_with_metadata("g", &offsets).await.unwrap();

    assert!(fixture.migration().cut_over(&all(), true).await.safe);
    assert_eq!(fixture.target_offsets("g").await, [0_i64; 0]);

    assert_eq!(fixture.assert_safe(&all()).await.changed_groups, ["g"]);
    let stored = fixture.target.backend.committed_offsets().last_committed("g").await.unwrap();
    assert_eq!(stored[0].1, OffsetAndMetadata::new(50, "state"));

    assert!(fixture.assert_safe(&all()).await.changed_groups.is_empty());

    let moved = CutOverRequest { moved_groups: vec!["g".into()], ..all() };
    for (offset, state) in [(70, "ahead"), (20, "committed")] {
        fixture.target.hooks().set_group("g", None);
        commit(&fixture.target, "g", "a.t", offset).await;
        join(&fixture.target, "g");

        assert_eq!(fixture.assert_safe(&moved).await.status.groups[0].state, state);
        assert_eq!(fixture.target_offsets("g").await, [offset]);
    }
}

#[tokio::test(start_paused = true)]
async fn one_active_group_holds_back_the_whole_selection() {
    let fixture = Fixture::with_group().await;
    commit(&fixture.source, "live", "t", 100).await;
    join(&fixture.source, "live");

    fixture.assert_rejected(&all(), "active", "group live is still active in cluster a").await;
    assert_eq!(fixture.target_offsets("g").await, [0_i64; 0]);

    let warnings = fixture.assert_safe(&only("g")).await.status.warnings;
    assert!(warnings.iter().any(|warning| warning.ends_with("not selected: live")), "{warnings:?}");
    fixture.assert_rejected(&only("typo"), "selection", "group typo has no offsets").await;
}

#[tokio::test(start_paused = true)]
async fn group_without_members_is_active_if_it_commits() {
    let fixture = Fixture::with_group().await;

    for (group, reason) in [("g", "have just changed"), ("new", "has just appeared")] {
        let response = fixture.cut_over_during(&all(), commit(&fixture.source, group, "t", 61)).await;
        assert_rejection(&response, "active", reason);
    }
}

#[tokio::test(start_paused = true)]
async fn open_transactions_are_waited_for() {
    let fixture = Fixture::with_group().await;
    let settings = ClientSettings::new();
    let writer = fixture.source.backend.transactional_writer(&settings, "app", Duration::from_secs(900)).await.unwrap();

    writer.begin().unwrap();
    writer.send(&[fixture.record("t", 100)]).await.unwrap();
    writer.send_offsets("g", &[(TopicPartition::new("t", 0), 70)]).await.unwrap();
    fixture.assert_rejected(&all(), "active", "an open transaction may change its offsets").await;
    fixture.assert_rejected(&all(), "writing", "t-0 has an open transaction").await;

    writer.abort(Duration::from_secs(1)).await.unwrap();
    fixture.assert_safe(&all()).await;
}

#[tokio::test(start_paused = true)]
async fn producers_may_write_only_if_that_is_allowed_and_the_copy_follows() {
    let fixture = Fixture::with_group().await;
    let allowing = CutOverRequest { allow_writes: true, ..all() };

    let response = fixture.cut_over_during(&all(), fixture.write(100..101)).await;
    assert_rejection(&response, "writing", "producers still write to t-0");
    fixture.assert_rejected(&allowing, "copying", "the last 1 offsets of t-0").await;

    fixture.copy(100..101).await;
    let response = fixture.cut_over_during(&allowing, fixture.write(101..102)).await;
    assert!(response.safe, "{response:#?}");
}

#[tokio::test(start_paused = true)]
async fn new_topics_and_partitions_must_be_copied_and_empty_ones_get_offsets() {
    let fixture = Fixture::with_group().await;
    fixture.source.create("new", 1).await;
    fixture.source.hooks().add_partitions_up_to("t", 2);

    fixture.assert_rejected(&only("g"), "undiscovered", "t-1 has no remote partition").await;
    fixture.target.hooks().add_partitions_up_to("a.t", 2);
    fixture.assert_rejected(&all(), "undiscovered", "new-0 has no remote partition").await;

    fixture.assert_safe(&only("g")).await;
    assert_eq!(fixture.target_offsets("g").await, [50, 0]);
}

#[tokio::test(start_paused = true)]
async fn unreachable_cluster_is_named() {
    let fixture = Fixture::with_group().await;

    for cluster in [&fixture.source, &fixture.target] {
        memory::faults(&cluster.name).set_down(true);
        fixture.assert_rejected(&all(), "unavailable", &format!("at memory:{}", cluster.name)).await;
        memory::faults(&cluster.name).set_down(false);
    }
}

#[tokio::test(start_paused = true)]
async fn deleted_copies_can_be_accepted_only_if_no_group_needs_them() {
    let fixture = Fixture::with_group().await;
    let accepting = CutOverRequest { accept_less_history: true, ..all() };

    fixture.target.hooks().truncate_before("a.t", 0, 1);
    fixture.assert_rejected(&all(), "lost", "t-0 from offset 10").await;

    fixture.target.hooks().truncate_before("a.t", 0, 50);
    assert!(fixture.migration().cut_over(&accepting, true).await.safe);

    for start in [51, 90] {
        fixture.target.hooks().truncate_before("a.t", 0, start);
        fixture.assert_rejected(&accepting, "lost", "group g would skip records of t-0").await;
    }
}

#[tokio::test(start_paused = true)]
async fn copy_that_started_late_is_incomplete() {
    let fixture = Fixture::empty().await;
    fixture.write(0..20).await;
    fixture.copy(5..20).await;

    fixture.assert_rejected(&all(), "lost", "t-0 from offset 0").await;
}

#[tokio::test(start_paused = true)]
async fn retention_explains_missing_copies_and_must_not_be_shorter() {
    for (setting, value) in [("retention.ms", "1000"), ("retention.bytes", "1000")] {
        let fixture = Fixture::with_group().await;
        fixture.set(setting, value).await;
        fixture.target.hooks().truncate_before("a.t", 0, 20);
        fixture.assert_safe(&CutOverRequest { accept_less_history: setting == "retention.bytes", ..all() }).await;

        fixture.target.backend.admin().set_topic_setting("a.t", setting, "999").await.unwrap();
        fixture.assert_rejected(&all(), "retention", &format!("{setting} is 999 instead of 1000")).await;
    }

    let fixture = Fixture::with_group().await;
    fixture.set("retention.bytes", "1000").await;
    fixture.target.hooks().truncate_before("a.t", 0, 20);
    fixture.assert_rejected(&all(), "lost", "t-0 from offset 10; raise retention.bytes").await;
}

#[tokio::test(start_paused = true)]
async fn copies_in_another_topic_are_not_found() {
    let fixture = Fixture::with_group().await;
    fixture.target.hooks().truncate_from("a.t", 0, 0);

    fixture.assert_rejected(&all(), "untranslatable", "rename topics").await;
}

#[tokio::test(start_paused = true)]
async fn state_in_the_target_that_would_skip_records_is_refused() {
    let fixture = Fixture::with_group().await;

    commit(&fixture.target, "g", "a.t", 500).await;
    fixture.assert_rejected(&all(), "target", "beyond the end").await;

    // A consumer that was started too early has reset its offset to the end, or the group has rewound in the source.
    fixture.write_checkpoint(80, 70).await;
    for offset in [90, 70, 51] {
        commit(&fixture.target, "g", "a.t", offset).await;
        fixture.assert_rejected(&all(), "target", &format!("is {} beyond its translation", offset - 50)).await;
    }

    let status = fixture.migration().status(&[]).await;
    assert!(status.problems.is_empty() && status.groups[0].state == "ahead", "{status:#?}");

    commit(&fixture.target, "g", "a.t", 3).await;
    join(&fixture.target, "g");
    fixture.assert_rejected(&all(), "target", "already has members in cluster b").await;
}

#[tokio::test(start_paused = true)]
async fn interrupted_cut_over_is_completed_by_the_next() {
    let fixture = Fixture::with_group().await;
    commit(&fixture.source, "h", "t", 100).await;
    let outage = BackendError::Retriable("no coordinator".into());
    memory::faults(&fixture.target.name).fail_requests(memory::Request::Commit, 1, outage);

    let response = fixture.migration().cut_over(&all(), false).await;
    assert!(!response.safe && response.changed_groups == ["h"], "{response:#?}");

    assert_eq!(fixture.assert_safe(&all()).await.changed_groups, ["g"]);
    assert_eq!([fixture.target_offsets("g").await, fixture.target_offsets("h").await], [[50], [90]]);
}

#[tokio::test(start_paused = true)]
async fn offset_after_an_aborted_transaction_skips_nothing() {
    let fixture = Fixture::copied().await;
    commit(&fixture.source, "g", "t", 100).await;

    let settings = ClientSettings::new();
    let writer =
        fixture.target.backend.transactional_writer(&settings, "copy", Duration::from_secs(900)).await.unwrap();
    writer.begin().unwrap();
    writer.send(&[fixture.record("a.t", 100)]).await.unwrap();
    commit(&fixture.target, "g", "a.t", 91).await;
    fixture.assert_rejected(&all(), "target", "is 1 beyond its translation").await;

    writer.abort(Duration::from_secs(1)).await.unwrap();
    assert_eq!(fixture.assert_safe(&all()).await.status.groups[0].state, "committed");
}

#[tokio::test(start_paused = true)]
async fn group_that_reads_topics_outside_the_flow_is_refused() {
    let fixture = Fixture::with_group().await;
    fixture.source.create("b.t", 1).await;
    commit(&fixture.source, "g", "b.t", 0).await;

    fixture.assert_rejected(&all(), "selection", "topics that the flow does not copy: b.t").await;
    fixture.assert_safe(&CutOverRequest { allow_other_topics: true, ..all() }).await;
}

#[tokio::test(start_paused = true)]
async fn groups_without_offsets_or_with_unknown_members_are_not_taken_for_stopped() {
    let fixture = Fixture::with_group().await;

    join(&fixture.source, "new");
    fixture.assert_rejected(&all(), "active", "group new is still active in cluster a: it has members, but no").await;

    let streams = GroupDescription { state: "Stable".into(), protocol_type: "streams".into(), members: 1 };
    for (group, reason) in [("g", "members of group g in cluster a cannot be listed"), ("new", "may be a share group")]
    {
        fixture.source.hooks().set_group(group, Some(streams.clone()));
        fixture.assert_rejected(&all(), "unverified", reason).await;
    }

    fixture.assert_safe(&CutOverRequest { stopped_groups: vec!["g".into(), "new".into()], ..all() }).await;
}

#[tokio::test(start_paused = true)]
async fn hidden_group_is_not_named() {
    let fixture = Fixture::with_group().await;
    commit(&fixture.source, "theirs", "t", 70).await;
    let mut migration = fixture.migration();
    migration.hide_groups(["theirs".to_owned()].into());

    let status = migration.status(&["g".to_owned()]).await;
    assert!(status.warnings[0].ends_with("not selected: [hidden]"), "{status:#?}");
}

#[tokio::test(start_paused = true)]
async fn checkpoint_connector_of_another_cluster_is_not_used() {
    let fixture = Fixture::with_group().await;
    let source = config(&fixture.source, &fixture.target, []);
    let checkpoint = config(&fixture.source, &TestCluster::new(), []);

    let response = Migration::new(&source, Some(&checkpoint)).unwrap().cut_over(&all(), false).await;
    assert_rejection(&response, "unavailable", "reach different clusters under the alias b");
}

#[tokio::test(start_paused = true)]
async fn topic_that_the_connector_skips_is_not_overlooked() {
    let fixture = Fixture::empty().await;
    fixture.target.create("t", 2).await;
    fixture.source.create("both", 1).await;
    let settings = [
        ("replication.policy.class", crate::definition::IDENTITY_POLICY),
        ("cycle.flow", "a->b"),
        ("cycle.flows.b->a.topics", "both"),
    ];

    let mut migration = Migration::new(&config(&fixture.source, &fixture.target, settings), None).unwrap();
    let response = migration.cut_over(&all(), false).await;

    assert_rejection(&response, "selection", "both is not copied");
    assert!(response.status.warnings.iter().any(|it| it.contains("of t have more partitions")), "{response:#?}");
}

#[tokio::test(start_paused = true)]
async fn missing_group_coordinator_is_refused() {
    let fixture = Fixture::with_group().await;
    fixture.source.create("__consumer_offsets", 2).await;
    memory::faults(&fixture.source.name).set_leaderless(Some(TopicPartition::new("__consumer_offsets", 1)));

    fixture.assert_rejected(&all(), "unavailable", "some groups may be invisible").await;
}
