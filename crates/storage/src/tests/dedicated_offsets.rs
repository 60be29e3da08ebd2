//! Tests for a connector's dedicated offset topic and its fallback to the worker's offset topic.

use connect_api::{FieldMap, Props, SourceOffset, SourcePartition};
use futures_util::FutureExt;

use super::super::dedicated_offsets::{DedicatedOffsetStore, DedicatedTopicCache};
use super::super::offset_fences::ChangeScope;
use super::super::offset_store::{OffsetStore, TopicOffsetStore};
use super::*;

fn partition(number: i64) -> SourcePartition {
    Arc::new(FieldMap::new().with("shard", number))
}

fn offset(position: i64) -> Option<SourceOffset> {
    Some(Arc::new(FieldMap::new().with("place", position)))
}

/// Returns the worker's offset store and a dedicated store, which is in `other_cluster` if one is given.
async fn stores(
    cluster: &TestCluster,
    other_cluster: Option<&TestCluster>,
) -> (Arc<TopicOffsetStore>, DedicatedOffsetStore) {
    let settings = || log_settings(Isolation::ReadCommitted);
    let worker_offsets =
        Arc::new(TopicOffsetStore::open(cluster.backend.clone(), "offsets", settings()).await.unwrap());
    let (backend, topics) = (other_cluster.unwrap_or(cluster).backend.clone(), Arc::<DedicatedTopicCache>::default());
    create_or_check(&*backend.admin(), &internal_topic(TopicPurpose::ConnectorOffset, "own", 3)).await.unwrap();
    let open = move || {
        let (backend, topics) = (backend.clone(), topics.clone());
        let open_store = async move { Ok(TopicOffsetStore::open(backend, "own", settings()).await?) };
        async move { topics.get(&Props::new(), "own", open_store).await }.boxed()
    };
    let dedicated = DedicatedOffsetStore::new(Box::new(open), worker_offsets.clone(), other_cluster.is_some());
    (worker_offsets, dedicated)
}

#[tokio::test(start_paused = true)]
async fn dedicated_topic_takes_precedence_over_worker_topic() {
    let cluster = TestCluster::new().await;
    let (worker_offsets, dedicated) = stores(&cluster, None).await;
    let partitions = [0, 1, 2].map(partition);
    worker_offsets.write("c", &[(partition(0), offset(1)), (partition(1), offset(1))], TIMEOUT).await.unwrap();
    assert_eq!(dedicated.read("c", &partitions).await.unwrap(), [offset(1), offset(1), None]);
    dedicated.write("c", &[(partition(0), offset(2)), (partition(2), offset(2))], TIMEOUT).await.unwrap();
    assert_eq!(dedicated.read("c", &partitions).await.unwrap(), [offset(2), offset(1), offset(2)]);
    assert_eq!(dedicated.all("c").await.unwrap().len(), 3);
    assert_eq!(
        worker_offsets.read("c", &partitions).await.unwrap(),
        [offset(1), offset(1), None],
        "the worker's topic is not written"
    );
}

#[tokio::test(start_paused = true)]
async fn deleted_offset_does_not_reappear_from_worker_topic() {
    let cluster = TestCluster::new().await;
    let (worker_offsets, dedicated) = stores(&cluster, None).await;
    for store in [&*worker_offsets as &dyn OffsetStore, &dedicated] {
        store.write("c", &[(partition(0), offset(1)), (partition(1), offset(1))], TIMEOUT).await.unwrap();
    }
    dedicated.write("c", &[(partition(0), None)], TIMEOUT).await.unwrap();
    assert_eq!(dedicated.read("c", &[partition(0), partition(1)]).await.unwrap(), [None, offset(1)]);
    let records = dedicated.records_for_transaction("c", &[(partition(1), None)]).await.unwrap().unwrap();
    let configs = cluster.configs().await;
    configs.put_with(records, |state| create(state, "a")).await.unwrap();
    assert!(dedicated.all("c").await.unwrap().is_empty());
}

/// A task waits for `prepare` before it starts. If it did not, its first offset read would fail while the brokers are
/// down.
#[tokio::test(start_paused = true)]
async fn prepare_reports_unavailable_brokers() {
    let (cluster, other_cluster) = (TestCluster::new().await, TestCluster::new().await);
    let (_, dedicated) = stores(&cluster, Some(&other_cluster)).await;
    other_cluster.faults().set_down(true);
    let error = dedicated.prepare().await.unwrap_err();
    assert!(error.is_retriable(), "{error}");
    other_cluster.faults().set_down(false);
    dedicated.prepare().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn remote_topic_uses_transactions_of_its_own_cluster() {
    let (cluster, other_cluster) = (TestCluster::new().await, TestCluster::new().await);
    let (worker_offsets, dedicated) = stores(&cluster, Some(&other_cluster)).await;
    worker_offsets.write("c", &[(partition(0), offset(1)), (partition(1), offset(1))], TIMEOUT).await.unwrap();
    let records = dedicated
        .records_for_transaction("c", &[(partition(0), offset(2)), (partition(1), None)])
        .await
        .unwrap()
        .unwrap();
    let writer = other_cluster.backend.transactional_writer(&ClientSettings::new(), "g-c-0", TIMEOUT).await.unwrap();
    writer.begin().unwrap();
    writer.send(&records).await.unwrap();
    writer.commit(TIMEOUT).await.unwrap();
    assert_eq!(dedicated.read("c", &[partition(0), partition(1)]).await.unwrap(), [offset(2), None]);
    assert_eq!(worker_offsets.read("c", &[partition(0), partition(1)]).await.unwrap(), [offset(1), None]);
}

#[tokio::test(start_paused = true)]
async fn late_copy_does_not_restore_a_removed_offset() {
    for is_transactional in [false, true] {
        let cluster = TestCluster::new().await;
        let (worker_offsets, dedicated) = stores(&cluster, None).await;
        let copy_epoch = worker_offsets.epoch("c").await.unwrap();
        dedicated.write("c", &[(partition(0), offset(1))], TIMEOUT).await.unwrap();

        let removal = [(partition(0), None)];
        if is_transactional {
            let records = dedicated.records_for_change("c", &removal, ChangeScope::All).await.unwrap().unwrap();
            cluster.configs().await.put_with(records, |state| create(state, "a")).await.unwrap();
        } else {
            dedicated.change("c", &removal, ChangeScope::All, TIMEOUT).await.unwrap();
        }

        let secondary = dedicated.secondary().unwrap();
        secondary.commit("c", copy_epoch, &[(partition(0), offset(1))], TIMEOUT).await.unwrap();

        assert_eq!(dedicated.read("c", &[partition(0)]).await.unwrap(), [None]);
    }
}
