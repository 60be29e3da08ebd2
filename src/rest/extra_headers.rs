//! Adds the response headers that the worker configuration specifies: custom headers for all responses, and CORS
//! headers.

use std::time::{Duration, SystemTime};

use warp::http::header::{self, HeaderName};
use warp::http::{HeaderMap, HeaderValue, Method};

use connect_config::worker::rest::{HeaderContent, OriginPattern, RestConfig};

/// How long a browser may cache a preflight response, in seconds. This and the next two constants are Jetty's defaults.
const MAX_AGE_SECONDS: &str = "60";
const ALLOWED_HEADERS: &str = "Content-Type";
const DEFAULT_ALLOWED_METHODS: &str = "GET,POST,HEAD";

/// The configured CORS and custom response headers.
#[derive(Debug, Clone, Default)]
pub struct ExtraHeaders {
    /// The origins that CORS allows.
    origins: Vec<OriginPattern>,
    /// The methods that CORS allows.
    methods: Option<HeaderValue>,
    rules: Vec<HeaderRule>,
}

#[derive(Debug, Clone)]
struct HeaderRule {
    name: HeaderName,
    content: RuleValue,
    replaces_existing: bool,
}

#[derive(Debug, Clone)]
enum RuleValue {
    Text(HeaderValue),
    /// A date this many milliseconds after the time of the response.
    Date(i64),
}

impl ExtraHeaders {
    /// Builds the headers from the configuration, which was validated when it was loaded.
    pub fn new(config: &RestConfig) -> Self {
        let methods = Some(&config.allowed_methods).filter(|methods| !methods.is_empty());
        let rules = config.response_headers.iter().filter_map(|header| {
            let content = match &header.content {
                HeaderContent::Text(text) => RuleValue::Text(text.parse().ok()?),
                HeaderContent::Date(ms) => RuleValue::Date(*ms),
            };
            Some(HeaderRule { name: header.name.parse().ok()?, content, replaces_existing: header.replaces })
        });
        ExtraHeaders {
            origins: config.allowed_origins.clone(),
            methods: methods.and_then(|methods| methods.join(",").parse().ok()),
            rules: rules.collect(),
        }
    }

    /// Returns the extra headers for the response to this request. Headers set by the endpoint take precedence.
    pub(super) fn for_request(&self, method: &Method, request: &HeaderMap) -> HeaderMap {
        let mut headers = self.cors_headers(method, request);
        // As in Java, custom rules are applied last, so they can allow more than the CORS settings can express.
        for HeaderRule { name, content, replaces_existing } in &self.rules {
            let value = match content {
                RuleValue::Text(value) => value.clone(),
                RuleValue::Date(ms) => date(SystemTime::now(), *ms),
            };
            if *replaces_existing {
                headers.insert(name, value);
            } else {
                headers.append(name, value);
            }
        }
        headers
    }

    /// Returns the CORS headers for the request, including the allowed methods and headers for a preflight request.
    fn cors_headers(&self, method: &Method, request: &HeaderMap) -> HeaderMap {
        let mut headers = HeaderMap::new();
        if self.origins.is_empty() {
            return headers;
        }
        // Caches must not serve one origin's response to another origin.
        headers.append(header::VARY, HeaderValue::from_static("Origin"));
        let Some(origin) = request.get(header::ORIGIN).filter(|origin| self.allows_origin(origin)) else {
            return headers;
        };
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        if method == Method::OPTIONS && request.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD) {
            let methods = self.methods.clone().unwrap_or(HeaderValue::from_static(DEFAULT_ALLOWED_METHODS));
            headers.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
            headers.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static(ALLOWED_HEADERS));
            headers.insert(header::ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static(MAX_AGE_SECONDS));
        }
        headers
    }

    fn allows_origin(&self, origin: &HeaderValue) -> bool {
        origin.to_str().is_ok_and(|origin| self.origins.iter().any(|pattern| pattern.matches(origin)))
    }
}

