//! Provides two in-memory clusters with the topic `t`, its remote topic and the internal topics.

use std::ops::Range;

use connect_api::{Props, TopicPartition};
use connect_backend::ProducerRecord;

use crate::formats::{OffsetSync, SyncDetails, SyncKind, SyncRecord, TopicIds};
use crate::testing::{TestCluster, config};

pub const SYNCS: &str = "mm2-offset-syncs.b.internal";
pub const CHECKPOINTS: &str = "a.checkpoints.internal";

pub struct Clusters {
    pub source: TestCluster,
    pub target: TestCluster,
}

pub fn partition() -> TopicPartition {
    TopicPartition::new("t", 0)
}

/// Returns records whose key and timestamp are derived from these numbers.
pub fn records(topic: &str, numbers: impl IntoIterator<Item = i64>) -> Vec<ProducerRecord> {
    let record = |number: i64| ProducerRecord {
        partition: Some(0),
        timestamp: Some(1000 + number),
        ..ProducerRecord::keyed(topic, number.to_string(), Some("value".into()))
    };

    numbers.into_iter().map(record).collect()
}

impl Clusters {
    pub async fn new() -> Clusters {
        let source = TestCluster::new();
        source.create("t", 1).await;
        source.create(SYNCS, 1).await;

        let target = TestCluster::new();
        target.create("a.t", 1).await;
        target.create(CHECKPOINTS, 1).await;

        Clusters { source, target }
    }

    /// Has 301 records, of which every tenth from 100 on was copied. The copies of 100, 200 and 300 have the offsets
    /// 10, 20 and 30, and offset syncs from Java.
    pub async fn filtered() -> Clusters {
        let clusters = Clusters::new().await;
        clusters.source.write(&records("t", 0..301)).await;
        clusters.target.write(&records("a.t", (0..301).step_by(10))).await;

        for upstream in [100, 200, 300] {
            clusters.sync(upstream, upstream / 10, None).await;
        }
        clusters
    }

    pub fn config<const N: usize>(&self, settings: [(&str, &str); N]) -> Props {
        config(&self.source, &self.target, settings)
    }

    /// Writes these records to both partitions.
    pub async fn copy(&self, numbers: Range<i64>) {
        self.source.write(&records("t", numbers.clone())).await;
        self.target.write(&records("a.t", numbers)).await;
    }

    pub async fn sync(&self, upstream: i64, downstream: i64, details: Option<SyncDetails>) {
        self.write_sync(SyncRecord { sync: OffsetSync { upstream, downstream }, details, kind: SyncKind::OffsetSync })
            .await;
    }

    pub async fn write_sync(&self, record: SyncRecord) {
        self.source.write(&[record.encode(&partition(), &SYNCS.into())]).await;
    }

    /// Returns the details of an offset sync that a built-in task would write now.
    pub async fn details(&self, run: i64) -> SyncDetails {
        let source = self.source.backend.admin().find_topics(&["t".into()]).await.unwrap();
        let target = self.target.backend.admin().find_topics(&["a.t".into()]).await.unwrap();
        let ids = TopicIds::new(Some(source["t"].id), Some(target["a.t"].id));

        SyncDetails { ids, run, ..SyncDetails::default() }
    }

    pub async fn recreate_remote_topic(&self) {
        self.target.backend.admin().delete_topic("a.t").await.unwrap();
        self.target.create("a.t", 1).await;
    }
}
