//! Keeps admin requests from waiting for a broker that has left the cluster.
//!
//! librdkafka 2.16.0 refreshes its metadata at most once when a connection fails: only if it knows a topic, and at a
//! time when the cluster may still list that broker. The next refresh is five minutes later. This affects three kinds
//! of request:
//!
//! * Most wait for the cached controller, which with KRaft is a random broker. `rd_kafka_broker_controller_nowait` asks
//!   for metadata only if none is cached. Any metadata response redirects the waiting requests.
//! * Listings of groups go to all brokers that are known when they start.
//! * Requests for offsets wait for the cached coordinator, which is looked up again whenever connecting to it fails. If
//!   the metadata no longer lists it, no more attempts are made, and only a new client helps.

use std::pin::pin;
use std::time::Duration;

use rdkafka::bindings as rd;
use tokio::time::{Instant, sleep, timeout};

use super::{Client, Options, PLACEHOLDER_TOPIC, c_string};
use crate::Result;
use crate::kafka::native::brokers::URGENT_REFRESH_INTERVAL;

/// librdkafka closes a connection on which a request times out, so a refresh must not do so before the others.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a request waits for a coordinator that may have been discarded.
const COORDINATOR_PATIENCE: Duration = Duration::from_secs(2);
const CONNECTION_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Client {
    /// Waits for a request, and refreshes the brokers and the controller if it takes long.
    pub(in crate::kafka) async fn while_refreshing<T>(&self, request: impl Future<Output = T>) -> T {
        let mut request = pin!(request);

        loop {
            if let Ok(output) = timeout(URGENT_REFRESH_INTERVAL, &mut request).await {
                return output;
            }

            if let Err(error) = self.refresh_brokers() {
                tracing::debug!(%error, "cannot refresh the list of brokers");
            }
        }
    }

    /// Waits until each broker is connected or has left the cluster, for at most half of `limit`. Returns the rest.
    pub(in crate::kafka) async fn await_all_brokers(&self, limit: Duration) -> Duration {
        let started_at = Instant::now();
        let connected = async {
            while !self.is_connected_to_all() {
                sleep(CONNECTION_POLL_INTERVAL).await;
            }
        };

        _ = timeout(limit / 2, self.while_refreshing(connected)).await;
        limit.saturating_sub(started_at.elapsed())
    }

    /// Returns whether the cluster is reachable, but the client may have cached a coordinator that it has discarded.
    pub(in crate::kafka) fn may_have_lost_coordinator(&self) -> bool {
        !self.brokers().connected().is_empty() && self.brokers().has_discarded(&self.known_brokers())
    }

    pub(in crate::kafka) fn has_discarded_all_brokers(&self) -> bool {
        // In the other order, a new client could learn its first broker between the two checks.
        self.brokers().has_discarded(&[]) && self.known_brokers().is_empty()
    }

    /// Completes when a request to a coordinator should be repeated on a new client.
    pub(super) async fn coordinator_lost(&self) {
        sleep(COORDINATOR_PATIENCE).await;

        while !self.may_have_lost_coordinator() {
            sleep(URGENT_REFRESH_INTERVAL).await;
        }
    }

    /// Returns the addresses of the connected brokers.
    pub(in crate::kafka) fn connected_brokers(&self) -> Vec<String> {
        self.brokers().connected().into_values().collect()
    }

    pub(in crate::kafka) fn add_bootstrap_server(&self, address: &str) -> Result<()> {
        let address = c_string("the address of a broker", address)?;

        // SAFETY: the client and the string are valid, and the string is copied.
        unsafe { rd::rd_kafka_brokers_add(self.ptr(), address.as_ptr()) };
        Ok(())
    }

    /// Requests the list of brokers, if that is due. librdkafka applies the response by itself.
    fn refresh_brokers(&self) -> Result<()> {
        // SAFETY: the client is valid. With a zero timeout, the call returns the cached ID.
        let controller = unsafe { rd::rd_kafka_controllerid(self.ptr(), 0) };
        let Some(broker) = self.brokers().begin_refresh(controller, Instant::now().into_std()) else { return Ok(()) };

        let choose_broker = |options: &Options| options.set_broker(broker);

        self.start_describing_topics(&[PLACEHOLDER_TOPIC], "listing brokers", REFRESH_TIMEOUT, choose_broker).map(drop)
    }

    fn is_connected_to_all(&self) -> bool {
        let known = self.known_brokers();
        let connected = self.brokers().connected();

        !known.is_empty() && known.iter().all(|id| connected.contains_key(id))
    }

    /// Returns the IDs of the brokers in the last metadata.
    fn known_brokers(&self) -> Vec<i32> {
        // SAFETY: the client is valid. We own the array, which has `count` elements, and free it after copying it.
        unsafe {
            let mut count = 0;
            let array = rd::rd_kafka_brokers_learned_ids(self.ptr(), &mut count);

            let ids = (0..count).map(|index| *array.add(index)).collect();
            rd::rd_kafka_mem_free(self.ptr(), array.cast());
            ids
        }
    }
}

