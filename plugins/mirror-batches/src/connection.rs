//! Runs one connection to a broker: connects, checks the versions, logs in, checks the cluster ID, and then pipelines
//! requests.

mod frames;

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::pin::pin;
use std::time::Duration;

use bytes::{Buf, Bytes};
use connect_tls::Stream;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{ApiVersionsRequest, MetadataRequest, SaslAuthenticateRequest, SaslHandshakeRequest};
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::net::{TcpSocket, TcpStream, lookup_host};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, sleep_until, timeout};

use self::frames::Frames;
use crate::engine::Reply;
use crate::memory::Memory;
use crate::protocol::{Api, Request, Response};
use crate::sasl::Login;
use crate::settings::{Address, ClusterSettings};

/// The limit for a response before the login has ended. A listener with another protocol seems to send a huge one.
const SETUP_RESPONSE_BYTES_MAX: usize = 1 << 20;
/// The limit for other responses. A fetch returns up to 55 MiB, or a single larger batch.
const RESPONSE_BYTES_MAX: usize = 1 << 30;

/// The part of a session's lifetime after which the connection logs in again.
const SESSION_PART: f64 = 0.8;
/// Brokers close a connection that logs in again within a second.
const SESSION_MIN: Duration = Duration::from_millis(1100);
/// The longest wait of any kind, which keeps the arithmetic on times from overflowing.
const WAIT_MAX: Duration = Duration::from_secs(30 * 86_400);

/// What a connection is for.
pub struct Purpose<'a> {
    pub address: Address,
    pub settings: &'a ClusterSettings,
    /// The requests that the broker must support.
    pub apis: &'static [Api],
    pub memory: Memory,
}

/// Sends the requests in order, and passes on their responses. The last reply says why the connection has ended.
pub async fn run(purpose: Purpose<'_>, mut requests: UnboundedReceiver<Request>, reply: impl Fn(Reply) + Sync) {
    let address = &purpose.address;
    let opened = timeout(purpose.settings.setup_timeout, Connection::open(&purpose, &reply)).await;

    let ending = match opened.unwrap_or_else(|_| Err("connecting has timed out".into())) {
        Ok(mut connection) => connection.serve(&mut requests, &reply).await,
        Err(ending) => ending,
    };

    reply(match ending {
        Ending::Closed(cause) => Reply::Closed(format!("broker {address}: {cause}")),
        Ending::Unsupported(cause) => Reply::Unsupported(format!("broker {address} {cause}")),
    });
}

enum Ending {
    Closed(String),
    Unsupported(String),
}

impl From<String> for Ending {
    fn from(cause: String) -> Ending {
        Ending::Closed(cause)
    }
}

impl From<&str> for Ending {
    fn from(cause: &str) -> Ending {
        Ending::Closed(cause.to_owned())
    }
}

impl From<io::Error> for Ending {
    fn from(error: io::Error) -> Ending {
        Ending::Closed(error.to_string())
    }
}

struct Connection<'a> {
    settings: &'a ClusterSettings,
    memory: Memory,
    frames: Frames<ReadHalf<Box<dyn Stream>>>,
    writer: WriteHalf<Box<dyn Stream>>,
    /// The rest of the request that is being written.
    unwritten: Bytes,
    /// The requests without a response, each with its correlation ID and the time at which it was started.
    open: VecDeque<(Api, i32, Instant)>,
    next_correlation_id: i32,
    login_due_at: Option<Instant>,
    _observation: Option<Box<dyn Send + Sync>>,
}

