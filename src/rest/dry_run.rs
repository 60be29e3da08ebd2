//! Determines whether a write request is a dry run.
//!
//! A write cannot be undone, so a request that mentions a dry run ambiguously is rejected.

use percent_encoding::percent_decode_str;
use warp::http::HeaderName;

use super::error::ApiError;
use super::target::Query;

/// The header that is set to `true` on every successful response to a dry run.
pub(super) const HEADER: HeaderName = HeaderName::from_static("dry-run");

/// The parameter's name as normalized by [`lowercase_letters`], so that it matches `dryRun`, `dryrun`, `dry_run` and
/// `dry-run`.
const PARAMETER_NAME: &str = "dryrun";

/// Returns whether the request is a dry run. A real write requires a single explicit `false`, or no mention of a dry
/// run at all.
pub(super) fn is_requested(path: &str, query: &Query) -> Result<bool, ApiError> {
    let ambiguous = || ApiError::bad_request("specify ?dryRun=true or ?dryRun=false exactly once; nothing was changed");
    // Reject a matrix parameter such as `;dryRun=true`. The router ignores matrix parameters, so the write would be
    // executed.
    let mut matrix = path.split('/').filter_map(|segment| segment.split_once(';'));
    if matrix.any(|(_, parameters)| mentions_dry_run(&percent_decode_str(parameters).decode_utf8_lossy())) {
        return Err(ambiguous());
    }
    // One entry per mention of a dry run, which is `None` unless the mention is a well-formed `dryRun` parameter.
    let values: Vec<Option<bool>> = query
        .pairs()
        .filter(|(key, value)| mentions_dry_run(key) || mentions_dry_run(value))
        .map(|(key, value)| {
            value.to_ascii_lowercase().parse().ok().filter(|_| lowercase_letters(key) == PARAMETER_NAME)
        })
        .collect();
    match values[..] {
        [] | [Some(false)] => Ok(false),
        _ if values.iter().all(|value| *value == Some(true)) => Ok(true),
        _ => Err(ambiguous()),
    }
}

/// The error for a route that has no dry run.
pub(super) fn unsupported() -> ApiError {
    ApiError::bad_request("this request does not support dryRun; nothing was changed. Omit dryRun to execute it")
}

fn mentions_dry_run(text: &str) -> bool {
    lowercase_letters(text).contains(PARAMETER_NAME)
}

fn lowercase_letters(text: &str) -> String {
    text.chars().filter(char::is_ascii_alphabetic).map(|c| c.to_ascii_lowercase()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn requested(query: &str) -> Option<bool> {
        is_requested("/connectors/dry-run", &Query::parse(query)).ok()
    }

    #[test]
    fn unambiguous_requests_are_accepted() {
        for query in ["", "forward=true", "dryRun=false", "dry_run=FALSE"] {
            assert_eq!(requested(query), Some(false), "{query}");
        }
        for query in ["dryRun=true", "dryrun=TRUE", "dry-run=true", "a=1&dry.run=true", "dryRun=true&dry_run=true"] {
            assert_eq!(requested(query), Some(true), "{query}");
        }
    }

    #[test]
    fn ambiguous_requests_are_rejected() {
        let values = ["dryRun", "dry_run", "dryRun=", "dryRun=1", "dryRun=0", "dryRun=yes", "dryRun=All"];
        let repeated = ["dryRun=false&dryRun=true", "dryRun=true&dryRun=false", "dryRun=false&dry_run=false"];
        let malformed = ["a=1?dryRun=true", "a=1;dryRun=true", "amp;dryRun=true", "dryRun%3Dtrue", "mode=dry-run"];
        for query in [&values[..], &repeated, &malformed].concat() {
            assert_eq!(requested(query), None, "{query}");
        }
        assert!(is_requested("/connectors/a;dry%52un=true", &Query::default()).is_err());
    }
}
