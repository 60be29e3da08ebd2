//! Parses REST listener addresses, such as `https://HOST:PORT`.

use std::fmt;

use connect_api::{ConnectError, Result};

use crate::list::without_empty;

/// An address to bind to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    /// A host name or IP address. `None` binds to all IPv4 and IPv6 addresses.
    pub host: Option<String>,
    /// The port. 0 lets the OS choose one.
    pub port: u16,
}

/// The protocol of a listener.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Scheme {
    /// Without TLS.
    #[default]
    Http,
    /// With TLS.
    Https,
}

impl Scheme {
    /// Parses a scheme name, ignoring case.
    pub fn parse(name: &str) -> Option<Scheme> {
        [Scheme::Http, Scheme::Https].into_iter().find(|scheme| scheme.as_str().eq_ignore_ascii_case(name.trim()))
    }

    /// Returns the scheme as written in URLs.
    pub fn as_str(self) -> &'static str {
        match self {
            Scheme::Http => "http",
            Scheme::Https => "https",
        }
    }
}

impl fmt::Display for Scheme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A REST listener's scheme and address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestListener {
    pub scheme: Scheme,
    /// The host and port.
    pub address: Listener,
}

impl RestListener {
    /// Returns whether `others` contains this listener. A listener on port 0 never matches, because each one gets a
    /// different port.
    pub fn is_in(&self, others: &[RestListener]) -> bool {
        self.address.port != 0 && others.contains(self)
    }
}

/// Parses the listener URLs of the given setting.
pub(super) fn parse_listeners(setting: &str, urls: &[String]) -> Result<Vec<RestListener>> {
    without_empty(urls)
        .into_iter()
        .map(|url| {
            parse_listener(url)
                .map_err(|reason| ConnectError::config(format!("{setting}: {url:?} is not a valid listener: {reason}")))
        })
        .collect()
}

pub(super) fn parse_listener(url: &str) -> std::result::Result<RestListener, &'static str> {
    let (scheme, rest) = url.split_once("://").ok_or("expected the form http://host:port")?;
    let scheme = Scheme::parse(scheme).ok_or("the scheme must be http or https")?;
    let rest = rest.trim_end_matches('/');
    if rest.contains('/') {
        return Err("a path is not allowed, because the REST API is always served at the root");
    }
    let (host, port) = rest.rsplit_once(':').ok_or("the port is missing")?;
    let port = port.parse().map_err(|_| "the port must be a number up to 65535")?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    Ok(RestListener {
        scheme,
        // Accept `*` for all addresses, as other servers do.
        address: Listener { host: Some(host).filter(|host| !matches!(*host, "" | "*")).map(str::to_owned), port },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listener_url_parses_to_scheme_host_and_port() {
        let listener = |scheme, host: &str, port| {
            let host = Some(host).filter(|host| !host.is_empty()).map(str::to_owned);
            Ok(RestListener { scheme, address: Listener { host, port } })
        };
        assert_eq!(parse_listener("http://localhost:0"), listener(Scheme::Http, "localhost", 0));
        assert_eq!(parse_listener("HTTP://[::1]:8083/"), listener(Scheme::Http, "::1", 8083));
        assert_eq!(parse_listener("Https://:8443"), listener(Scheme::Https, "", 8443));
        assert_eq!(parse_listener("http://*:8083"), listener(Scheme::Http, "", 8083));
        for bad in ["localhost:8083", "http://localhost", "https://:99999", "ftp://x:1", "http://:1/connect"] {
            assert!(parse_listener(bad).is_err(), "{bad}");
        }
    }
}
