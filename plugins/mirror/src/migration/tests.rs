//! Tests migrations between in-memory clusters. The tests write the copies themselves.

mod comparison;
mod cut_over;
mod leftovers;
mod losses;

use std::ops::Range;

use connect_api::TopicPartition;
use connect_backend::{GroupDescription, ProducerRecord};
use connect_rest_model::CutOverRequest;

use super::Migration;
use crate::formats::OffsetSync;
use crate::now_ms;
use crate::testing::{TestCluster, config};

/// The source topic `t` and its remote topic `a.t`, with one partition each.
struct Fixture {
    source: TestCluster,
    target: TestCluster,
    /// The timestamp of the record with the number 0. Each later one is a millisecond younger.
    epoch_ms: i64,
}

impl Fixture {
    async fn empty() -> Fixture {
        let fixture = Fixture { source: TestCluster::new(), target: TestCluster::new(), epoch_ms: now_ms() - 60_000 };
        fixture.source.create("t", 1).await;
        fixture.target.create("a.t", 1).await;

        fixture
    }

    /// Has the records 10 to 99 in the source, and their copies at the offsets 0 to 89.
    async fn copied() -> Fixture {
        let fixture = Fixture::empty().await;
        fixture.write(0..100).await;
        fixture.source.hooks().truncate_before("t", 0, 10);
        fixture.copy(10..100).await;

        let sync = |upstream| {
            let (key, value) = OffsetSync { upstream, downstream: upstream - 10 }.encode(&TopicPartition::new("t", 0));
            ProducerRecord::keyed("mm2-offset-syncs.b.internal", key, Some(value))
        };
        fixture.source.write(&[10, 50, 99].map(sync)).await;
        fixture
    }

    fn record(&self, topic: &str, number: i64) -> ProducerRecord {
        let record = ProducerRecord::keyed(topic, format!("key-{}", number % 10), Some(number.to_string().into()));

        ProducerRecord { partition: Some(0), timestamp: Some(self.epoch_ms + number), ..record }
    }

    async fn write(&self, numbers: Range<i64>) {
        self.source.write(&numbers.map(|number| self.record("t", number)).collect::<Vec<_>>()).await;
    }

    async fn copy(&self, numbers: Range<i64>) {
        self.target.write(&numbers.map(|number| self.record("a.t", number)).collect::<Vec<_>>()).await;
    }

    /// Changes a setting of both topics.
    async fn set(&self, setting: &str, value: &str) {
        self.source.backend.admin().set_topic_setting("t", setting, value).await.unwrap();
        self.target.backend.admin().set_topic_setting("a.t", setting, value).await.unwrap();
    }

    fn migration(&self) -> Migration {
        Migration::new(&config(&self.source, &self.target, []), None).unwrap()
    }
}

async fn commit(cluster: &TestCluster, group: &str, topic: &str, offset: i64) {
    cluster.backend.committed_offsets().commit(group, &[(TopicPartition::new(topic, 0), offset)]).await.unwrap();
}

fn join(cluster: &TestCluster, group: &str) {
    let description = GroupDescription { state: "Stable".into(), protocol_type: "consumer".into(), members: 1 };

    cluster.hooks().set_group(group, Some(description));
}

fn only(group: &str) -> CutOverRequest {
    CutOverRequest { groups: vec![group.to_owned()], ..CutOverRequest::default() }
}
