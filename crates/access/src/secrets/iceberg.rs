//! Finds the secrets of the built-in Iceberg sink that its definition cannot describe. Apache's sink has settings with
//! the same names, but is masked by the general rules.

use std::ops::Range;

use super::embedded::references;
use super::whole_value;

/// It has the form `CLIENT_ID:SECRET`.
pub(super) const CREDENTIAL: &str = "iceberg.catalog.credential";

const HEADER_PREFIX: &str = "iceberg.catalog.header.";
const PUBLIC_HEADER: &str = "X-Iceberg-Access-Delegation";

pub(super) fn is_sink(class: &str) -> bool {
    class.trim().trim_start_matches("connect.node.").trim_end_matches("Connector") == "IcebergCopySink"
}

/// Returns `None` if the general rules apply.
pub(super) fn secret_spans(name: &str, value: &str) -> Option<Vec<Range<usize>>> {
    // An API gateway may expect its key under any name.
    if let Some(header) = name.strip_prefix(HEADER_PREFIX) {
        return (!header.eq_ignore_ascii_case(PUBLIC_HEADER)).then(|| whole_value(value));
    }

    let (_, secret) = value.trim().split_once(':').filter(|_| name == CREDENTIAL)?;

    references(secret).contains(&(0..secret.len())).then(Vec::new)
}
