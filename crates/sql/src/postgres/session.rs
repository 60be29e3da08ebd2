//! Applies our settings to PostgreSQL transactions, and pipelines requests.
//!
//! Every setting is local to a transaction. A pooler such as PgBouncer hands the server connection to other clients
//! between transactions, so a session-level `SET` would affect those clients, and might be missing from our next
//! transaction. The only exception is in [`set_up_replica`].

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::atomic::Ordering;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either, join, ready};
use tokio_postgres::Client;

use super::errors::to_sql_error;
use super::pooler;
use crate::error::Result;
use crate::settings::{SessionZone, Settings};
use crate::url::JdbcUrl;

/// Makes the text form of values independent of the server's defaults.
const OUTPUT_FORMATS: [(&str, &str); 3] =
    [("DateStyle", "ISO"), ("IntervalStyle", "iso_8601"), ("extra_float_digits", "1")];
/// Makes the server's own text of any value parse to the same value.
const SERVER_TEXT_FORMATS: [(&str, &str); 4] =
    [("lc_monetary", "C"), ("xmloption", "content"), ("array_nulls", "on"), ("extra_float_digits", "3")];
/// Turns off triggers and foreign keys if the user may do so. Managed services have their own rules for that, so the
/// only reliable check is to try.
const REPLICA_ROLE: &str = "DO 'BEGIN SET LOCAL session_replication_role = replica; \
                            EXCEPTION WHEN insufficient_privilege THEN NULL; END'";

/// What the transactions of a connection can rely on.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SessionState {
    /// Whether all transactions run in one server session, which no other client uses.
    pub is_direct: bool,
    has_replica_role: bool,
}

/// Gives a direct session the replica role for good, because each change of the role discards all cached plans.
pub(super) async fn set_up_replica(client: &Client) -> SessionState {
    let is_direct = pooler::is_direct_condition(client).await;
    let set_role = format!(
        "DO 'BEGIN IF {is_direct} THEN SET session_replication_role = replica; END IF; \
         EXCEPTION WHEN insufficient_privilege THEN NULL; END'"
    );
    let query = format!("SELECT {is_direct}, current_setting('session_replication_role') = 'replica'");

    // The query shows whether the role has been set.
    let (_, row) = join(client.batch_execute(&set_role), client.query_typed_one(&query, &[])).await;
    let is_true = |index: usize| row.as_ref().is_ok_and(|row| row.try_get(index).unwrap_or(false));

    SessionState { is_direct: is_true(0), has_replica_role: is_true(0) && is_true(1) }
}

fn formats(settings: &Settings) -> impl Iterator<Item = (&'static str, Cow<'static, str>)> {
    let has_server_text = settings.has_server_text.load(Ordering::Relaxed);
    let fixed = OUTPUT_FORMATS.into_iter().chain(SERVER_TEXT_FORMATS.into_iter().filter(move |_| has_server_text));

    let zone = match &settings.session_zone {
        SessionZone::Fixed(zone) => Some(("TimeZone", zone.postgres_name().into())),
        SessionZone::Server => None,
    };
    zone.into_iter().chain(fixed.map(|(name, value)| (name, value.into())))
}

/// Returns an expression that changes a setting until the end of the current transaction.
pub(super) fn set_config(name: &str, literal: &str) -> String {
    format!("set_config('{name}', {literal}, true)")
}

/// Returns the expressions for the settings that depend on the connector's.
fn configured(settings: &Settings) -> Vec<String> {
    let mut expressions = vec![];

    if let JdbcUrl::Postgres(server) = &settings.url
        && let Some(search_path) = &server.search_path
    {
        expressions.push(set_config("search_path", &settings.dialect().text_literal(search_path)));
    }
    // Set the timeout only if neither the URL nor the server's configuration has set one.
    if let Some(wait) = settings.lock_timeout {
        let set = set_config("lock_timeout", &format!("'{}'", wait.as_millis()));
        expressions.push(format!("CASE WHEN current_setting('lock_timeout') = '0' THEN {set} END"));
    }
    expressions
}

