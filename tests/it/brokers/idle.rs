//! Tests that workers cope with a network path to the broker that silently drops idle connections, as load balancers
//! and NATs do. Azure drops them after four minutes; the relay used here does so after seconds.
//! docs/reference/worker-config.md describes the setting that avoids the problem.

use std::time::Duration;

use connect_test_size::rounds;

use super::pipeline::FilePipeline;
use super::{FAST_COMMITS, change_state, check_never_failed};
use crate::support::broker::{Broker, BrokerOptions};
use crate::support::group::WorkerGroup;
use crate::support::process::sleep_for;
use crate::support::relay::Relay;

/// Broker listeners, each reached through its own relay: one for clients that close their idle connections, and one for
/// clients that keep them.
const LISTENERS: [&str; 2] = ["CLOSING", "KEEPING"];
/// How long a relay keeps an idle connection.
const RELAY_IDLE_TIMEOUT: Duration = Duration::from_secs(6);
/// How long the test writes nothing.
const QUIET_PERIOD: Duration = Duration::from_secs(7);
/// Makes clients close idle connections before the relay drops them.
const SHORT_IDLE_TIMEOUT: (&str, &str) = ("connections.max.idle.ms", "2000");
/// A short request timeout for the clients that keep idle connections, and therefore wait for a response that never
/// arrives. Without this setting they would wait 30 seconds or more.
const SHORT_REQUEST_TIMEOUT: (&str, &str) = ("request.timeout.ms", "5000");
/// Number of quiet periods, as (default run, full run).
const ROUNDS: (usize, usize) = (1, 3);
/// Lines written after each quiet period.
const LINES: usize = 100;

/// Starts three workers that reach the broker through `relay`, and checks that lines written after quiet periods
/// arrive.
async fn run_with_quiet_periods(
    relay: &Relay,
    broker: &Broker,
    name: &str,
    (setting, value): (&str, &str),
) -> (WorkerGroup, FilePipeline) {
    let servers = format!("127.0.0.1:{}", relay.port());
    let client_setting_names = ["", "producer.", "consumer."].map(|prefix| format!("{prefix}{setting}"));
    let mut settings = vec![FAST_COMMITS, ("bootstrap.servers", &*servers)];
    settings.extend(client_setting_names.iter().map(|name| (&**name, value)));
    let group = WorkerGroup::start_on(broker.bootstrap(), &vec![settings; 3], |_, _| {}).await;
    let pipeline = FilePipeline::start(broker.bootstrap(), &group.workers[0], name).await;
    relay.set_idle_timeout(RELAY_IDLE_TIMEOUT);
    let mut snapshots = Vec::new();
    for _ in 0..rounds(ROUNDS) {
        snapshots.push(pipeline.snapshot(&group.workers[0]).await);
        sleep_for(QUIET_PERIOD).await;
        pipeline.append(LINES);
        pipeline.wait_for_lines(&group.workers[0], pipeline.written()).await;
    }
    let (in_topic, in_file) = pipeline.check(&snapshots).await;
    println!("{name}: no lines lost; {in_topic} duplicates in the topic, {in_file} in the file");
    check_never_failed(&group).await;
    (group, pipeline)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: runs in .ci/full"]
async fn dropped_idle_connections_fail_no_task_and_lose_no_data() {
    let relays = [Relay::start().await, Relay::start().await];
    let broker = Broker::start_with(BrokerOptions {
        listeners: LISTENERS.map(|name| (name, "PLAINTEXT")).into(),
        advertised: LISTENERS.into_iter().zip(&relays).map(|(name, relay)| (name, relay.port())).collect(),
        ..BrokerOptions::default()
    });
    let broker = broker.await;
    for (listener, relay) in LISTENERS.iter().zip(&relays) {
        relay.set_target(broker.listener_port(listener));
    }
    let [closing, keeping] = &relays;
    let closing_idle_connections = async {
        let (group, pipeline) = run_with_quiet_periods(closing, &broker, "closing", SHORT_IDLE_TIMEOUT).await;
        // The config topic has not been written to since startup, so its connection has been idle.
        change_state(&group.workers[1], &pipeline.sink(), "pause", &["PAUSED", "PAUSED"]).await;
        assert_eq!(closing.discarded_chunks(), 0, "a client kept an idle connection open for too long");
    };
    let keeping_idle_connections = async {
        run_with_quiet_periods(keeping, &broker, "keeping", SHORT_REQUEST_TIMEOUT).await;
        assert_ne!(keeping.discarded_chunks(), 0, "the relay dropped no connection");
    };
    // Run both cases concurrently, because they spend most of their time waiting.
    tokio::join!(closing_idle_connections, keeping_idle_connections);
}
