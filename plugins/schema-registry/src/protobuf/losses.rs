//! Tracks parts of a record that the Connect data model or the schema cannot represent. Each kind of loss is logged
//! once per schema.

use std::sync::atomic::{AtomicU8, Ordering};

use crate::registry::SchemaId;

/// A way in which decoding drops or changes data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    UnknownField,
    SubMillisecond,
    DuplicateKey,
    UnsignedWrapped,
}

const WARNINGS: [(Loss, &str); 4] = [
    (
        Loss::UnknownField,
        "skipped an extension, or a field or proto2 enum value that the schema does not define; check that the \
         producer registers the schema that it writes, and use.latest.version",
    ),
    (Loss::SubMillisecond, "truncated a Timestamp or TimeOfDay to milliseconds, the precision of Kafka Connect"),
    (
        Loss::DuplicateKey,
        "kept only the last value of a duplicate map key; a repeated message with the fields key and value is read as \
         a map if its name ends in Entry",
    ),
    (Loss::UnsignedWrapped, "read a uint64 or fixed64 of 2^63 or more as a negative INT64 with the same bits"),
];

/// The losses in one record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Losses(u8);

impl Losses {
    /// Records a loss.
    pub fn add(&mut self, loss: Loss) {
        self.0 |= 1 << loss as u8;
    }

    /// Returns the warning for each recorded loss.
    pub fn warnings(self) -> impl Iterator<Item = &'static str> {
        WARNINGS.into_iter().filter(move |(loss, _)| self.0 & (1 << *loss as u8) != 0).map(|(_, warning)| warning)
    }
}

/// The losses that have been logged for one schema.
#[derive(Debug, Default)]
pub struct LossReporter(AtomicU8);

impl LossReporter {
    /// Logs the losses that are new for this schema.
    pub fn report(&self, losses: Losses, topic: &str, id: SchemaId) {
        if losses != Losses::default() {
            let already_logged = self.0.fetch_or(losses.0, Ordering::Relaxed);
            for warning in Losses(losses.0 & !already_logged).warnings() {
                tracing::warn!(topic, schema = %id, "the Protobuf converter {warning} (logged once per schema)");
            }
        }
    }
}
