//! Reads the settings of the consumer and the producer that this client replaces.
//!
//! They have librdkafka's names, because both ways of copying use the same translation of Java's settings. A setting
//! that is not known here is an error, so that the caller can use librdkafka instead of ignoring it.

use std::collections::BTreeMap;
use std::os::fd::BorrowedFd;
use std::str::FromStr;
use std::time::Duration;
use std::{fmt, io};

use crate::batch::Codec;
use crate::sasl::{Login, TokenSource};
use crate::tls::Tls;

/// The settings of one client.
pub type Properties = BTreeMap<String, String>;

/// Is called with each new socket. What it returns is dropped together with the connection.
pub type SocketObserver = fn(BorrowedFd<'_>) -> io::Result<Box<dyn Send + Sync>>;

/// Is called with the address and the cluster ID of each new connection's broker. An error rejects the connection.
pub type ClusterCheck = Box<dyn Fn(&str, Option<&str>) -> Result<(), String> + Send + Sync>;

const DEFAULT_PORT: u16 = 9092;

/// Settings that do not concern this client, or that its caller applies.
const IRRELEVANT: [&str; 10] = [
    "connect.node.pinned.cluster",
    "enable.metrics.push",
    "metadata.recovery.rebootstrap.trigger.ms",
    "receive.message.max.bytes",
    "group.id",
    "auto.offset.reset",
    "transaction.timeout.ms",
    "sasl.jaas.login",
    // The key and the certificates of a PKCS12 file are also passed as PEM.
    "ssl.keystore.location",
    "ssl.keystore.password",
];

/// Settings that may only have the value that describes this client.
const FIXED: [(&str, &str); 2] =
    [("client.dns.lookup", "use_all_dns_ips"), ("metadata.recovery.strategy", "rebootstrap")];

/// The settings that have not been read yet. Errors never quote a value, which may be secret.
pub(crate) struct Unread(Properties);

impl Unread {
    pub fn text(&mut self, name: &str) -> Option<String> {
        self.0.remove(name)
    }

    fn parse<T: FromStr>(&mut self, name: &str) -> Result<Option<T>, String> {
        self.text(name).map(|text| text.trim().parse().map_err(|_| format!("has an invalid {name}"))).transpose()
    }

    fn millis(&mut self, name: &str, default: u64) -> Result<Duration, String> {
        Ok(Duration::from_millis(self.parse(name)?.unwrap_or(default)))
    }

    fn finish(mut self) -> Result<(), String> {
        self.0.retain(|name, value| !IRRELEVANT.contains(&&**name) && !FIXED.contains(&(name, value)));

        self.0.keys().next().map_or(Ok(()), |name| Err(format!("has the setting {name}")))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Address {
    pub host: String,
    pub port: u16,
}

impl Address {
    /// Parses `host:port`, which may follow a protocol as in Java.
    fn parse(text: &str) -> Option<Address> {
        let text = text.split_once("://").map_or(text, |(_, rest)| rest).split('/').next()?;
        let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok()?),
            None => (text, DEFAULT_PORT),
        };

        Some(Address { host: host.trim_matches(['[', ']']).to_owned(), port })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Address { host, port } = self;

        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// Delays that double after each failure.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Backoff {
    first: Duration,
    pub max: Duration,
}

impl Backoff {
    fn read(unread: &mut Unread, prefix: &str, first_ms: u64) -> Result<Backoff, String> {
        let first = unread.millis(&format!("{prefix}.backoff.ms"), first_ms)?;
        let max = unread.millis(&format!("{prefix}.backoff.max.ms"), 1000)?;

        Ok(Backoff { first, max: max.max(first) })
    }

    pub fn after(self, earlier_failures: u32) -> Duration {
        connect_backoff::exponential(self.first, earlier_failures, self.max)
    }
}

/// How to reach one cluster. The defaults match the worker's other clients.
pub(crate) struct ClusterSettings {
    /// Never empty.
    pub bootstrap: Vec<Address>,
    pub client_id: String,
    pub tls: Option<Tls>,
    pub login: Option<Login>,
    pub send_buffer_bytes: Option<u32>,
    pub receive_buffer_bytes: Option<u32>,
    pub setup_timeout: Duration,
    /// How long a connection with open requests may be silent.
    pub response_timeout: Duration,
    pub idle_timeout: Option<Duration>,
    pub metadata_age: Duration,
    pub reconnect: Backoff,
    pub retry: Backoff,
    pub observer: Option<SocketObserver>,
    pub cluster_check: Option<ClusterCheck>,
}

impl ClusterSettings {
    fn read(unread: &mut Unread, tokens: Option<TokenSource>) -> Result<ClusterSettings, String> {
        let servers = unread.text("bootstrap.servers").unwrap_or_default();
        let addresses = servers.split([',', ';']).flat_map(str::split_whitespace).map(Address::parse);
        let bootstrap = addresses.collect::<Option<Vec<_>>>().filter(|all| !all.is_empty());
        let protocol = unread.text("security.protocol").unwrap_or_default();

        Ok(ClusterSettings {
            bootstrap: bootstrap.ok_or("does not name Kafka brokers in bootstrap.servers")?,
            client_id: unread.text("client.id").unwrap_or_else(|| "connect-node".into()),
            tls: protocol.ends_with("ssl").then(|| Tls::read(unread)).transpose()?,
            login: protocol.starts_with("sasl").then(|| Login::read(unread, tokens)).transpose()?,
            send_buffer_bytes: unread.parse("socket.send.buffer.bytes")?.filter(|bytes| *bytes > 0),
            receive_buffer_bytes: unread.parse("socket.receive.buffer.bytes")?.filter(|bytes| *bytes > 0),
            setup_timeout: unread.millis("socket.connection.setup.timeout.ms", 10_000)?,
            response_timeout: unread.millis("socket.timeout.ms", 60_000)?,
            idle_timeout: Some(unread.millis("connections.max.idle.ms", 180_000)?).filter(|idle| !idle.is_zero()),
            metadata_age: unread.millis("metadata.max.age.ms", 300_000)?,
            reconnect: Backoff::read(unread, "reconnect", 50)?,
            retry: Backoff::read(unread, "retry", 100)?,
            observer: None,
            cluster_check: None,
        })
    }
}

/// The settings for reading the source cluster.
pub struct SourceSettings {
    pub(crate) cluster: ClusterSettings,
    pub(crate) reads_committed: bool,
    pub(crate) verifies_checksums: bool,
    pub(crate) rack: String,
    pub(crate) min_bytes: i32,
    pub(crate) max_wait: Duration,
    /// Without these limits, the size of a fetch follows the round trip.
    pub(crate) max_bytes: Option<usize>,
    pub(crate) partition_max_bytes: Option<usize>,
}

impl SourceSettings {
    pub fn observe_sockets(&mut self, observer: SocketObserver) {
        self.cluster.observer = Some(observer);
    }

    pub fn check_cluster(&mut self, check: ClusterCheck) {
        self.cluster.cluster_check = Some(check);
    }

    /// Reads a consumer's settings. An error completes "the consumer ...", and says why this client cannot replace it.
    pub fn new(consumer: &Properties, tokens: Option<TokenSource>) -> Result<SourceSettings, String> {
        let mut unread = Unread(consumer.clone());

        let mut settings = SourceSettings {
            cluster: ClusterSettings::read(&mut unread, tokens)?,
            reads_committed: unread.text("isolation.level").is_none_or(|level| level != "read_uncommitted"),
            verifies_checksums: unread.parse("check.crcs")?.unwrap_or(true),
            rack: unread.text("client.rack").unwrap_or_default(),
            min_bytes: unread.parse("fetch.min.bytes")?.unwrap_or(1),
            max_wait: unread.millis("fetch.wait.max.ms", 500)?,
            max_bytes: unread.parse("fetch.max.bytes")?,
            partition_max_bytes: unread.parse("max.partition.fetch.bytes")?,
        };
        settings.cluster.response_timeout += settings.max_wait;

        unread.finish().map(|()| settings)
    }
}

/// The settings for writing to the target cluster.
pub struct TargetSettings {
    pub(crate) cluster: ClusterSettings,
    pub(crate) codec: Option<Codec>,
    /// The size up to which batches are merged.
    pub(crate) batch_bytes: usize,
    pub(crate) linger: Duration,
    pub(crate) max_request_bytes: usize,
    pub(crate) requests_in_flight: usize,
    /// How long a broker waits for its replicas.
    pub(crate) replication_timeout: Duration,
    /// Without this limit, the memory for batches follows the round trip.
    pub(crate) buffer_bytes: Option<usize>,
}

impl TargetSettings {
    pub fn observe_sockets(&mut self, observer: SocketObserver) {
        self.cluster.observer = Some(observer);
    }

    pub fn check_cluster(&mut self, check: ClusterCheck) {
        self.cluster.cluster_check = Some(check);
    }

    /// Like [`SourceSettings::new`], for a producer.
    pub fn new(producer: &Properties, tokens: Option<TokenSource>) -> Result<TargetSettings, String> {
        let mut unread = Unread(producer.clone());
        let find_codec = |text: String| Codec::ALL.iter().find(|(_, name)| *name == text).map(|(codec, _)| *codec);
        let codec = unread.text("compression.type").map(|text| find_codec(text).ok_or("has an unknown codec"));

        let settings = TargetSettings {
            cluster: ClusterSettings::read(&mut unread, tokens)?,
            codec: codec.transpose()?,
            batch_bytes: unread.parse("batch.size")?.unwrap_or(1_000_000),
            linger: unread.millis("linger.ms", 0)?,
            max_request_bytes: unread.parse("message.max.bytes")?.unwrap_or(1 << 20),
            requests_in_flight: unread.parse("max.in.flight.requests.per.connection")?.unwrap_or(5),
            replication_timeout: unread.millis("request.timeout.ms", 30_000)?,
            buffer_bytes: unread.parse("queue.buffering.max.kbytes")?.map(|kib: usize| kib.saturating_mul(1024)),
        };

        unread.finish().map(|()| settings)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub fn properties(settings: &[(&str, &str)]) -> Properties {
        let all = [("bootstrap.servers", "broker0:1")].iter().chain(settings);

        all.map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }

    #[test]
    fn addresses_are_read_as_java_reads_them() {
        let servers = [("bootstrap.servers", "SSL://a:1, [::1]:2;b,[::2]")];
        let settings = SourceSettings::new(&properties(&servers), None).unwrap();

        let addresses: Vec<_> = settings.cluster.bootstrap.iter().map(Address::to_string).collect();
        assert_eq!(addresses, ["a:1", "[::1]:2", "b:9092", "[::2]:9092"]);
    }

    #[test]
    fn setting_that_would_be_ignored_is_an_error() {
        let kerberos = [("security.protocol", "sasl_plaintext"), ("sasl.mechanism", "GSSAPI")];
        let lookup = [("client.dns.lookup", "resolve_canonical_bootstrap_servers_only")];

        for (settings, expected) in [
            (&[("client.dns.lookup", "use_all_dns_ips"), ("enable.metrics.push", "true")][..], None),
            (&[("compression.level", "9")], Some("has the setting compression.level")),
            (&lookup, Some("has the setting client.dns.lookup")),
            (&kerberos, Some("logs in with GSSAPI")),
            (&[("bootstrap.servers", "memory:test")], Some("does not name Kafka brokers in bootstrap.servers")),
        ] {
            assert_eq!(TargetSettings::new(&properties(settings), None).err().as_deref(), expected);
        }
    }
}
