//! Checks the `Content-Type`, `Content-Encoding` and `Accept` headers.

use warp::http::{HeaderMap, StatusCode, header};

use super::error::ApiError;
use super::responses::JSON;

/// Rejects a content type other than JSON (415) or a malformed one (400), and any compressed body (415). Returns
/// whether `Content-Type` was present. Parameters and case are ignored. As in Java, this check also applies to most
/// endpoints that take no body; `routes` lists the exceptions.
pub(super) fn check_content_type(headers: &HeaderMap) -> Result<bool, ApiError> {
    if let Some(encoding) = headers.get(header::CONTENT_ENCODING)
        && !encoding.as_bytes().eq_ignore_ascii_case(b"identity")
    {
        let encoding = String::from_utf8_lossy(encoding.as_bytes());
        return Err(ApiError::unsupported_media_type(format!(
            "Content-Encoding {encoding} is not supported; send the body uncompressed"
        )));
    }
    let Some(value) = headers.get(header::CONTENT_TYPE) else { return Ok(false) };
    let value = String::from_utf8_lossy(value.as_bytes());
    let media_type = strip_parameters(&value);
    if media_type.eq_ignore_ascii_case(JSON) {
        return Ok(true);
    }
    match media_type.split_once('/') {
        Some((kind, subtype)) if !kind.is_empty() && !subtype.is_empty() => {
            Err(ApiError::unsupported_media_type(format!("Content-Type {value} is not supported; send {JSON}")))
        }
        _ => Err(ApiError::bad_request(format!("Content-Type {value:?} is not a valid media type; send {JSON}"))),
    }
}

/// Returns the error for a body without a `Content-Type`.
pub(super) fn missing_content_type() -> ApiError {
    ApiError::unsupported_media_type(format!("the body has no Content-Type; send {JSON}"))
}

/// Rejects a client that does not accept JSON with 406. A missing `Accept` header accepts everything, and `q=0`
/// excludes a media range.
pub(super) fn check_accept(headers: &HeaderMap) -> Result<(), ApiError> {
    let mut ranges = headers.get_all(header::ACCEPT).iter().peekable();
    if ranges.peek().is_none() || ranges.any(|value| accepts_json(&String::from_utf8_lossy(value.as_bytes()))) {
        return Ok(());
    }
    Err(ApiError::new(
        StatusCode::NOT_ACCEPTABLE,
        format!("responses are {JSON}, which the Accept header does not allow"),
    ))
}

fn accepts_json(accept: &str) -> bool {
    let covers_json =
        |range: &str| ["*", "*/*", "application/*", JSON].iter().any(|known| range.eq_ignore_ascii_case(known));
    // Parse the quality as a float, because Java clients omit the leading zero (`*; q=.2`).
    let is_zero_quality = |parameter: &str| {
        let (key, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        key.trim().eq_ignore_ascii_case("q") && value.trim().parse::<f32>().is_ok_and(|q| q <= 0.0)
    };
    accept.trim().is_empty()
        || accept
            .split(',')
            .any(|range| covers_json(strip_parameters(range)) && !range.split(';').skip(1).any(is_zero_quality))
}

fn strip_parameters(value: &str) -> &str {
    value.split(';').next().unwrap_or(value).trim()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_content_type_value(value: &str) -> Result<bool, u16> {
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_TYPE, value.parse().unwrap());
        check_content_type(&headers).map_err(|error| error.status.as_u16())
    }

    #[test]
    fn content_type_must_be_json() {
        assert_eq!(check_content_type(&HeaderMap::new()), Ok(false));
        assert_eq!(check_content_type_value("application/json"), Ok(true));
        assert_eq!(check_content_type_value("APPLICATION/JSON ; charset=utf-8"), Ok(true));
        assert_eq!(check_content_type_value("text/plain"), Err(415));
        assert_eq!(check_content_type_value("application/x-www-form-urlencoded"), Err(415));
        assert_eq!(check_content_type_value("application/jsonx"), Err(415));
        assert_eq!(check_content_type_value("bogus"), Err(400));
        assert_eq!(check_content_type_value("/json"), Err(400));
        assert_eq!(check_content_type_value(""), Err(400));
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_ENCODING, "gzip".parse().unwrap());
        assert_eq!(check_content_type(&headers).unwrap_err().status.as_u16(), 415);
    }

    #[test]
    fn accept_header_must_allow_json() {
        assert_eq!(check_accept(&HeaderMap::new()), Ok(()));
        for (accept, accepted) in [
            ("*/*", true),
            ("", true),
            ("text/html, image/gif, *; q=.2", true),
            ("application/*;q=0.1", true),
            ("Application/JSON", true),
            ("text/plain, application/json;version=1", true),
            ("text/plain", false),
            ("bogus", false),
            ("application/json;q=0", false),
            ("application/json; q=0.0, text/html", false),
        ] {
            assert_eq!(accepts_json(accept), accepted, "{accept}");
        }
        let mut headers = HeaderMap::new();
        headers.append(header::ACCEPT, "text/html".parse().unwrap());
        assert_eq!(check_accept(&headers).unwrap_err().status.as_u16(), 406);
        headers.append(header::ACCEPT, "application/json".parse().unwrap());
        assert_eq!(check_accept(&headers), Ok(()));
    }
}
