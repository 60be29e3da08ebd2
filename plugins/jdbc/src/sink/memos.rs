//! Names the kinds of the sink's memos. A key without one of these prefixes is the name of a claimed table.

use connect_api::ConnectError;
use connect_api::tables::WANTED_COPY_PREFIX;

use crate::error::{ErrorReason, SqlError};

/// The latest repeated copy of a table, in a sink without positions.
pub(super) const COPY_PREFIX: &str = "__copy:";
/// The generated columns that a table lacks.
pub(super) const GENERATED_PREFIX: &str = "__generated_columns:";
/// Left by an Iceberg sink that had the same name.
const ICEBERG_PREFIX: &str = "__iceberg:";

pub(super) fn is_claim(key: &str) -> bool {
    let prefixes = [COPY_PREFIX, GENERATED_PREFIX, ICEBERG_PREFIX, WANTED_COPY_PREFIX, connect_positions::MEMO_PREFIX];

    prefixes.iter().all(|prefix| !key.starts_with(prefix))
}

/// Converts an error of the store that has the memos and marks.
pub(super) fn store_error(error: ConnectError) -> SqlError {
    SqlError::new(ErrorReason::Unreachable, error.message())
}