#[cfg(test)]
mod tests {
    use connect_api::TopicPartition;
    use rdkafka::mocking::MockCoordinator;
    use rdkafka::producer::{BaseProducer, Producer};

    use super::*;
    use crate::kafka::mock::mock_cluster;
    use crate::kafka::native::ClientKind;
    use crate::kafka::{BackgroundDrop, KafkaBackend, client_config};
    use crate::{Backend, ClientSettings, Isolation};

    const TIMEOUT: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn request_finds_the_successor_of_a_stopped_controller() {
        openssl::init();
        let owner: BaseProducer = rdkafka::ClientConfig::new().set("test.mock.num.brokers", "3").create().unwrap();
        let cluster = owner.client().mock_cluster().unwrap();
        // SAFETY: the client is valid and owns the mock cluster.
        let set_controller = |id| unsafe {
            rd::rd_kafka_mock_set_controller_id(rd::rd_kafka_handle_mock_cluster(owner.client().native_ptr()), id);
        };

        set_controller(1);
        let settings = ClientSettings::from([("bootstrap.servers".into(), cluster.bootstrap_servers())]);
        let settings = client_config::admin(&settings, Isolation::ReadCommitted);
        let client = Client::new(ClientKind::Admin, &settings).unwrap();
        client.await_all_brokers(TIMEOUT).await;
        let id = client.describe_cluster(TIMEOUT).await.unwrap();

        cluster.broker_down(1).unwrap();
        while client.brokers().connected().contains_key(&1) {
            sleep(CONNECTION_POLL_INTERVAL).await;
        }
        set_controller(2);

        assert_eq!(client.describe_cluster(TIMEOUT).await.unwrap(), id);
    }

    #[tokio::test]
    async fn admin_client_recovers_from_a_broker_that_lists_no_brokers() {
        openssl::init();
        let owner: BaseProducer = rdkafka::ClientConfig::new().set("test.mock.num.brokers", "1").create().unwrap();
        let servers = owner.client().mock_cluster().unwrap().bootstrap_servers();
        // SAFETY: the client is valid.
        let cluster = unsafe { rd::rd_kafka_handle_mock_cluster(owner.client().native_ptr()) };
        // SAFETY: the client owns the mock cluster, and outlives this call.
        unsafe { rd::rd_kafka_mock_set_controller_id(cluster, 1) };

        let admin = KafkaBackend::new(&servers, &ClientSettings::new()).admin();
        let id = admin.cluster_id().await.unwrap();
        assert_ne!(id, "");

        // SAFETY: as above.
        unsafe { rd::rd_kafka_mock_broker_remove_from_metadata(cluster, 1) };

        assert_eq!(admin.cluster_id().await.unwrap(), id);

        // SAFETY: as above.
        unsafe {
            rd::rd_kafka_mock_broker_add(cluster, 2);
            rd::rd_kafka_mock_set_controller_id(cluster, 2);
        }

        assert_eq!(admin.cluster_id().await.unwrap(), id);
    }

    #[tokio::test]
    async fn commit_survives_the_loss_of_its_coordinator_and_only_bootstrap_server() {
        let cluster = mock_cluster(3);
        cluster.create_topic("t", 1, 3).unwrap();
        cluster.coordinator(MockCoordinator::Group("g".into()), 1).unwrap();

        let servers = cluster.bootstrap_servers();
        let backend = KafkaBackend::new(servers.split(',').next().unwrap(), &ClientSettings::new());
        let offsets = backend.committed_offsets();

        // librdkafka occasionally never finishes destroying a client that has discarded its coordinator.
        let clients = backend.group_clients.each_ref().map(|admin| BackgroundDrop::new(admin.get().unwrap()));
        for client in &clients {
            client.await_all_brokers(TIMEOUT).await;
        }
        offsets.commit("g", &[(TopicPartition::new("t", 0), 1)]).await.unwrap();

        cluster.broker_down(1).unwrap();
        cluster.coordinator(MockCoordinator::Group("g".into()), 2).unwrap();
        for client in &clients {
            while client.known_brokers().contains(&1) {
                _ = client.list_topics_blocking(Duration::from_secs(1));
            }
        }

        offsets.commit("g", &[(TopicPartition::new("t", 0), 2)]).await.unwrap();
    }
}
