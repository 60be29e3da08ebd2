//! Names a secret or config map, and interprets the API server's response for it.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect_http::Response;
use serde::Deserialize;

use crate::Error;

/// The length limit for the name of an object.
const NAME_MAX_BYTES: usize = 253;

/// How much of the API server's explanation an error repeats.
const EXPLANATION_MAX_CHARS: usize = 500;

/// The kind of object that a provider reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Secret,
    ConfigMap,
}

impl Kind {
    fn as_str(self) -> &'static str {
        match self {
            Kind::Secret => "Secret",
            Kind::ConfigMap => "ConfigMap",
        }
    }

    /// Returns the name used in URLs and RBAC rules.
    fn resource(self) -> &'static str {
        match self {
            Kind::Secret => "secrets",
            Kind::ConfigMap => "configmaps",
        }
    }
}

/// Identifies an object. The namespace and the name are each a single URL path segment that needs no escaping.
pub(crate) struct ObjectName {
    kind: Kind,
    namespace: String,
    name: String,
}

#[derive(Deserialize)]
struct Object {
    kind: String,
    data: Option<BTreeMap<String, String>>,
}

/// The body of an error response.
#[derive(Deserialize)]
struct Status {
    message: String,
}

impl ObjectName {
    /// Parses `NAMESPACE/NAME` or `NAME`.
    pub fn parse(kind: Kind, path: &str, default_namespace: &str) -> Result<Self, String> {
        let (namespace, name) = path.split_once('/').unwrap_or((default_namespace, path));
        if let Some(invalid) = [name, namespace].into_iter().find(|text| !is_valid_name(text)) {
            return Err(format!(
                "{invalid:?} is not a valid Kubernetes name; use the form ${{PROVIDER:NAMESPACE/NAME:KEY}} or \
                 ${{PROVIDER:NAME:KEY}}, with lowercase letters, digits, '-' and '.' in the names"
            ));
        }
        Ok(ObjectName { kind, namespace: namespace.to_owned(), name: name.to_owned() })
    }

    pub fn url_path(&self) -> String {
        format!("/api/v1/namespaces/{}/{}/{}", self.namespace, self.kind.resource(), self.name)
    }

    /// Returns the object's entries, still encoded. `identity` describes who sent the request.
    pub fn entries(&self, response: &Response, identity: &str) -> Result<BTreeMap<String, String>, Error> {
        if !response.is_success() {
            // An expired token may be replaced at any moment.
            let is_retriable = response.is_retriable() || response.status == 401;
            return Err(Error { message: self.describe_error(response, identity), is_retriable });
        }
        // The parser's own message is omitted, because it may quote a value.
        match serde_json::from_slice::<Object>(&response.body) {
            Ok(object) if object.kind == self.kind.as_str() => Ok(object.data.unwrap_or_default()),
            _ => Err(format!(
                "the response for {self} is not a {}; check the address of the Kubernetes API server",
                self.kind.as_str()
            )
            .into()),
        }
    }

    fn describe_error(&self, response: &Response, identity: &str) -> String {
        let status = serde_json::from_slice::<Status>(&response.body).map(|status| status.message);
        let explanation: String = status.unwrap_or_default().chars().take(EXPLANATION_MAX_CHARS).collect();
        let separator = if explanation.is_empty() { "" } else { ": " };
        let details = format!("HTTP {}{separator}{explanation}", response.status);
        match response.status {
            401 => format!(
                "the Kubernetes API server rejected the credentials of {identity} ({details}); check that they are \
                 valid for this cluster and have not expired"
            ),
            403 => format!(
                "{identity} may not read {self} ({details}); bind it to a Role that allows the verb get on {} in \
                 that namespace",
                self.kind.resource()
            ),
            404 => format!("{self} does not exist (HTTP 404); create it, or correct the reference"),
            _ => format!("the Kubernetes API server did not return {self} ({details})"),
        }
    }

    /// Decodes the value of an entry.
    pub fn decode(&self, key: &str, text: &str) -> Result<String, String> {
        if self.kind == Kind::ConfigMap {
            return Ok(text.to_owned());
        }
        let decoded = STANDARD.decode(text).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        decoded.ok_or_else(|| format!("the key {key} of {self} is not UTF-8 text; mount binary data as a file instead"))
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {} {} in namespace {}", self.kind.as_str(), self.name, self.namespace)
    }
}

/// Returns whether Kubernetes could have an object with this name. This also excludes `.` and `..`.
fn is_valid_name(name: &str) -> bool {
    let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    name.len() <= NAME_MAX_BYTES
        && name.starts_with(is_alphanumeric)
        && name.ends_with(is_alphanumeric)
        && name.chars().all(|c| is_alphanumeric(c) || c == '-' || c == '.')
}
