//! Defines the settings of each sink class, and parses them into one form.

use std::sync::Arc;
use std::time::Duration;

use jiff::tz::TimeZone;

use crate::content::RecordEncoder;
use crate::layout::Layout;
use crate::store::StoreSettings;

/// The parsed settings of a sink of any class.
pub struct SinkSettings {
    pub store: StoreSettings,
    /// The directory for the commit logs of this connector, and of no other.
    pub log_directory: String,
    pub layout: Arc<dyn Layout>,
    pub encoder: Box<dyn RecordEncoder>,
    pub rotation: Rotation,
    /// The size at which the output of an open file is uploaded as a part.
    pub part_size: usize,
    /// The delay before the first retry of a request.
    pub retry_backoff: Duration,
}

/// The rules that end the open files of a Kafka partition. All of them end together, when any rule applies.
#[derive(Debug, Clone, Default)]
pub struct Rotation {
    /// The number of records in all open files (`flush.size`).
    pub partition_records: Option<u64>,
    /// The number of records in one file (`file.max.records`).
    pub file_records: Option<u64>,
    /// The size of one file in bytes, approximately.
    pub file_bytes: Option<u64>,
    /// The span of record time (`rotate.interval.ms`). It also limits how long a file stays open by the clock.
    pub interval: Option<Duration>,
    /// Ends files at multiples of the duration after midnight in the time zone (`rotate.schedule.interval.ms`).
    pub schedule: Option<(Duration, TimeZone)>,
    /// Ends files when a record belongs to another group than the one before it.
    pub on_group_change: bool,
    /// Ends files at every offset commit.
    pub on_offset_commit: bool,
}
