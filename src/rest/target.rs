//! Parses the request target: host, path segments and query parameters.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use warp::http::uri::Authority;
use warp::http::{HeaderMap, HeaderValue, Request, header};

use super::error::ApiError;

/// Copies the host of an absolute target (`http://host/path`) into the `Host` header, whose original value must be
/// ignored for such a target (RFC 9112, section 3.2.2).
pub(super) fn apply_target_host<B>(request: &mut Request<B>) {
    let host = request.uri().authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok());
    if let Some(host) = host {
        request.headers_mut().insert(header::HOST, host);
    }
}

/// Returns the base URL that the client used, without a trailing slash, or `None` if the `Host` header is missing or
/// not valid in a URL. Like Java, this uses `Host` because there may be a proxy or a port mapping between the client
/// and the worker.
pub(super) fn base_url(headers: &HeaderMap, has_tls: bool) -> Option<String> {
    let host: Authority = headers.get(header::HOST)?.to_str().ok()?.parse().ok()?;
    let has_user = host.as_str().contains('@');
    (!has_user).then(|| format!("{}://{host}", if has_tls { "https" } else { "http" }))
}

/// The percent-encoding set for a path segment. As in Java's `UriBuilder`, the `pchar` characters of RFC 3986 are not
/// encoded. The exception is the semicolon, which would start a matrix parameter and cut off the rest of the name.
const SEGMENT_ENCODE_SET: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'!')
    .remove(b'$')
    .remove(b'&')
    .remove(b'\'')
    .remove(b'(')
    .remove(b')')
    .remove(b'*')
    .remove(b'+')
    .remove(b',')
    .remove(b'=')
    .remove(b':')
    .remove(b'@');

/// Percent-encodes a name as one path segment.
pub(super) fn encode_segment(name: &str) -> String {
    match name {
        // Encode the dots, because most clients remove `.` and `..` segments before sending the request.
        "." | ".." => name.replace('.', "%2E"),
        _ => utf8_percent_encode(name, SEGMENT_ENCODE_SET).to_string(),
    }
}

/// Splits a path into decoded segments. One trailing slash is ignored, matrix parameters (`;a=b`) are stripped, and `.`
/// and `..` are ordinary names.
///
/// As in Java's HTTP layer, empty segments and encoded control characters are rejected; no name contains them. Unlike
/// in Java, an encoded slash, percent sign or backslash is accepted, so connectors with such names are reachable.
pub(super) fn segments(path: &str) -> Result<Vec<String>, ApiError> {
    let inner = path.strip_prefix('/').unwrap_or(path);
    let inner = inner.strip_suffix('/').unwrap_or(inner);
    if inner.is_empty() {
        // "//" is an empty segment followed by a trailing slash.
        return if path.len() > 1 { Err(invalid_path(path, "an empty segment")) } else { Ok(Vec::new()) };
    }
    inner.split('/').map(|raw| decode_segment(path, raw)).collect()
}

fn decode_segment(path: &str, raw: &str) -> Result<String, ApiError> {
    let raw = raw.split(';').next().unwrap_or(raw);
    if raw.is_empty() {
        return Err(invalid_path(path, "an empty segment"));
    }
    let bytes = raw.as_bytes();
    for index in (0..bytes.len()).filter(|&index| bytes[index] == b'%') {
        let hex = bytes.get(index + 1..index + 3).and_then(|hex| std::str::from_utf8(hex).ok());
        match hex.filter(|hex| hex.bytes().all(|b| b.is_ascii_hexdigit())).and_then(|h| u8::from_str_radix(h, 16).ok())
        {
            None => return Err(invalid_path(path, "a percent sign that is not followed by two hex digits")),
            Some(0..=0x1f | 0x7f) => return Err(invalid_path(path, "an encoded control character")),
            Some(_) => {}
        }
    }
    let name = percent_decode_str(raw).decode_utf8().map_err(|_| invalid_path(path, "a segment that is not UTF-8"))?;
    Ok(name.into_owned())
}

fn invalid_path(path: &str, problem: &str) -> ApiError {
    ApiError::bad_request(format!("the path {path} has {problem}"))
}

/// Form-decoded query parameters, in request order.
#[derive(Debug, Default)]
pub(super) struct Query(Vec<(String, String)>);

impl Query {
    pub(super) fn parse(query: &str) -> Self {
        let decode = |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned();
        let pairs = query.split('&').filter(|pair| !pair.is_empty());
        Query(
            pairs.map(|pair| pair.split_once('=').unwrap_or((pair, ""))).map(|(k, v)| (decode(k), decode(v))).collect(),
        )
    }

