//! Checks each connection of a pinned client against its [`ClusterPin`].
//!
//! librdkafka sends its queued requests as soon as a connection is up. It may not ask that broker for metadata at all,
//! and only logs a changed cluster ID. It cannot be made to send a request first, so a temporary client, the *probe*,
//! asks the same IP address from another thread, while the connection's first response is withheld.

use std::ffi::{c_char, c_int, c_void};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rdkafka::bindings as rd;

use super::client::Client;
use super::held_socket::HeldSocket;
use super::interceptors::Endpoint;
use super::text::{copy_c_string, milliseconds};
use crate::kafka::background_drop::BackgroundDrop;
use crate::kafka::login::Login;
use crate::kafka::{ClusterPin, client_config};
use crate::{ClientSettings, reports_auth_failure};

const SETUP_TIMEOUT_SETTING: &str = "socket.connection.setup.timeout.ms";
/// librdkafka's default for that setting.
const DEFAULT_SETUP_TIMEOUT: Duration = Duration::from_secs(30);
/// librdkafka's maximum for `api.version.request.timeout.ms`.
const MAX_FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);
/// How much earlier than its connection a probe times out, so that the probe's error is reported.
const PROBE_MARGIN: Duration = Duration::from_secs(1);
/// How often a probe is checked for failure. A response ends the wait at once.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a rejected connection is held. librdkafka hardly backs off after a connection that was up.
const REJECTION_DELAY: Duration = Duration::from_millis(500);

pub(super) struct ClusterGuard {
    pin: Arc<ClusterPin>,
    probe_settings: ClientSettings,
    /// The time for setting up both a connection and its probe.
    setup_timeout: Duration,
    login: Option<Arc<Login>>,
    /// Why the last connection was rejected. librdkafka only sees that it was closed.
    rejection: Mutex<Option<String>>,
}

/// The check of one connection.
pub(super) struct ConnectionCheck {
    socket: HeldSocket,
    has_passed: AtomicBool,
}

impl ConnectionCheck {
    /// Returns whether the connection is known to lead to the pinned cluster.
    pub(super) fn has_passed(&self) -> bool {
        self.has_passed.load(Ordering::SeqCst)
    }

    pub(super) fn cancel(&self) {
        self.socket.release();
    }
}

impl ClusterGuard {
    /// Returns `None` unless the client is pinned.
    pub(super) fn new(settings: &ClientSettings, login: Option<Arc<Login>>) -> Option<ClusterGuard> {
        let configured = settings.get(SETUP_TIMEOUT_SETTING).and_then(|ms| ms.parse().ok());

        Some(ClusterGuard {
            pin: ClusterPin::for_client(settings)?,
            probe_settings: client_config::probe(settings),
            setup_timeout: 2 * configured.map_or(DEFAULT_SETUP_TIMEOUT, Duration::from_millis),
            login,
            rejection: Mutex::default(),
        })
    }

    /// Returns the client's settings with time for the probe, because librdkafka's timeouts run during a check.
    pub(super) fn extend_timeouts(&self, settings: &ClientSettings) -> ClientSettings {
        let response_timeout = self.setup_timeout.min(MAX_FIRST_RESPONSE_TIMEOUT);

        let mut extended = settings.clone();
        extended.insert(SETUP_TIMEOUT_SETTING.into(), milliseconds(self.setup_timeout).to_string());
        extended.insert("api.version.request.timeout.ms".into(), milliseconds(response_timeout).to_string());
        extended
    }

    /// Holds a connection that waits for its first response, and checks it in the background. Returns `None` if the
    /// process is out of threads or file descriptors.
    ///
    /// # Safety
    /// `socket` must stay open until [`ConnectionCheck::cancel`] has been called.
    pub(super) unsafe fn start_check(
        self: &Arc<Self>,
        socket: c_int,
        endpoint: Endpoint,
    ) -> Option<Arc<ConnectionCheck>> {
        // SAFETY: guaranteed by the caller.
        let held = unsafe { HeldSocket::new(socket) };
        let started = held.and_then(|socket| self.spawn_check(socket, endpoint));

        if let Err(error) = &started {
            *self.rejection.lock() = Some(format!("cannot start to check the cluster ID: {error}"));
        }

        started.ok()
    }

