//! Converts records to and from their JSON form, [`RecordView`](connect_rest_model::RecordView), which the tap, dry runs
//! and the `topics`, `dlq` and `transform` commands share.
//!
//! A *raw* record holds the bytes that are in Kafka. Any other record holds Connect data.

mod codec;
mod line;
mod trace;

pub use codec::{JSON_SETTINGS, RecordCodec, from_serialized};
pub use line::{Line, original_record, parse_line};
pub use trace::{TraceFormatter, redact_trace, step_name};