impl<'a> Connection<'a> {
    async fn open(purpose: &Purpose<'a>, reply: &impl Fn(Reply)) -> Result<Connection<'a>, Ending> {
        let Purpose { address, settings, apis, memory } = purpose;

        let socket = connect(address, settings).await.map_err(|error| format!("cannot connect: {error}"))?;
        let observation = settings.observer.map(|observe| observe(socket.as_fd())).transpose()?;

        let stream: Box<dyn Stream> = match &settings.tls {
            Some(tls) => tls.connect(&address.host, socket).await?,
            None => Box::new(socket),
        };

        let (reader, writer) = tokio::io::split(stream);
        let mut connection = Connection {
            settings,
            memory: memory.clone(),
            frames: Frames::new(reader, SETUP_RESPONSE_BYTES_MAX),
            writer,
            unwritten: Bytes::new(),
            open: VecDeque::new(),
            next_correlation_id: 0,
            login_due_at: None,
            _observation: observation,
        };

        let started_at = Instant::now();
        connection.check_versions(apis).await?;
        reply(Reply::Connected { round_trip: started_at.elapsed() });

        connection.log_in().await?;
        connection.frames.bytes_max = RESPONSE_BYTES_MAX;

        connection.check_cluster(address).await?;
        Ok(connection)
    }

    /// Any address may lead to another cluster by now, whose broker would accept requests for topics of the same name.
    async fn check_cluster(&mut self, address: &Address) -> Result<(), Ending> {
        let Some(check) = &self.settings.cluster_check else { return Ok(()) };

        let without_topics = MetadataRequest::default().with_topics(Some(Vec::new()));
        let response = self.call(Request::Metadata(without_topics)).await?;
        let Response::Metadata(metadata) = response else { unreachable!("a response has the kind of its request") };

        check(&address.to_string(), metadata.cluster_id.as_deref()).map_err(Ending::Closed)
    }

    async fn check_versions(&mut self, apis: &[Api]) -> Result<(), Ending> {
        let response = self.call(Request::ApiVersions(ApiVersionsRequest::default())).await?;
        let Response::ApiVersions(offered) = response else { unreachable!("a response has the kind of its request") };
        check(offered.error_code, "")?;

        let for_login = [Api::SaslHandshake, Api::SaslAuthenticate].iter().filter(|_| self.settings.login.is_some());
        apis.iter().chain(for_login).try_for_each(|api| api.check_support(&offered)).map_err(Ending::Unsupported)
    }

    /// Logs in for the first time, or again before the session expires. No other request may be open.
    async fn log_in(&mut self) -> Result<(), Ending> {
        let Some(login) = &self.settings.login else { return Ok(()) };

        let lifetime = self.authenticate(login).await?;
        self.login_due_at = lifetime.map(|it| Instant::now() + it.mul_f64(SESSION_PART).clamp(SESSION_MIN, WAIT_MAX));
        Ok(())
    }

    /// Returns the lifetime of the session, if it has one.
    async fn authenticate(&mut self, login: &Login) -> Result<Option<Duration>, Ending> {
        let (mut message, mut expectation) = login.start()?;

        let handshake = SaslHandshakeRequest::default().with_mechanism(login.mechanism.clone().into());
        let response = self.call(Request::SaslHandshake(handshake)).await?;
        let Response::SaslHandshake(response) = response else {
            unreachable!("a response has the kind of its request")
        };
        check(response.error_code, "; check sasl.mechanism and security.protocol")?;

        loop {
            let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
            let response = self.call(Request::SaslAuthenticate(request)).await?;
            let Response::SaslAuthenticate(response) = response else { unreachable!("as above") };

            let detail = response.error_message.unwrap_or_default();
            check(response.error_code, &format!(" ({:.200}); check sasl.jaas.config", detail.as_str()))?;

            let Some(step) = expectation.next(&response.auth_bytes)? else {
                let lifetime_ms = u64::try_from(response.session_lifetime_ms).ok().filter(|millis| *millis > 0);
                return Ok(lifetime_ms.map(Duration::from_millis));
            };
            (message, expectation) = step;
        }
    }

    /// Sends a request while no other is open, and waits for its response.
    async fn call(&mut self, request: Request) -> Result<Response, Ending> {
        self.begin(&request)?;
        self.writer.write_all_buf(&mut self.unwritten).await?;

        loop {
            if let Some(frame) = self.frames.read_some().await? {
                return Ok(self.complete(frame)?.0);
            }
        }
    }

    fn begin(&mut self, request: &Request) -> Result<(), Ending> {
        let correlation_id = self.next_correlation_id;
        // Kafka reserves the highest IDs for the login of its own client.
        self.next_correlation_id = (correlation_id + 1) % (i32::MAX / 2);

        self.unwritten = request.encode(correlation_id, &self.settings.client_id)?.into();
        self.open.push_back((request.api(), correlation_id, Instant::now()));
        Ok(())
    }

    /// Decodes the response to the oldest request, and returns how long it has taken.
    fn complete(&mut self, frame: Vec<u8>) -> Result<(Response, Duration), Ending> {
        let (api, correlation_id, started_at) = self.open.pop_front().ok_or("it has sent an unrequested response")?;

        let mut body = if api == Api::Fetch { self.memory.charge(frame) } else { frame.into() };
        if body.try_get_i32().ok() != Some(correlation_id) {
            return Err("it has responded to the wrong request".into());
        }

        Ok((api.decode(body)?, started_at.elapsed()))
    }

    async fn serve(&mut self, requests: &mut UnboundedReceiver<Request>, reply: &impl Fn(Reply)) -> Ending {
        loop {
            let served = async {
                let request = self.serve_session(requests, reply).await?;

                timeout(self.settings.setup_timeout, self.log_in()).await.map_err(|_| "the login has timed out")??;
                self.begin(&request)
            };

            if let Err(ending) = served.await {
                return ending;
            }
        }
    }

    /// Serves requests until a new login is due and none is open. Returns the request that waits for that login.
    ///
    /// The timeout applies to silence and not to a request, so that a slow link or a long queue does not end it.
    async fn serve_session(
        &mut self,
        requests: &mut UnboundedReceiver<Request>,
        reply: &impl Fn(Reply),
    ) -> Result<Request, Ending> {
        let mut held = None;
        let mut heard_at = Instant::now();
        let mut throttle = Duration::ZERO;
        let mut deadline = pin!(sleep_until(heard_at));

        loop {
            let is_idle = self.open.is_empty();
            if let Some(request) = held.take_if(|_| is_idle) {
                return Ok(request);
            }

            let silence_max = match is_idle {
                true => self.settings.idle_timeout.unwrap_or(WAIT_MAX),
                false => self.settings.response_timeout + throttle,
            };
            deadline.as_mut().reset(heard_at + silence_max.min(WAIT_MAX));

            tokio::select! {
                biased;
                frame = self.frames.read_some() => {
                    if let Some(frame) = frame? {
                        let (response, elapsed) = self.complete(frame)?;
                        throttle = Duration::from_millis(response.throttle_ms().max(0) as u64);
                        reply(Reply::Response { response: Box::new(response), elapsed });
                    }
                }
                written = self.writer.write_buf(&mut self.unwritten), if !self.unwritten.is_empty() => {
                    written?;
                    // The socket's buffer accepts small requests even if the broker is gone.
                    if self.unwritten.is_empty() {
                        self.unwritten = Bytes::new();
                        continue;
                    }
                }
                request = requests.recv(), if self.unwritten.is_empty() && held.is_none() => {
                    let request = request.ok_or("the connection is no longer needed")?;
                    match self.login_due_at.is_some_and(|due_at| Instant::now() >= due_at) {
                        true => held = Some(request),
                        false => self.begin(&request)?,
                    }

                    if !is_idle {
                        continue;
                    }
                }
                () = &mut deadline => {
                    return Err(format!("it has not responded for {} s", silence_max.as_secs()).into());
                }
            }

            heard_at = Instant::now();
        }
    }
}

fn check(code: i16, remedy: &str) -> Result<(), Ending> {
    ResponseError::try_from_code(code).map_or(Ok(()), |error| Err(format!("{error}{remedy}").into()))
}

/// Tries each IP address of the host in turn, with an equal share of the time.
async fn connect(address: &Address, settings: &ClusterSettings) -> io::Result<TcpStream> {
    let candidates: Vec<_> = lookup_host((address.host.as_str(), address.port)).await?.collect();
    let mut result = Err(io::Error::other("the host has no address"));

    for candidate in &candidates {
        let attempt = timeout(settings.setup_timeout / candidates.len() as u32, connect_to(*candidate, settings));
        result = attempt.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        if result.is_ok() {
            break;
        }
    }

    result
}

async fn connect_to(address: SocketAddr, settings: &ClusterSettings) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_nodelay(true)?;
    socket.set_keepalive(true)?;
    // Closing discards unsent bytes, which could otherwise arrive after another worker has taken over.
    socket2::SockRef::from(&socket).set_linger(Some(Duration::ZERO))?;

    if let Some(bytes) = settings.send_buffer_bytes {
        socket.set_send_buffer_size(bytes)?;
    }
    if let Some(bytes) = settings.receive_buffer_bytes {
        socket.set_recv_buffer_size(bytes)?;
    }

    socket.connect(address).await
}