    fn spawn_check(self: &Arc<Self>, socket: HeldSocket, endpoint: Endpoint) -> io::Result<Arc<ConnectionCheck>> {
        let check = Arc::new(ConnectionCheck { socket, has_passed: AtomicBool::new(false) });

        let guard = Arc::clone(self);
        let running = Arc::clone(&check);
        let spawned = std::thread::Builder::new().name("kafka-guard".into()).spawn(move || {
            // Only a response shows that a proxy has chosen the connection's broker.
            let has_passed = running.socket.wait_for_response() && guard.allows(&endpoint, &running.socket);

            running.has_passed.store(has_passed, Ordering::SeqCst);
            running.socket.release();
        });

        spawned.inspect_err(|_| check.cancel())?;
        Ok(check)
    }

    /// Returns whether a connection leads to the pinned cluster. Blocks.
    fn allows(&self, endpoint: &Endpoint, socket: &HeldSocket) -> bool {
        let look_up = || self.probe(endpoint, socket);
        let checked = self.pin.check_connection(&endpoint.name, &endpoint.socket_address, look_up);
        let is_allowed = checked.is_ok();

        // The result for a closed connection must not replace its successor's result.
        if socket.is_released() {
            return false;
        }

        // The connection reports a rejected login itself.
        *self.rejection.lock() = checked.err().filter(|reason| !reports_auth_failure(reason));

        if self.rejection().is_some() {
            std::thread::sleep(REJECTION_DELAY);
        }

        is_allowed
    }

    pub(super) fn rejection(&self) -> Option<String> {
        self.rejection.lock().clone()
    }

    /// Returns the cluster ID of a broker, if it has one. Gives up when the connection is closed.
    fn probe(&self, endpoint: &Endpoint, socket: &HeldSocket) -> Result<Option<String>, String> {
        if socket.is_released() {
            return Err("the connection was closed".into());
        }

        let mut settings = self.probe_settings.clone();
        settings.insert("bootstrap.servers".into(), endpoint.name.clone());
        settings.insert("broker.address.family".into(), if endpoint.is_ipv4() { "v4" } else { "v6" }.into());

        let probe = Client::probe(&settings, self.login.clone(), endpoint.socket_address.clone());
        let probe = BackgroundDrop::new(probe.map_err(|error| error.to_string())?);

        // This only makes the client connect, after which it asks for the brokers by itself.
        _ = probe.await_brokers_blocking(Duration::ZERO);

        let deadline = Instant::now() + self.setup_timeout.saturating_sub(PROBE_MARGIN);
        while Instant::now() < deadline && !socket.is_released() {
            let started_at = Instant::now();
            let id = cluster_id_blocking(&probe, POLL_INTERVAL);

            // The call returns early without an ID only if the metadata has none.
            if id.is_some() || started_at.elapsed() < POLL_INTERVAL / 2 {
                return Ok(id);
            }

            if let Some(error) = probe.connection_error() {
                return Err(error);
            }
        }

        Err("the broker does not respond".into())
    }
}

type Resolver = unsafe extern "C" fn(
    *const c_char,
    *const c_char,
    *const libc::addrinfo,
    *mut *mut libc::addrinfo,
    *mut c_void,
) -> c_int;

// The `rdkafka` crate has no binding for this function.
unsafe extern "C" {
    fn rd_kafka_conf_set_resolve_cb(config: *mut rd::rd_kafka_conf_t, resolver: Resolver);
}

/// # Safety
/// `config` must be valid.
pub(super) unsafe fn install_probe_resolver(config: *mut rd::rd_kafka_conf_t) {
    // SAFETY: the caller guarantees the configuration, and the callback may be called from any thread.
    unsafe { rd_kafka_conf_set_resolve_cb(config, resolve) };
}

/// Resolves a probe's broker without `AI_ADDRCONFIG`. With that flag, a lookup for one address family fails on a
/// machine that has only loopback addresses. librdkafka passes no hints when it wants a result to be freed.
unsafe extern "C" fn resolve(
    host: *const c_char,
    port: *const c_char,
    hints: *const libc::addrinfo,
    result: *mut *mut libc::addrinfo,
    _opaque: *mut c_void,
) -> c_int {
    // SAFETY: librdkafka passes valid arguments for `getaddrinfo`, or the result of an earlier call.
    unsafe {
        let Some(hints) = hints.as_ref() else {
            libc::freeaddrinfo(*result);
            return 0;
        };

        let hints = libc::addrinfo { ai_flags: hints.ai_flags & !libc::AI_ADDRCONFIG, ..*hints };

        libc::getaddrinfo(host, port, &raw const hints, result)
    }
}

