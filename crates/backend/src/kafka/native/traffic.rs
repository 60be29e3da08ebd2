//! Counts the broker connections of this process and the bytes that they carry.
//!
//! The kernel already counts the bytes of each socket, so librdkafka only has to report when it opens and closes one.
//! Its own statistics would render a JSON document with every partition of every client at a fixed interval.

use std::collections::BTreeMap;
use std::ffi::{c_char, c_int, c_void};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};

use parking_lot::Mutex;
use rdkafka::bindings as rd;

use super::client::{ClientKind, connections_of, diagnostics_of, prepare_socket};
use super::interceptors::{self, Endpoint};
use super::text::copy_c_string;

/// The value of `tcpi_state` for a connection that is open.
const TCP_ESTABLISHED: u8 = 1;

/// The connections of all clients of one kind. Bytes include protocol and TLS overhead, after compression.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClientTraffic {
    /// The connections that are open now.
    pub connections: u64,
    /// The bytes sent since the process started.
    pub sent_bytes: u64,
    /// The bytes received since the process started.
    pub received_bytes: u64,
}

impl ClientTraffic {
    const ZERO: ClientTraffic = ClientTraffic { connections: 0, sent_bytes: 0, received_bytes: 0 };

    /// Adds the bytes of a socket, and returns whether it is connected.
    fn add_socket(&mut self, socket: c_int) -> bool {
        // SAFETY: the structure consists of integers. Fields that the kernel does not know stay 0.
        let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
        let mut length = size_of::<libc::tcp_info>() as libc::socklen_t;
        // SAFETY: the buffer has the given length. It is left unchanged if the call fails.
        unsafe { libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, (&raw mut info).cast(), &mut length) };
        self.sent_bytes += info.tcpi_bytes_acked;
        self.received_bytes += info.tcpi_bytes_received;
        info.tcpi_state == TCP_ESTABLISHED
    }
}

/// The traffic of this process with Kafka brokers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    pub producers: ClientTraffic,
    pub consumers: ClientTraffic,
    pub admin_clients: ClientTraffic,
}

struct Sockets {
    /// The open sockets, each with the index of its [`ClientKind`]. A socket is removed before it is closed.
    open: BTreeMap<c_int, usize>,
    /// The bytes of closed sockets, by the same index.
    closed: [ClientTraffic; 3],
}

impl Sockets {
    /// Must be called before the socket is closed.
    fn remove(&mut self, socket: c_int) {
        if let Some(kind) = self.open.remove(&socket) {
            self.closed[kind].add_socket(socket);
        }
    }
}

static SOCKETS: Mutex<Sockets> = Mutex::new(Sockets { open: BTreeMap::new(), closed: [ClientTraffic::ZERO; 3] });

/// Returns the current traffic figures of all Kafka clients in this process.
pub fn traffic() -> Traffic {
    let sockets = SOCKETS.lock();
    let mut totals = sockets.closed;
    for (socket, kind) in &sockets.open {
        let is_connected = totals[*kind].add_socket(*socket);
        totals[*kind].connections += u64::from(is_connected);
    }
    Traffic {
        producers: totals[ClientKind::Producer as usize],
        consumers: totals[ClientKind::Consumer as usize],
        admin_clients: totals[ClientKind::Admin as usize],
    }
}

/// Counts the connection of a client other than librdkafka. It keeps the socket open until it is dropped.
pub struct CountedSocket(OwnedFd);

impl CountedSocket {
    pub fn of_producer(socket: BorrowedFd<'_>) -> io::Result<CountedSocket> {
        CountedSocket::new(socket, ClientKind::Producer)
    }

    pub fn of_consumer(socket: BorrowedFd<'_>) -> io::Result<CountedSocket> {
        CountedSocket::new(socket, ClientKind::Consumer)
    }

