//! Protects the API from third-party web pages that are open in an operator's browser.
//!
//! A browser usually asks for permission with an OPTIONS request, the CORS *preflight*. But such a page can send some
//! writes without one (cross-site request forgery). It can also make its own host name resolve to the worker, and then
//! read responses too (DNS rebinding).

use std::net::IpAddr;

use warp::http::uri::Authority;
use warp::http::{HeaderMap, HeaderValue, Method, StatusCode, header};

use super::error::ApiError;
use super::media;
use connect_config::worker::rest::{HostPattern, OriginPattern};

/// Headers that show that a request has passed a reverse proxy.
const PROXY_HEADERS: [&str; 5] = ["forwarded", "x-forwarded-for", "x-forwarded-proto", "x-real-ip", "via"];

/// Rejects a write from a web page, unless its origin is the worker's own or is listed in `allowed`.
pub(super) fn check_write(method: &Method, headers: &HeaderMap, allowed: &[OriginPattern]) -> Result<(), ApiError> {
    let origin = header_text(headers, "origin");
    let is_foreign = match headers.get("sec-fetch-site") {
        // `none` means that the user started the request, not a page.
        Some(site) => site != "same-origin" && site != "none",
        // Fall back to `Origin`, because browsers omit `Sec-Fetch-Site` on plain HTTP to any host but localhost.
        // Clients other than browsers send neither header.
        None => origin.is_some_and(|origin| skips_preflight(method, headers) && is_other_host(origin, headers)),
    };
    if !is_foreign || origin.is_some_and(|origin| allowed.iter().any(|pattern| pattern.matches(origin))) {
        return Ok(());
    }
    let message = format!(
        "writes from a web page of another origin ({}) are not allowed; add the origin to access.control.allow.origin. \
         If a proxy serves both the page and this API, let it set X-Forwarded-Host",
        origin.unwrap_or("unknown")
    );
    Err(ApiError::new(StatusCode::FORBIDDEN, message))
}

/// Returns whether a browser sends this write cross-origin without a preflight. Any other write with a foreign origin
/// has either passed a preflight, or only looks foreign because a proxy has rewritten `Host`.
fn skips_preflight(method: &Method, headers: &HeaderMap) -> bool {
    let is_json = || media::check_content_type(headers) == Ok(true);
    method == Method::POST && !is_json()
}

/// Returns whether `origin` is known to differ from the address that the browser sent the request to.
fn is_other_host(origin: &str, headers: &HeaderMap) -> bool {
    let forwarded: Vec<&str> = forwarded_hosts(headers).collect();
    if forwarded.is_empty() && has_passed_proxy(headers) {
        // The proxy may have rewritten `Host`, and does not report the original.
        return false;
    }
    // An origin without a host counts as foreign. Sandboxed pages and local files have the origin `null`.
    let Some(page) = origin.split_once("://").and_then(|(_, host)| host.parse::<Authority>().ok()) else { return true };
    let default_port = if origin.starts_with("https:") { 443 } else { 80 };
    let targets = forwarded.into_iter().chain(header_text(headers, "host"));
    !targets.filter_map(|target| target.parse::<Authority>().ok()).any(|target| {
        // Accept a target without a port, because proxies often drop it.
        target.host().eq_ignore_ascii_case(page.host())
            && target.port_u16().is_none_or(|port| port == page.port_u16().unwrap_or(default_port))
    })
}

/// Returns the original hosts that proxies report. A page cannot set these headers without a preflight.
fn forwarded_hosts(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let parts = |name| header_text(headers, name).into_iter().flat_map(|value| value.split([',', ';'])).map(str::trim);
    let standard = parts("forwarded").filter_map(|part| part.split_once('='));
    let standard = standard.filter(|(key, _)| key.eq_ignore_ascii_case("host")).map(|(_, host)| host.trim_matches('"'));
    parts("x-forwarded-host").chain(standard)
}

