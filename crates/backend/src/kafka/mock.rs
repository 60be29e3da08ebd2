//! Starts librdkafka's mock brokers for tests.

use rdkafka::mocking::MockCluster;
use rdkafka::producer::DefaultProducerContext;

pub(crate) fn mock_cluster(brokers: i32) -> MockCluster<'static, DefaultProducerContext> {
    // As in `Client::new`. If librdkafka initialized OpenSSL, it would be cleaned up at process exit, and a client
    // thread that then draws a random number would crash.
    openssl::init();

    MockCluster::new(brokers).unwrap()
}
