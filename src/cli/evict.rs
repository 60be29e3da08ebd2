//! `connect-node evict`: asks a live worker, over REST, to evict another worker from the group. The command itself
//! reads no topics and makes no decisions.

use anyhow::{Result, bail};

use connect_client::{Error, Request};
use connect_commands::Connection;
use connect_rest_model::EvictedWorker;

/// Options of `connect-node evict`.
#[derive(clap::Args)]
pub struct Arguments {
    /// The worker to evict: its advertised host:port, as shown in statuses and by GET /cluster. Name any other live
    /// worker of the group with --url or CONNECT_NODE_URL, which have no default here.
    worker: String,
    #[command(flatten)]
    connection: Connection,
}

/// Sends the eviction request and returns a confirmation message. An error explains why the worker was not evicted, or
/// that the outcome is unknown.
pub async fn run(arguments: &Arguments) -> Result<String> {
    let (worker, client) = (&arguments.worker, arguments.connection.client_for_eviction()?);
    let request = Request::post(&["cluster", "members", worker, "evict"]);
    match tokio::task::spawn_blocking(move || client.fetch(&request)).await? {
        Ok(EvictedWorker { worker_id, incarnation }) => Ok(format!(
            "worker {worker_id} (incarnation {incarnation}) was evicted: the other workers take over its connectors \
             and tasks, and it rejoins if it is still alive"
        )),
        Err(Error::OutcomeUnknown { url, cause }) => bail!(
            "no response from {url} ({cause}); check GET /cluster on any worker to see whether {worker} is still a \
             member"
        ),
        Err(Error::Status { url, status, message }) => {
            let remedy = match status {
                401 => "; set CONNECT_NODE_TOKEN, or pass credentials as --url http://NAME:PASSWORD@HOST:PORT",
                _ => "",
            };
            bail!("worker {worker} was not evicted: {url} returned {status}: {message}{remedy}")
        }
        Err(error @ Error::Unreachable(_)) => {
            bail!("worker {worker} was not evicted, because there was no response from any worker: {error}")
        }
        Err(error) => Err(error.into()),
    }
}
