//! Defines enums for the settings that take one of a fixed set of values.

use connect_api::{SchemaBuilder, SchemaType};
use connect_capture::modes;

modes! {
    /// `decimal.handling.mode`
    pub(super) DecimalMode {
        Precise => "precise",
        Double => "double",
        Text => "string",
        /// Like `Precise`, but a `numeric` that needs more than 38 digits is a string.
        PreciseOrText => "precise_or_string",
    }
    /// `time.precision.mode`
    pub(super) TimeMode {
        /// Uses the precision of the column.
        Adaptive => "adaptive",
        /// Like `Adaptive`, but times of day always use microseconds.
        AdaptiveTimeMicroseconds => "adaptive_time_microseconds",
        /// Kafka Connect's logical types, with millisecond precision.
        Connect => "connect",
        /// ISO 8601 strings.
        IsoText => "isostring",
        Microseconds => "microseconds",
        Nanoseconds => "nanoseconds",
        /// Structs with one field per component.
        Structured => "structured",
    }
    /// `interval.handling.mode`
    pub(super) IntervalMode {
        /// Microseconds, using the average month length.
        Number => "numeric",
        /// ISO 8601 strings.
        Text => "string",
    }
    /// `hstore.handling.mode`
    pub(super) HstoreMode {
        Json => "json",
        Map => "map",
    }
    /// `binary.handling.mode`
    pub(super) BinaryMode {
        Bytes => "bytes",
        Base64 => "base64",
        Base64UrlSafe => "base64-url-safe",
        Hex => "hex",
    }
    /// `event.converting.failure.handling.mode`
    pub(super) FailureMode {
        /// Fails the task if a value cannot be converted.
        Fail => "fail",
        /// Sends null and logs a warning.
        Warn => "warn",
        /// Sends null silently.
        Skip => "skip",
    }
}

/// The unit or representation of temporal values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimeUnit {
    Milliseconds,
    Microseconds,
    Nanoseconds,
    /// Kafka Connect's logical types.
    Connect,
    IsoText,
}

impl TimeMode {
    /// Returns the unit for timestamps with `digits` fractional second digits.
    pub fn timestamp_unit(self, digits: i32) -> TimeUnit {
        match self {
            TimeMode::Adaptive | TimeMode::AdaptiveTimeMicroseconds if digits <= 3 => TimeUnit::Milliseconds,
            TimeMode::Adaptive | TimeMode::AdaptiveTimeMicroseconds | TimeMode::Microseconds => TimeUnit::Microseconds,
            // Unused, because structured values are not plain numbers.
            TimeMode::Structured => TimeUnit::Microseconds,
            TimeMode::Nanoseconds => TimeUnit::Nanoseconds,
            TimeMode::Connect => TimeUnit::Connect,
            TimeMode::IsoText => TimeUnit::IsoText,
        }
    }

    /// Returns the unit for times of day with `digits` fractional second digits.
    pub fn time_unit(self, digits: i32) -> TimeUnit {
        match self {
            TimeMode::AdaptiveTimeMicroseconds => TimeUnit::Microseconds,
            _ => self.timestamp_unit(digits),
        }
    }
}

impl BinaryMode {
    pub fn schema(self) -> SchemaBuilder {
        SchemaBuilder::new(if self == BinaryMode::Bytes { SchemaType::Bytes } else { SchemaType::String })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_parse_ignoring_case() {
        assert_eq!(BinaryMode::parse("BASE64-url-safe"), Some(BinaryMode::Base64UrlSafe));
        assert_eq!(TimeMode::parse("seconds"), None);
        for word in DecimalMode::WORDS {
            assert!(DecimalMode::parse(word).is_some(), "{word}");
        }
    }

    #[test]
    fn unit_follows_mode_and_column_precision() {
        for (mode, digits, time, timestamp) in [
            (TimeMode::Adaptive, 3, TimeUnit::Milliseconds, TimeUnit::Milliseconds),
            (TimeMode::Adaptive, 6, TimeUnit::Microseconds, TimeUnit::Microseconds),
            (TimeMode::AdaptiveTimeMicroseconds, 0, TimeUnit::Microseconds, TimeUnit::Milliseconds),
            (TimeMode::Microseconds, 0, TimeUnit::Microseconds, TimeUnit::Microseconds),
            (TimeMode::Nanoseconds, 3, TimeUnit::Nanoseconds, TimeUnit::Nanoseconds),
            (TimeMode::Connect, 6, TimeUnit::Connect, TimeUnit::Connect),
        ] {
            assert_eq!((mode.time_unit(digits), mode.timestamp_unit(digits)), (time, timestamp), "{mode:?} {digits}");
        }
    }
}