    /// Returns all values of a parameter. A key without `=` has an empty value.
    pub(super) fn all<'a>(&'a self, key: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(k, _)| k == key).map(|(_, v)| v.as_str())
    }

    /// Parses the first value like a Java `boolean`: `true` in any case is true, and anything else is false. Returns
    /// `default` if the value is absent or empty.
    pub(super) fn flag(&self, key: &str, default: bool) -> bool {
        match self.all(key).next() {
            None | Some("") => default,
            Some(value) => value.eq_ignore_ascii_case("true"),
        }
    }

    /// Parses the first value of a parameter. `expected` describes the values that `parse` accepts.
    pub(super) fn parsed<T>(
        &self,
        key: &str,
        expected: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, ApiError> {
        let invalid = |value: &str| ApiError::bad_request(format!("invalid {key}={value:.100}; expected {expected}"));
        self.all(key).next().map(|value| parse(value).ok_or_else(|| invalid(value))).transpose()
    }

    pub(super) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(path: &str, expected: Result<&[&str], &str>) {
        match (segments(path), expected) {
            (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{path}"),
            (Err(error), Err(part)) => {
                assert_eq!(error.status.as_u16(), 400);
                assert!(error.message.contains(part), "{path}: {}", error.message);
            }
            (found, expected) => panic!("{path}: {found:?} instead of {expected:?}"),
        }
    }

    #[test]
    fn segments_are_decoded_but_not_normalized() {
        check("/", Ok(&[]));
        check("", Ok(&[]));
        check("/connectors", Ok(&["connectors"]));
        check("/connectors/", Ok(&["connectors"]));
        check("/connectors/a%20b/config", Ok(&["connectors", "a b", "config"]));
        check("/connectors/a+b", Ok(&["connectors", "a+b"]));
        check("/connectors/a%2Bb%2bc", Ok(&["connectors", "a+b+c"]));
        check("/connectors/%C3%bcn", Ok(&["connectors", "\u{fc}n"]));
        check("/connectors/a%3Fb", Ok(&["connectors", "a?b"]));
        check("/connectors/%20a%20", Ok(&["connectors", " a "]));
        check("/connectors;a=b", Ok(&["connectors"]));
        check("/connectors/a;x=y/status", Ok(&["connectors", "a", "status"]));
        check("/connectors/a%3Bb", Ok(&["connectors", "a;b"]));
        check("/connectors/../x", Ok(&["connectors", "..", "x"]));
        check("/connectors/%2e%2ex", Ok(&["connectors", "..x"]));
        check("/connectors/%2e%2E/status", Ok(&["connectors", "..", "status"]));
        check("/connectors/a%2Fb%2fc/status", Ok(&["connectors", "a/b/c", "status"]));
        check("/connectors/%2F", Ok(&["connectors", "/"]));
        check("/connectors/a%5Cb%5cc", Ok(&["connectors", "a\\b\\c"]));
        // Segments are decoded only once.
        check("/connectors/100%25", Ok(&["connectors", "100%"]));
        check("/connectors/a%252Fb", Ok(&["connectors", "a%2Fb"]));
    }

    #[test]
    fn ambiguous_paths_are_rejected() {
        check("//", Err("an empty segment"));
        check("/connectors//", Err("an empty segment"));
        check("/connectors//a", Err("an empty segment"));
        check("//connectors", Err("an empty segment"));
        check("/connectors/;a=b", Err("an empty segment"));
        check("/connectors/a%00b", Err("an encoded control"));
        check("/connectors/a%0Ab", Err("an encoded control"));
        check("/connectors/a%7fb", Err("an encoded control"));
        check("/connectors/a%2", Err("two hex digits"));
        check("/connectors/a%", Err("two hex digits"));
        check("/connectors/a%zz", Err("two hex digits"));
        check("/connectors/a%+1", Err("two hex digits"));
        check("/connectors/a%\u{fc}", Err("two hex digits"));
        check("/connectors/%ff", Err("not UTF-8"));
    }

    #[test]
    fn encoded_segments_decode_to_themselves() {
        for name in [
            "a",
            "a b",
            "\u{fc}n\u{ef}",
            "a+b",
            "a?b",
            "a#b",
            "a&b=c",
            "a;b",
            "\u{1f980}",
            "a'(b)*,!~$:@",
            "/",
            "a/b/",
            "a\\b",
            "5%",
            "a%2Fb",
            ".",
            "..",
        ] {
            let path = format!("/connectors/{}", encode_segment(name));
            assert_eq!(segments(&path).unwrap(), ["connectors", name]);
        }
        assert_eq!(encode_segment("a b/\u{fc}?#&=+;"), "a%20b%2F%C3%BC%3F%23&=+%3B");
        assert_eq!(encode_segment(".."), "%2E%2E");
    }

    #[test]
    fn base_url_comes_from_host_header() {
        for (host, expected) in [
            ("localhost:18083", Some("http://localhost:18083")),
            ("connect.example", Some("http://connect.example")),
            ("[::1]:8083", Some("http://[::1]:8083")),
            ("", None),
            ("a/b", None),
            ("a b", None),
            ("me@connect.example", None),
        ] {
            let headers = HeaderMap::from_iter([(header::HOST, HeaderValue::from_str(host).unwrap())]);
            assert_eq!(base_url(&headers, false).as_deref(), expected, "{host:?}");
            assert_eq!(base_url(&headers, true), expected.map(|url| url.replace("http:", "https:")), "{host:?}");
        }
        assert_eq!(base_url(&HeaderMap::new(), false), None);
    }

    #[test]
    fn flags_follow_java() {
        let flag = |query: &str, default| Query::parse(query).flag("x", default);
        assert!(flag("x=true", false) && flag("x=TrUe", false) && flag("y=1&x=%74rue", false));
        assert!(!flag("x=1", true) && !flag("x=yes", true) && !flag("x=false", true) && !flag("x=true%20", true));
        assert!(flag("", true) && flag("x", true) && flag("x=", true) && flag("X=false", true));
        assert!(!flag("", false) && !flag("x=", false));
        assert!(flag("x=true&x=false", false));
        assert_eq!(Query::parse("e=a+b&e&f=1&e=c%26").all("e").collect::<Vec<_>>(), ["a b", "", "c&"]);
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_path_or_query_does_not_panic(path in "\\PC{0,40}", query in "[\\PC%&=+]{0,40}") {
            drop(segments(&path));
            drop(segments(&format!("/{path}")));
            Query::parse(&query).flag("x", true);
        }

        #[test]
        fn accepted_names_can_be_reached_by_their_location(name in "[^\\x00-\\x1f\\x7f]{1,20}") {
            let path = format!("/connectors/{}", encode_segment(&name));
            proptest::prop_assert_eq!(segments(&path).unwrap(), vec!["connectors".to_owned(), name]);
        }
    }
}
