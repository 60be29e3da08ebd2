//! Serves the files of the web UI below `/ui/`.
//!
//! The files need no credentials, because they hold no data and include the sign-in form. The UI gets its data from
//! the API, like any other client.

use std::io;
use std::path::PathBuf;

use bytes::Bytes;
use connect_config::worker::rest::UiConfig;
use twox_hash::XxHash3_64;
use warp::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use warp::reply::Response;

use super::error::{ApiError, ApiResult};
use super::responses::{empty, with_body};

#[cfg(feature = "ui")]
use connect_ui::FILES as EMBEDDED_FILES;
#[cfg(not(feature = "ui"))]
static EMBEDDED_FILES: &[(&str, &[u8])] = &[];

const POLICY: &str = "default-src 'self'; base-uri 'none'; form-action 'self'; frame-ancestors 'none'";

/// Only files with these extensions are served.
const CONTENT_TYPES: [(&str, &str); 5] = [
    ("html", "text/html; charset=utf-8"),
    ("js", "text/javascript; charset=utf-8"),
    ("css", "text/css; charset=utf-8"),
    ("svg", "image/svg+xml"),
    ("txt", "text/plain; charset=utf-8"),
];

const NOT_BUILT: &str = "this binary was built without the web UI. Install Node.js and npm, and build again \
                         with the Cargo feature `ui` and CONNECT_NODE_UI_REQUIRED=true";

/// The web UI of one listener. The default is disabled.
#[derive(Debug, Clone, Default)]
pub struct WebUi(UiConfig);

impl WebUi {
    pub fn new(config: &UiConfig) -> Self {
        WebUi(config.clone())
    }

    /// Returns whether this binary contains the UI.
    pub fn is_embedded() -> bool {
        !EMBEDDED_FILES.is_empty()
    }

    /// Returns whether a request for this path is for the UI rather than the API.
    pub(super) fn serves(&self, path: &str) -> bool {
        self.0.is_enabled && (path == "/ui" || path.starts_with("/ui/"))
    }

    pub(super) async fn respond(&self, method: &Method, path: &str, request: &HeaderMap) -> ApiResult {
        if method != Method::GET && method != Method::HEAD {
            return Err(ApiError::method_not_allowed(format!("{path} supports only GET and HEAD"), "GET,HEAD".into()));
        }
        let name = match path.strip_prefix("/ui/") {
            None => return Ok(redirect_to_index()),
            Some("") => "index.html",
            Some(name) => name,
        };
        let not_found = || ApiError::not_found(format!("there is no resource {path}"));
        let content_type = content_type(name).ok_or_else(not_found)?;
        let content = match &self.0.directory {
            Some(directory) => read_file(directory.join(name)).await?,
            None if !WebUi::is_embedded() => return Err(ApiError::not_found(NOT_BUILT)),
            None => EMBEDDED_FILES.iter().find(|file| file.0 == name).ok_or_else(not_found)?.1.into(),
        };
        Ok(file_response(content_type, content, &self.content_security_policy(), request))
    }

    fn content_security_policy(&self) -> String {
        match self.0.sign_in_origins.join(" ").as_str() {
            "" => POLICY.to_owned(),
            origins => format!("{POLICY}; connect-src 'self' {origins}"),
        }
    }
}

/// Adds the trailing slash that the UI's relative URLs need. The location is relative, so it keeps a proxy's prefix.
fn redirect_to_index() -> Response {
    let mut response = empty(StatusCode::FOUND);
    response.headers_mut().insert(header::LOCATION, HeaderValue::from_static("ui/"));
    response
}

/// Returns the media type of a file, or `None` unless the name is a plain file name with a known extension.
fn content_type(name: &str) -> Option<&'static str> {
    let (stem, extension) = name.split_once('.')?;
    let is_plain = !stem.is_empty() && stem.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    CONTENT_TYPES.iter().find(|(known, _)| is_plain && *known == extension).map(|(_, content_type)| *content_type)
}

/// Reads a file of `ui.directory`. The error omits the directory, because the client has not signed in.
async fn read_file(path: PathBuf) -> Result<Bytes, ApiError> {
    let name = path.file_name().unwrap_or_default().display();
    let unreadable = |error: io::Error| ApiError::not_found(format!("cannot read {name} in ui.directory: {error}"));

    let file = path.clone();
    let read = tokio::task::spawn_blocking(move || connect_files::read(file, connect_files::FILE_BYTES_MAX)).await;
    read.map_err(io::Error::other).flatten().map(Bytes::from).map_err(unreadable)
}

/// Browsers must revalidate each file, so that they notice an upgrade of the worker.
fn file_response(content_type: &'static str, content: Bytes, policy: &str, request: &HeaderMap) -> Response {
    let etag = format!("\"{:016x}\"", XxHash3_64::oneshot(&content));
    // `contains` also matches a list of tags, and a tag that a compressing proxy has marked as weak.
    let is_cached =
        request.get(header::IF_NONE_MATCH).and_then(|tags| tags.to_str().ok()).is_some_and(|tags| tags.contains(&etag));
    let mut response =
        if is_cached { empty(StatusCode::NOT_MODIFIED) } else { with_body(StatusCode::OK, content_type, content) };
    for (name, value) in [
        (header::ETAG, etag.as_str()),
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_SECURITY_POLICY, policy),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
    ] {
        response.headers_mut().insert(name, value.parse().expect("the values are ASCII, and the origins validated"));
    }
    response
}
