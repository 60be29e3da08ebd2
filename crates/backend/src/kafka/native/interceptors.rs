//! Follows a client's connections through their setup, for `brokers` and `cluster_guard`.
//!
//! librdkafka has one thread for each broker. That thread has at most one connection, and makes all the calls about it.
//! None of these calls may block, because purges, timeouts and the client's shutdown all wait for that thread.

use std::cell::RefCell;
use std::ffi::{CStr, c_char, c_int, c_void};
use std::sync::Arc;

use rdkafka::bindings as rd;
use rdkafka::bindings::rd_kafka_resp_err_t as Code;

use super::client::{Diagnostics, diagnostics_of};
use super::cluster_guard::ConnectionCheck;

const NAME: &CStr = c"connect-node";
/// The key of the first request on each connection.
const API_VERSIONS: i16 = 18;

/// Where a connection leads.
#[derive(Clone)]
pub(super) struct Endpoint {
    /// The host and the port.
    pub name: String,
    /// The bytes of a `sockaddr`.
    pub socket_address: Vec<u8>,
}

impl Endpoint {
    pub(super) fn is_ipv4(&self) -> bool {
        self.socket_address.len() == size_of::<libc::sockaddr_in>()
    }
}

struct Connection {
    socket: c_int,
    endpoint: Endpoint,
    check: Option<Arc<ConnectionCheck>>,
}

impl Connection {
    fn is_allowed(&self, diagnostics: &Diagnostics) -> bool {
        match &self.check {
            // A cut does not reach a socket while it is held.
            Some(check) => check.has_passed() && !diagnostics.connections.is_cut(),
            None => diagnostics.guard.is_none(),
        }
    }
}

thread_local! {
    /// The latest connection of this broker thread.
    static CONNECTION: RefCell<Option<Connection>> = const { RefCell::new(None) };
}

/// Notes the socket that the calling broker thread is about to connect.
pub(super) fn on_connect(socket: c_int, endpoint: Endpoint) {
    CONNECTION.set(Some(Connection { socket, endpoint, check: None }));
}

/// Forgets the socket that the calling broker thread is about to close.
pub(super) fn on_close() {
    if let Some(check) = CONNECTION.take().and_then(|connection| connection.check) {
        check.cancel();
    }
}

/// # Safety
/// `config` must be valid.
pub(super) unsafe fn install(config: *mut rd::rd_kafka_conf_t) {
    // SAFETY: guaranteed by the caller.
    unsafe { rd::rd_kafka_conf_interceptor_add_on_new(config, NAME.as_ptr(), Some(on_new), std::ptr::null_mut()) };
}

unsafe extern "C" fn on_new(
    client: *mut rd::rd_kafka_t,
    _config: *const rd::rd_kafka_conf_t,
    _opaque: *mut c_void,
    _error_text: *mut c_char,
    _error_bytes: usize,
) -> Code {
    // SAFETY: the client is valid and has its configuration. The callbacks may be called from any thread.
    unsafe {
        let opaque = rd::rd_kafka_opaque(client);

        rd::rd_kafka_interceptor_add_on_request_sent(client, NAME.as_ptr(), Some(on_request_sent), opaque);
        rd::rd_kafka_interceptor_add_on_broker_state_change(client, NAME.as_ptr(), Some(on_state_change), opaque)
    }
}

/// Starts the guard's check after a connection's first request. librdkafka sends no other until it has the response.
unsafe extern "C" fn on_request_sent(
    _client: *mut rd::rd_kafka_t,
    _socket: c_int,
    _broker_name: *const c_char,
    _broker_id: i32,
    api_key: i16,
    _api_version: i16,
    _correlation_id: i32,
    _bytes: usize,
    opaque: *mut c_void,
) -> Code {
    // SAFETY: `on_new` has passed the client's opaque pointer.
    let guard = unsafe { diagnostics_of(opaque) }.and_then(|diagnostics| diagnostics.guard.as_ref());

    if let Some(guard) = guard
        && api_key == API_VERSIONS
        && let Some(mut connection) = CONNECTION.take()
    {
        // The request is repeated in an older version if the broker needs that.
        if connection.check.is_none() {
            // SAFETY: the socket is open, and `on_close` cancels the check.
            connection.check = unsafe { guard.start_check(connection.socket, connection.endpoint.clone()) };
        }

        CONNECTION.set(Some(connection));
    }

    Code::RD_KAFKA_RESP_ERR_NO_ERROR
}

/// Closes a connection that the guard has not allowed, just before its first real request. Its login has ended by then,
/// so wrong credentials are reported as usual. librdkafka holds the broker's lock here.
unsafe extern "C" fn on_state_change(
    _client: *mut rd::rd_kafka_t,
    broker_id: i32,
    _protocol: *const c_char,
    _host: *const c_char,
    _port: c_int,
    state: *const c_char,
    opaque: *mut c_void,
) -> Code {
    // SAFETY: `on_new` has passed the client's opaque pointer.
    let Some(diagnostics) = (unsafe { diagnostics_of(opaque) }) else { return Code::RD_KAFKA_RESP_ERR_NO_ERROR };

    // SAFETY: the string is valid during the call.
    match unsafe { CStr::from_ptr(state) }.to_bytes() {
        b"UP" => CONNECTION.with_borrow(|connection| match connection {
            Some(connection) if !connection.is_allowed(diagnostics) => {
                // SAFETY: the socket is open, because the connection is up.
                unsafe { libc::shutdown(connection.socket, libc::SHUT_RDWR) };
            }
            Some(connection) => diagnostics.brokers.set_connection(broker_id, Some(&connection.endpoint.name)),
            None => {}
        }),
        b"DOWN" => diagnostics.brokers.set_connection(broker_id, None),
        _ => {}
    }

    Code::RD_KAFKA_RESP_ERR_NO_ERROR
}
