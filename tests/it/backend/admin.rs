//! Tests that every `Backend` implementation handles consumer group offsets and topic administration in the same way.

use super::*;

/// Commits a group's first offsets. A new broker rejects them until it has loaded its offsets topic.
async fn commit_first(backend: &BackendUnderTest, group: &str, offsets: &[(TopicPartition, i64)]) {
    let is_committed = async || match backend.committed_offsets().commit(group, offsets).await {
        Ok(()) => true,
        Err(error) if error.is_retriable() => false,
        Err(error) => panic!("{error}"),
    };

    assert!(holds_within(WAIT_TIMEOUT, is_committed).await, "the group has no coordinator");
}

pub(super) async fn commits_offsets_without_group_membership(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 2).await;
    let group = unique("group");
    let offsets = backend.committed_offsets();
    let both = [topic_partition(&topic, 0), topic_partition(&topic, 1)];
    assert_eq!(offsets.committed(&group, &both).await.unwrap(), [None, None]);
    assert_eq!(offsets.all(&group).await.unwrap(), []);
    commit_first(&backend, &group, &[(topic_partition(&topic, 1), 5)]).await;
    assert_eq!(offsets.committed(&group, &both).await.unwrap(), [None, Some(5)]);
    offsets.commit(&group, &[(topic_partition(&topic, 0), 7), (topic_partition(&topic, 1), 3)]).await.unwrap();
    let mut all = offsets.all(&group).await.unwrap();
    all.sort();
    assert_eq!(all, [(topic_partition(&topic, 0), 7), (topic_partition(&topic, 1), 3)]);
    assert_eq!(offsets.committed(&group, &[]).await.unwrap(), []);
    offsets.commit(&group, &[]).await.unwrap();
    if offsets.can_change_externally() {
        let with_metadata = OffsetAndMetadata::new(9, "by a test");
        offsets.commit_with_metadata(&group, &[(topic_partition(&topic, 0), with_metadata.clone())]).await.unwrap();
        let found = offsets.committed_with_metadata(&group, &both).await.unwrap();
        assert_eq!(found, [Some(with_metadata), Some(OffsetAndMetadata::new(3, ""))]);
    }
}

pub(super) async fn deletes_offsets(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 2).await;
    let group = unique("group");
    let offsets = backend.committed_offsets();
    commit_first(&backend, &group, &[(topic_partition(&topic, 0), 7), (topic_partition(&topic, 1), 3)]).await;
    offsets.delete(&group, &[topic_partition(&topic, 0)]).await.unwrap();
    assert_eq!(offsets.all(&group).await.unwrap(), [(topic_partition(&topic, 1), 3)]);
    offsets.delete(&unique("no-such-group"), &[topic_partition(&topic, 0)]).await.unwrap();
}

pub(super) async fn removes_offsets_of_deleted_topic(backend: BackendUnderTest) {
    let (deleted, topic, group) = (new_topic(&backend, 1).await, new_topic(&backend, 1).await, unique("group"));
    let offsets = backend.committed_offsets();
    commit_first(&backend, &group, &[(topic_partition(&deleted, 0), 7), (topic_partition(&topic, 0), 3)]).await;
    backend.admin().delete_topic(&deleted).await.unwrap();
    let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
    while offsets.committed(&group, &[topic_partition(&deleted, 0)]).await.unwrap() != [None] {
        assert!(tokio::time::Instant::now() < deadline, "the offset was not removed with its topic");
    }
    assert_eq!(offsets.all(&group).await.unwrap(), [(topic_partition(&topic, 0), 3)]);
}