pub(super) fn cluster_id_blocking(client: &Client, timeout: Duration) -> Option<String> {
    // SAFETY: the client is valid. We own the result, and free it after copying it.
    unsafe {
        let text = rd::rd_kafka_clusterid(client.ptr(), milliseconds(timeout));
        if text.is_null() {
            return None;
        }

        let id = copy_c_string(text);
        rd::rd_kafka_mem_free(client.ptr(), text.cast());
        Some(id)
    }
}

#[cfg(test)]
mod tests {
    use connect_api::TopicPartition;

    use super::*;
    use crate::kafka::mock::mock_cluster;
    use crate::{Isolation, ProducerRecord, kafka};

    const TIMEOUT: Duration = Duration::from_secs(30);

    #[test]
    #[cfg(target_os = "linux")]
    #[ignore = "slow: needs root for a network namespace"]
    fn probe_works_on_a_machine_with_only_loopback_addresses() {
        // SAFETY: the call affects only this test's thread, and the threads and processes that it starts.
        assert_eq!(unsafe { libc::unshare(libc::CLONE_NEWNET) }, 0);
        assert!(std::process::Command::new("ip").args(["link", "set", "lo", "up"]).status().unwrap().success());

        pinned_producer_writes_only_to_the_pinned_cluster();
    }

    #[test]
    fn pinned_client_has_time_to_set_up_its_probe_too() {
        for (configured, setup, response) in [("10000", "20000", "20000"), ("2147483647", "2147483647", "300000")] {
            let mut settings = ClientSettings::from([
                ("bootstrap.servers".into(), "slow:1".into()),
                (SETUP_TIMEOUT_SETTING.into(), configured.into()),
            ]);
            ClusterPin::enable(&mut settings);

            let extended = ClusterGuard::new(&settings, None).unwrap().extend_timeouts(&settings);

            assert_eq!(extended[SETUP_TIMEOUT_SETTING], setup);
            assert_eq!(extended["api.version.request.timeout.ms"], response);
        }
    }

    /// Destroying a client waits for its broker threads.
    #[test]
    fn slow_check_withholds_the_connection_but_does_not_block_its_thread() {
        let cluster = mock_cluster(1);
        let address = cluster.bootstrap_servers();
        let mut settings = ClientSettings::from([("bootstrap.servers".into(), address.clone())]);
        ClusterPin::enable(&mut settings);

        // The client's check waits for this lookup of the same address.
        let checked = ClusterPin::of(&address).check_connection(&address, &[], || {
            let client = Client::new(kafka::native::ClientKind::Admin, &settings).unwrap();
            assert!(client.await_brokers_blocking(Duration::from_secs(1)).is_err());

            let (destroyed, on_destroyed) = std::sync::mpsc::channel();
            std::thread::spawn(move || {
                drop(client);
                destroyed.send(None)
            });

            on_destroyed.recv_timeout(TIMEOUT).map_err(|error| error.to_string())
        });

        assert_eq!(checked, Ok(()));
    }

    #[tokio::test]
    async fn pinned_producer_writes_only_to_the_pinned_cluster() {
        for (pinned_id, expected_end) in [(None, 1), (Some("other"), 0)] {
            let cluster = mock_cluster(1);
            cluster.create_topic("t", 1, 1).unwrap();
            let pin = ClusterPin::of(&cluster.bootstrap_servers());
            pin.check("b:1", pinned_id).unwrap();

            let mut settings = ClientSettings::new();
            let backend = kafka::open(&cluster.bootstrap_servers(), &settings).unwrap();
            let reader = backend.reader(&settings, Isolation::ReadUncommitted).unwrap();
            ClusterPin::enable(&mut settings);

            let writer = backend.writer(&settings, 1 << 20).unwrap();
            writer.send(&[ProducerRecord::keyed("t", "key", None)]).unwrap();
            while writer.flush(Duration::from_secs(1)).await.is_err() && pin.rejection().is_none() {}

            assert_eq!(reader.end_offsets(&[TopicPartition::new("t", 0)], TIMEOUT).await.unwrap(), [expected_end]);
        }
    }
}
