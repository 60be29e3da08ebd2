//! Tests for the stores of the internal topics, using the in-memory backend. This file holds the shared fixtures.

mod config;
mod dedicated_offsets;
mod faulty_backend;
mod float_keys;
mod log;
mod offsets;
mod positions;
mod records;
mod seeds;
mod status;
mod topics;
mod write_lease;
mod write_lock;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::cluster_state::ClusterState;
use super::config_records::{ConfigRecord, MemberRecord};
use super::config_store::{ConfigStore, ConfigStoreSettings};
use super::config_writes;
use super::records::RawConfig;
use super::topic_log::LogSettings;
use super::topics::{InternalTopic, TopicPurpose, create_or_check};
use connect_backend::{Backend, ClientSettings, Isolation, memory};
use connect_cluster::Nonce;

const TIMEOUT: Duration = Duration::from_secs(10);
const TRANSACTIONAL_ID: &str = "connect-cluster-test";

/// An isolated in-memory cluster with the three internal topics.
struct TestCluster {
    name: String,
    backend: Arc<dyn Backend>,
}

impl TestCluster {
    async fn new() -> TestCluster {
        static COUNT: AtomicU64 = AtomicU64::new(0);

        seeds::seed_thread();

        let name = format!("storage-{}", COUNT.fetch_add(1, Ordering::Relaxed));
        let cluster = TestCluster { backend: memory::open(&name), name };
        for (purpose, topic, partitions) in [
            (TopicPurpose::Config, "configs", 1),
            (TopicPurpose::Offset, "offsets", 25),
            (TopicPurpose::Status, "status", 5),
        ] {
            create_or_check(&*cluster.backend.admin(), &internal_topic(purpose, topic, partitions)).await.unwrap();
        }
        cluster
    }

    async fn configs(&self) -> ConfigStore {
        open_configs(self.backend.clone()).await
    }

    fn faults(&self) -> memory::Faults {
        memory::faults(&self.name)
    }

    fn hooks(&self) -> memory::Hooks {
        memory::hooks(&self.name)
    }
}

async fn open_configs(backend: Arc<dyn Backend>) -> ConfigStore {
    open_as(backend, None).await
}

async fn open_as(backend: Arc<dyn Backend>, worker: Option<&str>) -> ConfigStore {
    let settings = ConfigStoreSettings {
        log: log_settings(Isolation::ReadCommitted),
        transactional_writer: ClientSettings::new(),
        transactional_id: TRANSACTIONAL_ID.to_owned(),
        writer: worker.map(str::to_owned),
    };
    ConfigStore::open(backend, "configs", settings).await.unwrap()
}

/// Opens a store whose worker has joined the cluster.
async fn open_member(backend: Arc<dyn Backend>, worker: &str) -> ConfigStore {
    let store = open_as(backend, Some(worker)).await;
    store.append(&config_writes::member_joined(worker, member(1)), TIMEOUT).await.unwrap();
    store
}

pub(crate) fn member(nonce: u64) -> MemberRecord {
    MemberRecord { gossip_address: "h:7".into(), ..MemberRecord::for_tests(Nonce(nonce), "http://h/") }
}

/// A write check that creates a connector, or rejects the write if the connector exists.
fn create(state: &ClusterState, name: &str) -> std::result::Result<Vec<ConfigRecord>, String> {
    if state.connector(name).is_some() {
        return Err(format!("{name} exists"));
    }
    Ok(config_writes::put_connector(state, name, config("0"), None))
}

fn internal_topic(purpose: TopicPurpose, name: &str, partitions: i32) -> InternalTopic {
    InternalTopic {
        purpose,
        name: name.to_owned(),
        partitions,
        replication_factor: 1,
        config: Default::default(),
        may_create: true,
    }
}

fn log_settings(isolation: Isolation) -> LogSettings {
    LogSettings { reader: ClientSettings::new(), writer: ClientSettings::new(), writer_max_bytes: 1 << 20, isolation }
}

fn config(marker_value: &str) -> RawConfig {
    RawConfig::from([("salt".to_owned(), Some(marker_value.to_owned()))])
}
