//! Implements conditional requests (RFC 9110, section 13): configuration ETags and the `If-Match` and `If-None-Match`
//! headers.

use warp::http::{HeaderMap, HeaderName, HeaderValue, header};
use warp::reply::Response;

use super::error::ApiError;
use crate::service::{Precondition, Versions};

/// The maximum number of characters of an invalid header that an error message quotes.
const QUOTED_CHARS_MAX: usize = 80;

/// Adds the configuration's ETag, which is its version in double quotes.
pub(super) fn with_etag(mut response: Response, version: i64) -> Response {
    // Digits and quotes are always valid in a header value.
    if let Ok(tag) = HeaderValue::try_from(format!("\"{version}\"")) {
        response.headers_mut().insert(header::ETAG, tag);
    }
    response
}

/// Parses the precondition of a request that creates or replaces a configuration.
pub(super) fn for_put(headers: &HeaderMap) -> Result<Precondition, ApiError> {
    let absent = match parse_tags(headers, header::IF_NONE_MATCH)? {
        None => false,
        Some(Versions::Any) => true,
        Some(Versions::OneOf(_)) => {
            let message = "If-None-Match only supports *, which creates a connector and never replaces one";
            return Err(ApiError::bad_request(message));
        }
    };
    Ok(Precondition { present: parse_tags(headers, header::IF_MATCH)?, absent })
}

/// Parses the precondition of a request that changes or deletes an existing connector.
pub(super) fn for_patch_or_delete(headers: &HeaderMap) -> Result<Precondition, ApiError> {
    if headers.contains_key(header::IF_NONE_MATCH) {
        return Err(ApiError::bad_request(
            "If-None-Match is not supported here, because the connector must already exist",
        ));
    }
    Ok(Precondition { present: parse_tags(headers, header::IF_MATCH)?, absent: false })
}

/// Parses the tags of all headers with this name. A weak tag, or one that this server could not have issued, is valid
/// but matches nothing. The size limit on the request head bounds the number of tags.
fn parse_tags(headers: &HeaderMap, name: HeaderName) -> Result<Option<Versions>, ApiError> {
    let lines: Vec<&[u8]> = headers.get_all(&name).iter().map(|line| line.as_bytes().trim_ascii()).collect();
    match lines[..] {
        [] => return Ok(None),
        [b"*"] => return Ok(Some(Versions::Any)),
        _ => {}
    }
    let mut versions = Vec::new();
    let mut tag_count = 0_usize;
    for line in &lines {
        let mut rest = *line;
        while let Some(version) = next_tag(&mut rest).map_err(|problem| invalid_header(&name, line, problem))? {
            tag_count += 1;
            versions.extend(version);
        }
    }
    if tag_count == 0 {
        return Err(invalid_header(&name, b"", "contains no tag"));
    }
    Ok(Some(Versions::OneOf(versions)))
}

fn invalid_header(name: &HeaderName, line: &[u8], problem: &str) -> ApiError {
    let line: String = String::from_utf8_lossy(line).chars().take(QUOTED_CHARS_MAX).collect();
    ApiError::bad_request(format!(
        r#"the header {name} {problem}: {line:?}; expected * or tags in double quotes, such as "12", "15""#
    ))
}

/// Consumes the next tag of `list`. Returns `None` at the end of the list, and `Some(None)` for a tag that is not a
/// configuration version.
fn next_tag(list: &mut &[u8]) -> Result<Option<Option<i64>>, &'static str> {
    // Skip empty list elements.
    while let [b' ' | b'\t' | b',', rest @ ..] = *list {
        *list = rest;
    }
    let (weak, quoted) = match *list {
        [] => return Ok(None),
        [b'W', b'/', b'"', quoted @ ..] => (true, quoted),
        [b'"', quoted @ ..] => (false, quoted),
        [b'*', ..] => return Err("combines * with other tags"),
        _ => return Err("has a tag that does not start with a double quote"),
    };
    let Some(end) = quoted.iter().position(|byte| !matches!(byte, 0x21 | 0x23..=0x7e | 0x80..)) else {
        return Err("has a tag without a closing double quote");
    };
    if quoted[end] != b'"' {
        return Err("has a tag that contains a blank or control character");
    }
    let after = quoted[end + 1..].trim_ascii_start();
    if !matches!(after, [] | [b',', ..]) {
        return Err("has no comma between two tags");
    }
    *list = after;
    Ok(Some(version(&quoted[..end]).filter(|_| !weak)))
}

