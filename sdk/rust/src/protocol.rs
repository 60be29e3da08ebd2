//! Implements the protocol between the worker and a program, which docs/reference/plugin-protocol.md specifies. Both
//! sides use this code. It does no I/O.
//!
//! A `frame` has a JSON head, which is one of the `messages`, and a binary body. A body is one `value` or a `batch` of
//! records, which is made of `column`s. Either is followed by the `schema_table`.

mod batch;
mod column;
mod conform;
mod frame;
mod messages;
mod schema_table;
mod settings;
#[cfg(test)]
mod tests;
mod value;

use connect_api::{ConnectError, Remedy};

pub use batch::{Decoder, encode_records, encode_sink_records, encode_source_records, encode_value};
pub use batch::{fields_to_value, value_to_fields};
pub use conform::conform_record;
pub use frame::{FrameLengths, MAGIC, encode_frame};
pub use messages::*;
pub use settings::{Setting, SettingResult};

/// The version of the protocol.
pub const VERSION: u32 = 1;

/// The maximum nesting depth of a value or schema.
const DEPTH_MAX: usize = 200;

/// Returns the error for input that breaks the protocol.
pub fn malformed(reason: impl std::fmt::Display) -> ConnectError {
    ConnectError::fatal(format!("invalid message: {reason}")).with_remedy(Remedy::Unknown)
}
