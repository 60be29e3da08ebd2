//! Reads Kubernetes secrets and config maps for config providers. Paths, keys and the separator have the same meaning
//! as in Strimzi's providers.
//!
//! The credentials are read again for every request, so a rotated token or certificate takes effect at once.

mod connection;
mod keys;
mod kubeconfig;
mod object;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use connect_http::{Client, Options, Request, Response, Tls};
use parking_lot::Mutex;

use connection::{Connection, Sources};
pub use object::Kind;
use object::ObjectName;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// An object holds at most 1 MiB of data. The response has it in base64, and may repeat it in an annotation.
const RESPONSE_MAX_BYTES: usize = 8 << 20;

/// The reason why an object cannot be read. The message contains no values or credentials.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub message: String,
    /// Whether the same request might succeed later.
    pub is_retriable: bool,
}

impl From<String> for Error {
    fn from(message: String) -> Self {
        Error { message, is_retriable: false }
    }
}

/// Reads objects of one kind from the API server.
pub struct Reader {
    kind: Kind,
    separator: String,
    sources: Sources,
    /// The last client and its TLS settings. Creating a client is slow, because it loads certificates.
    client: Mutex<Option<(Tls, Arc<Client>)>>,
}

impl Reader {
    /// Creates a reader without any I/O. `separator` joins the values of a key that matches several entries, and
    /// defaults to a newline. `variables` is the environment, which locates the API server.
    pub fn new(kind: Kind, separator: Option<&str>, variables: &BTreeMap<String, String>) -> Self {
        let separator = separator.unwrap_or("\n").to_owned();
        Reader { kind, separator, sources: Sources::from_environment(variables), client: Mutex::default() }
    }

    /// Reads the object `[NAMESPACE/]NAME` with one request, and returns a value for each key. A key is a glob pattern.
    pub fn get(&self, path: &str, keys: &BTreeSet<&str>) -> Result<BTreeMap<String, String>, Error> {
        let connection = self.sources.connection()?;
        let object = ObjectName::parse(self.kind, path, &connection.namespace)?;
        let response = self.send(&connection, &object).map_err(|error| Error {
            message: format!("cannot read {object} from the Kubernetes API server: {error}"),
            is_retriable: error.is_retriable(),
        })?;
        let entries = object.entries(&response, &connection.identity)?;
        let value = |key: &&str| {
            let matches = keys::matching(key, &entries)?;
            if matches.is_empty() {
                tracing::warn!("{object} has no key that matches {key:?}, so the value is empty");
            }
            let values = matches.into_iter().map(|(name, text)| object.decode(name, text));
            Ok(((*key).to_owned(), values.collect::<Result<Vec<_>, String>>()?.join(&self.separator)))
        };
        keys.iter().map(value).collect()
    }

    fn send(&self, connection: &Connection, object: &ObjectName) -> Result<Response, connect_http::Error> {
        let url = format!("{}{}", connection.server.trim_end_matches('/'), object.url_path());
        let mut request = Request::get(&url).header("Accept", "application/json");
        if let Some(authorization) = &connection.authorization {
            request = request.header("Authorization", authorization);
        }
        self.client(&connection.tls)?.send(request)
    }

    fn client(&self, tls: &Tls) -> Result<Arc<Client>, connect_http::Error> {
        let mut last = self.client.lock();
        if let Some((_, client)) = last.as_ref().filter(|(last_tls, _)| last_tls == tls) {
            return Ok(client.clone());
        }
        let client = Arc::new(Client::new(Options {
            connect_timeout: CONNECT_TIMEOUT,
            timeout: REQUEST_TIMEOUT,
            max_response_bytes: RESPONSE_MAX_BYTES,
            tls: tls.clone(),
            ..Options::default()
        })?);
        *last = Some((tls.clone(), client.clone()));
        Ok(client)
    }
}
