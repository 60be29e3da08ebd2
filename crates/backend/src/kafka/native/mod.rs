//! Provides safe wrappers for the librdkafka functions that the `rdkafka` crate either lacks or exposes only with a
//! per-record allocation. Except for workarounds, the wrappers only translate calls, and the modules above them
//! decide what to do.
//!
//! * `client`: a client and its queues.
//! * `connections`: cutting a producer's connections, so that its records do not arrive late.
//! * `interceptors`: following connections, to track the connected `brokers` and to apply the `cluster_guard`.
//! * `held_socket`: pausing the setup of a connection while the guard checks it.
//! * `expiry`: keeping a client's abandoned requests from being delivered late.
//! * `coordinator_refusals`: recognizing brokers that have no transaction coordinator.
//! * `codes`, `errors`: the classification of error codes and their conversion to backend errors.
//! * `ffi`: functions that may return an error code unknown to librdkafka.
//! * `failures`: authentication failures and other client-level errors.
//! * `sasl`, `kerberos`: OAUTHBEARER tokens, and Kerberos tickets from the system's Kerberos library.
//! * `produce`, `consume`, `transactions`: writing and reading records.
//! * `idempotence`: recognition of brokers without idempotent producers.
//! * `requests`: asynchronous admin requests.
//! * `offsets`: start and end offsets of partitions.
//! * `partitions`: partition lists.
//! * `spin`: a workaround for busy-looping producer threads.
//! * `text`: conversion of strings and timeouts for C.
//! * `traffic`: the number of connections, and the bytes that they carry.
//! * `truncation`: recognition of errors that report a truncated log.

mod brokers;
mod client;
mod cluster_guard;
mod codes;
mod connections;
mod consume;
mod coordinator_refusals;
mod errors;
pub(super) mod expiry;
mod failures;
mod ffi;
mod held_socket;
mod idempotence;
mod interceptors;
#[cfg(feature = "kerberos")]
pub(super) mod kerberos;
mod offsets;
mod partitions;
mod produce;
mod requests;
pub(super) mod sasl;
#[cfg(feature = "poll-override")]
mod spin;
mod text;
pub(super) mod traffic;
mod transactions;
mod truncation;

pub(super) use self::client::{Client, ClientKind, Queue};
pub(super) use self::codes::Operation;
pub(super) use self::consume::{Consumer, Message, MessageKind, MessageQueue};
#[cfg(test)]
pub(super) use self::ffi::{delay_mock_response, push_mock_errors};
pub(super) use self::offsets::{ListOffsetsOutcome, OffsetSpec};
pub(super) use self::partitions::PartitionList;
pub(super) use self::produce::{Delivery, ProduceOutcome, Scratch, Topic};
