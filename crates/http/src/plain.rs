//! Sends `http://` requests without reqwest. Building a reqwest client always loads the system's certificates, which
//! takes longer than most commands. Redirects are not followed, so a request that starts here never needs TLS.

use std::time::Duration;
use std::{io, iter};

use http_body_util::{BodyExt, Full};
use hyper::Uri;
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::{self, HeaderMap, HeaderValue};
use hyper::service::Service;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::{CONNECT_TIMED_OUT, Error, Options, Request, Response, USER_AGENT, Url, append_chunk, header_list};

/// The TCP keepalive settings, which are reqwest's defaults.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const KEEPALIVE_RETRIES: u32 = 3;

/// Returns the URL as a URI, unless the request needs reqwest: for TLS, a proxy or a login in the URL.
pub(crate) fn target(url: &Url, options: &Options, use_proxy: bool) -> Option<Uri> {
    let has_login = !url.username().is_empty() || url.password().is_some();
    if url.scheme() != "http" || has_login {
        return None;
    }

    let uri = url.as_str().parse().ok()?;
    let has_proxy = use_proxy && (options.proxy.is_some() || Matcher::from_system().intercept(&uri).is_some());

    (!has_proxy).then_some(uri)
}

/// Sends a request and reads its response. `shown` names the URL in errors.
pub(crate) async fn exchange(request: Request, uri: Uri, shown: &str, options: &Options) -> Result<Response, Error> {
    let time_limit = request.timeout.unwrap_or(options.timeout);
    let headers = request.header_map(shown)?;
    let request = to_hyper(request, headers, &uri)
        .map_err(|error| Error::Invalid(format!("the request to {shown} is invalid: {error}")))?;

    let work = async {
        let connected = connect(uri, options.connect_timeout).await;
        let stream = connected.map_err(|cause| Error::Connect { url: shown.to_owned(), cause, is_untrusted: false })?;

        send(stream, request, shown, options.max_response_bytes).await
    };

    timeout(time_limit, work).await.map_err(|_| Error::Timeout { url: shown.to_owned() })?
}

fn to_hyper(request: Request, mut headers: HeaderMap, uri: &Uri) -> hyper::http::Result<hyper::Request<Full<Bytes>>> {
    let host = uri.authority().map_or("", |authority| authority.as_str());
    headers.entry(header::ACCEPT).or_insert(HeaderValue::from_static("*/*"));
    headers.entry(header::USER_AGENT).or_insert(HeaderValue::from_static(USER_AGENT));
    headers.entry(header::HOST).or_insert(HeaderValue::from_str(host)?);

    let path = uri.path_and_query().map_or("/", |path| path.as_str());
    let body = Full::from(request.body.unwrap_or_default());

    let mut converted = hyper::Request::builder().method(request.method).uri(path).body(body)?;
    *converted.headers_mut() = headers;
    Ok(converted)
}

async fn connect(uri: Uri, time_limit: Duration) -> Result<TokioIo<TcpStream>, String> {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    connector.set_keepalive(Some(KEEPALIVE_INTERVAL));
    connector.set_keepalive_interval(Some(KEEPALIVE_INTERVAL));
    connector.set_keepalive_retries(Some(KEEPALIVE_RETRIES));
    // The connector divides this time among the host's addresses. The outer limit also covers the name lookup.
    connector.set_connect_timeout(Some(time_limit));

    match timeout(time_limit, TowerToHyperService::new(connector).call(uri)).await {
        Ok(Ok(stream)) => Ok(stream),
        Ok(Err(error)) if !is_timeout(&error) => Err(innermost(&error).to_string()),
        _ => Err(CONNECT_TIMED_OUT.to_owned()),
    }
}

async fn send(
    stream: TokioIo<TcpStream>,
    request: hyper::Request<Full<Bytes>>,
    url: &str,
    limit: usize,
) -> Result<Response, Error> {
    let failed = |error: hyper::Error| match is_timeout(&error) {
        true => Error::Timeout { url: url.to_owned() },
        false => Error::Transport { url: url.to_owned(), cause: innermost(&error).to_string() },
    };

    let (mut sender, connection) = http1::handshake(stream).await.map_err(failed)?;
    // The task ends with the request's runtime.
    tokio::spawn(connection);

    let mut response = sender.send_request(request).await.map_err(failed)?;

    let mut body = Vec::new();
    while let Some(frame) = response.body_mut().frame().await {
        if let Some(chunk) = frame.map_err(failed)?.data_ref() {
            append_chunk(&mut body, chunk, url, limit)?;
        }
    }

    Ok(Response { status: response.status().as_u16(), headers: header_list(response.headers()), body })
}

type AnyError = dyn std::error::Error + 'static;

fn innermost(error: &AnyError) -> &AnyError {
    iter::successors(Some(error), |&cause| cause.source()).last().unwrap_or(error)
}

fn is_timeout(error: &AnyError) -> bool {
    innermost(error).downcast_ref::<io::Error>().is_some_and(|cause| cause.kind() == io::ErrorKind::TimedOut)
}