    fn new(socket: BorrowedFd<'_>, kind: ClientKind) -> io::Result<CountedSocket> {
        let socket = socket.try_clone_to_owned()?;
        SOCKETS.lock().open.insert(socket.as_raw_fd(), kind as usize);

        Ok(CountedSocket(socket))
    }
}

impl Drop for CountedSocket {
    fn drop(&mut self) {
        SOCKETS.lock().remove(self.0.as_raw_fd());
    }
}

/// Makes the client with this configuration report its sockets.
///
/// # Safety
///
/// `config` must be valid.
pub(super) unsafe fn track(config: *mut rd::rd_kafka_conf_t, kind: ClientKind) {
    let connect = match kind {
        ClientKind::Producer => connect::<{ ClientKind::Producer as usize }>,
        ClientKind::Consumer => connect::<{ ClientKind::Consumer as usize }>,
        ClientKind::Admin => connect::<{ ClientKind::Admin as usize }>,
    };
    // SAFETY: the caller guarantees the configuration, and the callbacks may be called from any thread.
    unsafe {
        rd::rd_kafka_conf_set_connect_cb(config, Some(connect));
        rd::rd_kafka_conf_set_closesocket_cb(config, Some(close));
    }
}

/// Starts connecting a non-blocking socket. Returns 0 or an error number.
unsafe extern "C" fn connect<const KIND: usize>(
    socket: c_int,
    address: *const libc::sockaddr,
    length: c_int,
    broker: *const c_char,
    opaque: *mut c_void,
) -> c_int {
    // SAFETY: librdkafka passes the client's opaque pointer.
    if !unsafe { prepare_socket(socket, opaque) } {
        return libc::ECANCELED;
    }

    // SAFETY: as above.
    let connections = unsafe { connections_of(opaque) }.filter(|_| KIND == ClientKind::Producer as usize);
    if connections.is_some_and(|connections| !connections.add(socket)) {
        return libc::ECANCELED;
    }

    // SAFETY: as above.
    let fixed_address = unsafe { diagnostics_of(opaque) }.and_then(|diagnostics| diagnostics.fixed_address.as_deref());
    // SAFETY: librdkafka passes an address of the given length.
    let address = fixed_address.unwrap_or(unsafe { std::slice::from_raw_parts(address.cast(), length as usize) });

    // SAFETY: the string is valid during the call.
    let name = unsafe { copy_c_string(broker) };
    interceptors::on_connect(socket, Endpoint { name, socket_address: address.to_vec() });

    SOCKETS.lock().open.insert(socket, KIND);
    // SAFETY: the address has the given length.
    if unsafe { libc::connect(socket, address.as_ptr().cast(), address.len() as libc::socklen_t) } == 0 {
        return 0;
    }
    io::Error::last_os_error().raw_os_error().filter(|error| *error != libc::EINPROGRESS).unwrap_or(0)
}

unsafe extern "C" fn close(socket: c_int, opaque: *mut c_void) -> c_int {
    interceptors::on_close();

    // SAFETY: librdkafka passes the client's opaque pointer.
    if let Some(connections) = unsafe { connections_of(opaque) } {
        connections.remove(socket);
    }

    SOCKETS.lock().remove(socket);

    // SAFETY: librdkafka owns the socket and does not use it again.
    unsafe { libc::close(socket) }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::TcpListener;

    use super::super::Client;
    use super::*;

    #[test]
    fn bytes_of_a_closed_connection_stay_counted() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let settings = [("bootstrap.servers", &*address), ("enable.sparse.connections", "false")];
        let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let client = Client::new(ClientKind::Admin, &settings).unwrap();
        let (mut connection, _) = listener.accept().unwrap();
        connection.read_exact(&mut [0; 4]).unwrap();
        let open = traffic().admin_clients;
        assert!(open.connections >= 1 && open.sent_bytes >= 1, "{open:?}");
        drop(client);
        assert!(traffic().admin_clients.sent_bytes >= open.sent_bytes);
    }
}