/// Rejects a request whose `Host` is not an IP address, `localhost` or a name in `allowed`. An empty list turns the
/// check off.
pub(super) fn check_host(headers: &HeaderMap, allowed: &[HostPattern]) -> Result<(), ApiError> {
    let Some(host) = other_host(headers, allowed).filter(|_| !allowed.is_empty()) else { return Ok(()) };
    let message = format!(
        "the host {host:?} is not allowed; use localhost or an IP address, or add the name to the worker setting \
         rest.allowed.hosts"
    );
    Err(ApiError::new(StatusCode::FORBIDDEN, message))
}

/// Returns the `Host` of a request, unless it is an IP address, `localhost` or a name in `allowed`. A request without
/// that header cannot come from a browser, but some health checks omit it.
pub(super) fn other_host<'a>(headers: &'a HeaderMap, allowed: &[HostPattern]) -> Option<&'a HeaderValue> {
    let is_allowed = |name: &str| {
        name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
            || HostPattern::new("localhost").matches(name)
            || allowed.iter().any(|pattern| pattern.matches(name))
    };

    let host = headers.get(header::HOST).filter(|host| !host.is_empty())?;
    (!Authority::try_from(host.as_bytes()).is_ok_and(|authority| is_allowed(authority.host()))).then_some(host)
}

pub(super) fn has_passed_proxy(headers: &HeaderMap) -> bool {
    PROXY_HEADERS.iter().any(|name| headers.contains_key(*name))
}

fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(lines: &str) -> HeaderMap {
        let pairs = lines.lines().map(|line| line.split_once(": ").unwrap());
        pairs.map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    fn allows(method: Method, lines: &str) -> bool {
        check_write(&method, &headers(&format!("host: worker:8083\n{lines}")), &[]).is_ok()
    }

    #[test]
    fn fetch_metadata_decides_when_present() {
        for (site, allowed) in [("same-origin", true), ("none", true), ("same-site", false), ("cross-site", false)] {
            for origin in ["", "origin: http://ui", "origin: http://worker:8083"] {
                assert_eq!(allows(Method::DELETE, &format!("sec-fetch-site: {site}\n{origin}")), allowed, "{site}");
            }
        }
    }

    #[test]
    fn origin_is_compared_with_the_host_without_fetch_metadata() {
        assert!(allows(Method::POST, "") && allows(Method::POST, "origin: http://Worker:8083"));
        for origin in ["http://other:8083", "http://worker:3000", "http://worker", "null"] {
            assert!(!allows(Method::POST, &format!("origin: {origin}")), "{origin}");
        }
        assert!(!allows(Method::POST, "origin: http://other\ncontent-type: text/plain;application/json"));
        assert!(!allows(Method::POST, "origin: http://other\nx-forwarded-for: 10.0.0.1\nx-forwarded-host: ui"));
    }

    #[test]
    fn proxied_pages_may_write() {
        let page = "origin: http://ui:8000";
        assert!(allows(Method::PUT, page) && allows(Method::DELETE, page));
        for more in [
            "content-type: application/json",
            "x-forwarded-host: ui:8000, inner",
            "x-forwarded-host: ui",
            "forwarded: for=10.0.0.1;Host=\"ui:8000\"",
            "x-forwarded-for: 10.0.0.1",
        ] {
            assert!(allows(Method::POST, &format!("{page}\n{more}")), "{more}");
        }
    }

    #[test]
    fn only_addresses_localhost_and_listed_names_pass_the_host_check() {
        let passes = |host, allowed: &[HostPattern]| check_host(&headers(&format!("host: {host}")), allowed).is_ok();
        let listed = [HostPattern::new("connect.test")];
        for host in ["10.1.2.3:8083", "[::1]:8083", "LOCALHOST", "localhost.:1", "connect.test:443"] {
            assert!(passes(host, &listed), "{host}");
        }
        for host in ["other.test:8083", "localhost.other.test", "127.0.0.1.other.test", "a b"] {
            assert!(!passes(host, &listed) && passes(host, &[]), "{host}");
        }
        assert!(check_host(&HeaderMap::new(), &listed).is_ok());
    }
}