/// Parses the contents of a tag as a version. Only the canonical spelling is accepted.
fn version(text: &[u8]) -> Option<i64> {
    let text = std::str::from_utf8(text).ok()?;
    text.parse::<i64>().ok().filter(|version| version.to_string() == text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: &HeaderName, lines: &[&[u8]]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append(name.clone(), HeaderValue::from_bytes(line).unwrap());
        }
        headers
    }

    fn if_match(lines: &[&[u8]]) -> Result<Option<Versions>, String> {
        let headers = headers(&header::IF_MATCH, lines);
        let found = for_put(&headers).map(|condition| condition.present);
        assert_eq!(found, for_patch_or_delete(&headers).map(|condition| condition.present));
        found.map_err(|error| {
            assert_eq!(error.status.as_u16(), 400);
            error.message
        })
    }

    #[test]
    fn tags_are_parsed_as_versions() {
        let versions = |versions: &[i64]| Ok(Some(Versions::OneOf(versions.to_vec())));
        assert_eq!(if_match(&[]), Ok(None));
        for any in [&b"*"[..], b" * ", b"*\t"] {
            assert_eq!(if_match(&[any]), Ok(Some(Versions::Any)));
        }
        assert_eq!(if_match(&[b"\"12\""]), versions(&[12]));
        assert_eq!(if_match(&[b" , \"1\",\t\"2\" ,,\"3\","]), versions(&[1, 2, 3]));
        assert_eq!(if_match(&[b"\"1\"", b"\"2\",\"3\""]), versions(&[1, 2, 3]));
        assert_eq!(if_match(&[b"W/\"1\", \"2\""]), versions(&[2]), "a weak tag never matches");
        for foreign in [
            &b"\"\""[..],
            b"\"abc\"",
            b"\"01\"",
            b"\"+1\"",
            b"\"1.0\"",
            b"\"9223372036854775808\"",
            b"\"a,b\"",
            b"\"*\"",
            b"\"\xff\xfe\"",
            b"\"\xef\xbc\x91\"",
            b"W/\"1\"",
        ] {
            assert_eq!(if_match(&[foreign]), versions(&[]), "{}", String::from_utf8_lossy(foreign));
        }
    }

    #[test]
    fn malformed_tag_list_is_rejected_with_reason() {
        for (lines, part) in [
            (&[&b""[..]][..], "contains no tag"),
            (&[b" , ,"], "contains no tag"),
            (&[b"", b""], "contains no tag"),
            (&[b"12"], "double quote"),
            (&[b"'12'"], "double quote"),
            (&[b"w/\"12\""], "double quote"),
            (&[b"W/12"], "double quote"),
            (&[b"W/ \"12\""], "double quote"),
            (&[b"\"12"], "closing"),
            (&[b"\""], "closing"),
            (&[b"\"1 2\""], "blank"),
            (&[b"\"1\t2\""], "blank"),
            (&[b"\"1\" \"2\""], "no comma"),
            (&[b"\"1\"2"], "no comma"),
            (&[b"*, \"1\""], "*"),
            (&[b"\"1\", *"], "*"),
            (&[b"*", b"*"], "*"),
            (&[b"**"], "*"),
            (&[b"\"1\"", b"2"], "double quote"),
        ] {
            let message = if_match(lines).unwrap_err();
            assert!(message.contains("if-match") && message.contains(part), "{lines:?}: {message}");
        }
    }

    #[test]
    fn if_none_match_only_supports_creation() {
        let condition = |line: &[u8]| {
            let headers = headers(&header::IF_NONE_MATCH, &[line]);
            assert_eq!(for_patch_or_delete(&headers).unwrap_err().status.as_u16(), 400);
            for_put(&headers).map_err(|error| error.status.as_u16())
        };
        assert_eq!(condition(b"*"), Ok(Precondition { present: None, absent: true }));
        assert_eq!(condition(b"\"1\""), Err(400));
        assert_eq!(condition(b"1"), Err(400));
        let mut both = headers(&header::IF_NONE_MATCH, &[b"*"]);
        both.insert(header::IF_MATCH, HeaderValue::from_static("\"1\""));
        let one = Some(Versions::OneOf(vec![1]));
        assert_eq!(for_put(&both), Ok(Precondition { present: one, absent: true }));
    }

    proptest::proptest! {
        #[test]
        fn arbitrary_header_does_not_panic(line in proptest::collection::vec(0x20_u8..=0xff, 0..40)) {
            if let Ok(line) = HeaderValue::from_bytes(&line) {
                let mut headers = HeaderMap::new();
                headers.insert(header::IF_MATCH, line);
                drop(for_patch_or_delete(&headers));
            }
        }
    }
}