pub(super) async fn creates_describes_and_deletes_topics(backend: BackendUnderTest) {
    let admin = backend.admin();
    let has_cluster_id = async || admin.cluster_id().await.is_ok_and(|id| !id.is_empty());
    assert!(holds_within(WAIT_TIMEOUT, has_cluster_id).await);
    let topic = new_topic_with(&backend, 3, &[("cleanup.policy", "compact")]).await;
    let again = NewTopic { name: topic.clone(), partitions: 3, replication_factor: 1, config: BTreeMap::new() };
    admin.create_topic(&again).await.unwrap();
    let described = admin.describe_topic(&topic).await.unwrap().expect("the topic was just created");
    assert_eq!((described.name.as_str(), described.partitions), (topic.as_str(), 3));
    assert_eq!(described.setting("cleanup.policy"), Some("compact"));
    assert_eq!(described.setting("min.compaction.lag.ms"), Some("0"));
    admin.set_topic_setting(&topic, "min.compaction.lag.ms", "60000").await.unwrap();
    // The change takes a moment to reach the brokers.
    let described = async || admin.describe_topic(&topic).await.unwrap().expect("the topic exists");
    let is_set = async || described().await.setting("min.compaction.lag.ms") == Some("60000");
    assert!(holds_within(WAIT_TIMEOUT, is_set).await, "{:?}", described().await);
    let described = described().await;
    assert_eq!(described.setting("cleanup.policy"), Some("compact"), "other settings must not change");
    let both = ["retention.ms", "min.compaction.lag.ms"];
    let changes = both.map(|setting| (setting.to_owned(), "70000".to_owned()));
    admin.alter_topic(&topic, None, &changes.into()).await.unwrap();
    let are_set = async || {
        let described = admin.describe_topic(&topic).await.unwrap().expect("the topic exists");
        both.iter().all(|setting| described.setting(setting) == Some("70000"))
    };
    assert!(holds_within(WAIT_TIMEOUT, are_set).await, "{:?}", admin.describe_topic(&topic).await);
    assert!(admin.set_topic_setting(&unique("missing"), "min.compaction.lag.ms", "1").await.is_err());
    assert_eq!(admin.list_topics().await.unwrap()[&topic], 3);
    let defaults =
        NewTopic { name: unique("defaults"), partitions: -1, replication_factor: -1, config: BTreeMap::new() };
    admin.create_topic(&defaults).await.unwrap();
    let described = admin.describe_topic(&defaults.name).await.unwrap().expect("the topic was just created");
    assert_eq!((described.partitions, described.setting("cleanup.policy")), (1, Some("delete")));
    let bad = NewTopic { name: "no/such name".into(), ..defaults.clone() };
    assert!(matches!(admin.create_topic(&bad).await, Err(BackendError::Rejected(_))));
    let wanted = [topic.clone(), unique("nowhere"), defaults.name.clone(), topic.clone()];
    let found = admin.find_topics(&wanted).await.unwrap();
    assert_eq!(
        found.iter().map(|(name, found)| (name, found.partitions)).collect::<BTreeMap<_, _>>(),
        BTreeMap::from([(&topic, 3), (&defaults.name, 1)])
    );
    assert!(admin.find_topics(&[]).await.unwrap().is_empty());
    admin.delete_topic(&topic).await.unwrap();
    admin.delete_topic(&topic).await.unwrap();
    wait_until_deleted(&backend, &topic).await;
    admin.create_topic(&NewTopic { name: topic.clone(), partitions: 1, ..defaults }).await.unwrap();
    assert_ne!(
        admin.find_topics(&wanted).await.unwrap()[&topic].id,
        found[&topic].id,
        "a recreated topic must have a new ID"
    );
    let missing = unique("missing");
    assert_eq!(admin.describe_topic(&missing).await.unwrap(), None);
    assert!(!admin.list_topics().await.unwrap().contains_key(&missing), "describing a topic must not create it");
}

pub(super) async fn describes_groups(backend: BackendUnderTest) {
    let topic = new_topic(&backend, 1).await;
    let group = unique("described");
    let admin = backend.admin();
    assert_eq!(admin.describe_group(&group).await.unwrap(), None);
    commit_first(&backend, &group, &[(topic_partition(&topic, 0), 1)]).await;
    let described = admin.describe_group(&group).await.unwrap().expect("the group has offsets");
    assert_eq!((described.state.as_str(), described.members), ("Empty", 0));
}

pub(super) async fn compacted_topic_rejects_record_without_key(backend: BackendUnderTest) {
    let topic = new_topic_with(&backend, 1, &[("cleanup.policy", "compact")]).await;
    let writer = writer(&backend);
    let keyless = ProducerRecord { key: None, ..record(&topic, "", "v") };
    assert_eq!(writer.send(&[keyless]).unwrap(), 1);
    writer.flush(WAIT_TIMEOUT).await.unwrap();
    let mut acks = Vec::new();
    writer.take_acks(&mut acks);
    assert!(matches!(acks[..], [Ack::Failed { sequence: 0, error: BackendError::Rejected(_), .. }]), "{acks:?}");
    // The writer is still usable.
    assert_eq!(write_and_count_acks(&writer, &[record(&topic, "k", "v")]).await, 1);
}