/// Returns statements that apply our settings until the end of the current transaction.
pub(super) fn local_settings(settings: &Settings) -> String {
    let mut statements: Vec<String> =
        formats(settings).map(|(name, value)| format!("SET LOCAL {name} = '{value}'")).collect();

    statements.extend(settings.is_replica.then(|| REPLICA_ROLE.to_owned()));
    statements.extend(configured(settings).iter().map(|expression| format!("SELECT {expression}")));
    statements.join("; ")
}

/// Returns the request that begins a write transaction. [`settings_query`] has to follow it.
pub(super) fn begin_write(settings: &Settings, session: SessionState) -> String {
    if settings.is_replica && !session.has_replica_role { format!("BEGIN; {REPLICA_ROLE}") } else { "BEGIN".to_owned() }
}

/// Returns one statement, which can be prepared, for our settings and the `further` expressions.
pub(super) fn settings_query(settings: &Settings, further: Vec<String>) -> String {
    let formats = formats(settings).map(|(name, value)| set_config(name, &format!("'{value}'")));
    let expressions: Vec<String> = formats.chain(configured(settings)).chain(further).collect();

    format!("SELECT {}", expressions.join(", "))
}

/// Starts a transaction with our settings.
pub(super) async fn begin(client: &Client, settings: &Settings) -> Result<()> {
    let result = run(client, &format!("BEGIN; {}", local_settings(settings))).await;
    // No row has been sent yet, so no record is to blame for an error.
    result.map_err(|error| error.into_non_row_error())
}

/// Runs statements that have no parameters.
pub(super) async fn run(client: &Client, sql: &str) -> Result<()> {
    client.batch_execute(sql).await.map_err(|error| to_sql_error(&error))
}

/// Runs a single request in its own transaction, in one round trip.
pub(super) async fn in_transaction<T>(
    client: &Client,
    settings: &Settings,
    request: impl Future<Output = Result<T>>,
) -> Result<T> {
    let (begin_result, result, committed) = (send(begin(client, settings)), send(request), send(run(client, "COMMIT")));
    let (begin_result, result, committed) = (begin_result.await, result.await, committed.await);
    begin_result.and(result).and_then(|value| committed.map(|()| value))
}

/// Sends a request immediately and returns a future for the response. tokio-postgres only sends a request when its
/// future is first polled, so this function polls the future once. Responses must be awaited in the order of their
/// requests.
pub(super) fn send<F: Future>(request: F) -> impl Future<Output = F::Output> {
    let mut request = Box::pin(request);
    match request.as_mut().now_or_never() {
        Some(output) => Either::Left(ready(output)),
        None => Either::Right(request),
    }
}

/// Requests that were sent without waiting for their responses.
pub(super) struct Pipeline<'a, E> {
    responses: VecDeque<BoxFuture<'a, std::result::Result<(), E>>>,
    in_flight_max: usize,
}

impl<'a, E> Pipeline<'a, E> {
    pub fn new(in_flight_max: usize) -> Self {
        Pipeline { responses: VecDeque::new(), in_flight_max }
    }

    /// Sends a request. A returned error may belong to an earlier request.
    pub async fn push(
        &mut self,
        request: impl Future<Output = std::result::Result<(), E>> + Send + 'a,
    ) -> std::result::Result<(), E> {
        let mut request = request.boxed();
        match request.as_mut().now_or_never() {
            None => self.responses.push_back(request),
            Some(Ok(())) => {}
            // The server may never have seen this request, in which case it has not aborted the transaction. Return the
            // error now, before the caller sends a `COMMIT` that would commit the other requests.
            Some(Err(error)) => return self.flush().await.and(Err(error)),
        }
        if self.responses.len() < self.in_flight_max { Ok(()) } else { self.flush().await }
    }

    /// Waits for all responses, and returns the first error.
    pub async fn flush(&mut self) -> std::result::Result<(), E> {
        let mut result = Ok(());
        while let Some(response) = self.responses.pop_front() {
            result = result.and(response.await);
        }
        result
    }
}
