//! Tests that a worker whose network link goes down loses no data and rejoins. While the link is down, its peers and
//! Kafka receive nothing from it, not even connection resets.

use crate::support::broker::{Broker, BrokerOptions};
use crate::support::group::WorkerGroup;
use crate::support::veth::VethLink;

use super::pairs::PipelineGroup;
use super::{FAST_COMMITS, check_outage_and_rejoin};

/// The index of the worker whose link goes down. It runs in a separate network namespace.
const VICTIM: usize = 1;
/// The broker listener on the local end of the link.
const LISTENER: &str = "VETH";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn worker_with_link_down_loses_nothing_and_rejoins() {
    let link = VethLink::create().await.expect("this test needs root, iproute2 and network namespaces");
    let options = BrokerOptions {
        listeners: vec![(LISTENER, "PLAINTEXT")],
        host: Some(link.local_address().into()),
        ..BrokerOptions::default()
    };
    let broker = Broker::start_with(options).await;
    let servers = format!("{}:{}", link.local_address(), broker.listener_port(LISTENER));
    let settings = |host| vec![FAST_COMMITS, ("bootstrap.servers", &*servers), ("rest.advertised.host.name", host)];
    let settings = [settings(link.local_address()), settings(link.remote_address()), settings(link.local_address())];
    let group = WorkerGroup::start_on(broker.bootstrap(), &settings, |worker_index, worker| {
        if worker_index == VICTIM {
            worker.use_network_namespace_of(link.namespace_pid());
        }
    });
    let (pairs, before) = PipelineGroup::start(group.await).await;
    check_outage_and_rejoin(pairs, before, VICTIM, async |_| link.disconnect().await, async |_| link.reconnect().await)
        .await;
}