/// Formats `now` plus `ms` as an HTTP date, clamped to the years 1970 to 9999.
fn date(now: SystemTime, ms: i64) -> HeaderValue {
    const END_OF_YEAR_9999: i64 = 253_402_300_799;
    let now = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
    let seconds = now.saturating_add(ms).div_euclid(1000).clamp(0, END_OF_YEAR_9999);
    let text = httpdate::fmt_http_date(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds.unsigned_abs()));
    // An HTTP date is always ASCII.
    text.parse().unwrap_or(HeaderValue::from_static("0"))
}

#[cfg(test)]
mod tests {
    use connect_config::WorkerConfig;

    use super::*;

    fn extras(settings: &[(&str, &str)]) -> ExtraHeaders {
        let required = [("bootstrap.servers", "a:1"), ("key.converter", "x.Y"), ("value.converter", "x.Y")];
        let props = required.iter().chain(settings).map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        ExtraHeaders::new(&WorkerConfig::from_props(props.collect()).unwrap().rest)
    }

    /// Returns the extra headers for the given request, one per line.
    fn response_headers(extras: &ExtraHeaders, method: Method, request: &[(HeaderName, &str)]) -> String {
        let request = request.iter().map(|(name, value)| (name.clone(), value.parse().unwrap())).collect();
        let headers = extras.for_request(&method, &request);
        let lines = headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()));
        lines.collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn no_headers_are_added_by_default() {
        assert_eq!(response_headers(&extras(&[]), Method::GET, &[(header::ORIGIN, "http://a")]), "");
    }

    #[test]
    fn allowed_origins_get_cors_headers() {
        let extras =
            extras(&[("access.control.allow.origin", "http://a"), ("access.control.allow.methods", "GET, PUT")]);
        let origin_header = || (header::ORIGIN, "http://a");
        let allowed = "vary: Origin\naccess-control-allow-origin: http://a\naccess-control-allow-credentials: true";
        assert_eq!(response_headers(&extras, Method::GET, &[origin_header()]), allowed);
        assert_eq!(response_headers(&extras, Method::GET, &[(header::ORIGIN, "http://b")]), "vary: Origin");
        assert_eq!(response_headers(&extras, Method::GET, &[]), "vary: Origin");
        let preflight = response_headers(
            &extras,
            Method::OPTIONS,
            &[origin_header(), (header::ACCESS_CONTROL_REQUEST_METHOD, "PUT")],
        );
        let preflight_headers = "access-control-allow-methods: GET,PUT\naccess-control-allow-headers: Content-Type\n\
                   access-control-max-age: 60";
        assert_eq!(preflight, format!("{allowed}\n{preflight_headers}"));
    }

    #[test]
    fn header_rule_overrides_cors_headers() {
        let rule = r#""set Access-Control-Allow-Headers: Content-Type, If-Match", add Vary: Accept"#;
        let extras = extras(&[("access.control.allow.origin", "*"), ("response.http.headers.config", rule)]);
        let preflight = [(header::ORIGIN, "http://a"), (header::ACCESS_CONTROL_REQUEST_METHOD, "POST")];
        let preflight_headers = response_headers(&extras, Method::OPTIONS, &preflight);
        let named = |name: &str| preflight_headers.lines().filter(|line| line.starts_with(name)).collect::<Vec<_>>();
        assert_eq!(named("access-control-allow-headers"), ["access-control-allow-headers: Content-Type, If-Match"]);
        assert_eq!(named("vary"), ["vary: Origin", "vary: Accept"]);
    }

    #[test]
    fn configured_headers_are_added_to_every_response() {
        let rules = "add X-A: 1, add X-A: 2, set X-B: 1, set X-B: 2";
        let extras = extras(&[("response.http.headers.config", rules)]);
        assert_eq!(response_headers(&extras, Method::DELETE, &[]), "x-a: 1\nx-a: 2\nx-b: 2");
        let at = |seconds, ms| date(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds), ms);
        assert_eq!(at(784_111_777, 60_000), "Sun, 06 Nov 1994 08:50:37 GMT");
        assert_eq!(at(5, -9_000), "Thu, 01 Jan 1970 00:00:00 GMT");
        assert_eq!(at(5, i64::MAX), "Fri, 31 Dec 9999 23:59:59 GMT");
    }
}
