use connect_api::testing::{MemoryOffsets, SourceRunner};
use connect_backend::{BackendError, memory};

use super::backlog::Backlog;
use crate::formats::{OffsetSync, SyncKind, SyncRecord};
use crate::source::{ASSIGNED_PARTITIONS, MirrorSourceTask};
use crate::translation::TopicReader;
use crate::translation::testing::{Clusters, SYNCS, records};

type Runner = SourceRunner<MirrorSourceTask>;

async fn start(clusters: &Clusters) -> Runner {
    let config = clusters.config([(ASSIGNED_PARTITIONS, "t-0")]);

    SourceRunner::start(MirrorSourceTask::default(), config, &MemoryOffsets::default()).await.unwrap()
}

/// Polls for longer than two intervals of the idle job.
async fn poll(runner: &mut Runner) {
    for _ in 0..20 {
        runner.poll().await.unwrap();
    }
}

async fn stored(clusters: &Clusters) -> Vec<SyncRecord> {
    let settings = super::Settings::parse(&crate::definition::SOURCE, clusters.config([])).unwrap();
    let consumer = settings.clients().consumer(super::Cluster::Source).unwrap();
    let mut reader = TopicReader::new(&consumer, SYNCS.into()).unwrap();

    let mut stored = Vec::new();
    let read = reader.read_to_end(|it| stored.push(SyncRecord::decode(it.key, it.value, it.details).unwrap().1));
    read.await.unwrap();

    stored
}

#[tokio::test(start_paused = true)]
async fn rejected_syncs_are_sent_again_in_order() {
    for error in [BackendError::Rejected("denied".into()), BackendError::Fatal("broken".into())] {
        let clusters = Clusters::new().await;
        clusters.source.write(&records("t", 0..300)).await;
        let faults = memory::faults(&clusters.source.name);

        faults.reject_appends(usize::MAX, error.clone());
        let mut runner = start(&clusters).await;
        poll(&mut runner).await;
        assert_eq!(stored(&clusters).await, []);

        faults.reject_appends(0, error);
        poll(&mut runner).await;
        let upstream: Vec<_> = stored(&clusters).await.iter().map(|record| record.sync.upstream).collect();
        assert_eq!(upstream, [0, 101, 202, 299]);
    }
}

#[tokio::test(start_paused = true)]
async fn position_after_a_marker_is_written_once_it_is_stored() {
    let clusters = Clusters::new().await;
    let timeout = super::FLUSH_TIMEOUT;
    let writer = clusters.source.backend.transactional_writer(&Default::default(), "id", timeout).await.unwrap();
    writer.begin().unwrap();
    writer.send(&records("t", 0..10)).await.unwrap();
    writer.commit(timeout).await.unwrap();

    let mut runner = start(&clusters).await;
    poll(&mut runner).await;
    let last = stored(&clusters).await.pop().unwrap();
    assert_eq!((last.sync.upstream, last.details.unwrap().run, last.kind), (9, 9, SyncKind::OffsetSync));

    runner.commit().await.unwrap();
    poll(&mut runner).await;
    let positions: Vec<_> =
        stored(&clusters).await.iter().filter(|it| it.kind == SyncKind::Position).map(|it| it.sync).collect();
    assert_eq!(positions, [OffsetSync { upstream: 11, downstream: 10 }]);
}

#[test]
fn long_backlog_keeps_the_first_and_the_last_sync_of_each_partition() {
    let sync = |upstream| SyncRecord {
        sync: OffsetSync { upstream, downstream: 0 },
        details: None,
        kind: SyncKind::OffsetSync,
    };
    let mut backlog = Backlog::new(2);

    backlog.extend([(1, sync(7))].into_iter());
    (0..50_000).for_each(|upstream| backlog.extend([(0, sync(upstream))].into_iter()));

    assert!(backlog.records.len() < 11_000);
    assert_eq!(backlog.records.iter().take(2).collect::<Vec<_>>(), [&(1, sync(7)), &(0, sync(0))]);
    assert_eq!(backlog.records.back(), Some(&(0, sync(49_999))));
}
