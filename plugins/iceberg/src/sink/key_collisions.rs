//! Notices keys that differ only between an infinity and the finite value that stands for it. The table cannot tell
//! their rows apart, so one replaces the other.

use connect_change_events::{FieldType, Fields};

use super::changes::{Changes, Event};
use super::keys::{Key, KeyMap};

/// The number of keys that a table remembers. Only a verification finds a collision with any other.
const KEYS_MAX: usize = 4096;

pub(super) const KEY_COLLISION: &str = "two rows have keys that differ only between an infinity and the first or last \
    instant of the years 1 to 9999, which are stored alike, so one has replaced the other. Change one of the keys in \
    the source, and copy the table again";

/// The keys of existing rows that have such a value, each with the positions of its infinite fields.
#[derive(Default)]
pub(super) struct KeyCollisions(KeyMap<Vec<usize>>);

impl KeyCollisions {
    /// Takes events with the same schemas, and their changes. Returns whether one of them collides.
    pub fn check(&mut self, events: &[Event<'_>], changes: &Changes) -> bool {
        let fields = events[0].change.key.map(temporal_fields).unwrap_or_default();
        if fields.is_empty() {
            return false;
        }

        let mut collides = false;
        for (event, change) in events.iter().zip(&changes.list) {
            let Some((key, stored_key)) = event.change.key.zip(change.removed) else { continue };
            let values = fields.iter().map(|(position, field_type)| (*position, field_type, &key.values()[*position]));

            if values.clone().any(|(_, field_type, value)| field_type.has_number_of_infinity(value)) {
                let infinite = values.filter(|(_, field_type, value)| field_type.is_infinite(value));
                collides |= self.record(stored_key, infinite.map(|(position, ..)| position).collect(), change.adds_row);
            }
        }
        collides
    }

    /// Returns whether another key of the source has this stored key.
    fn record(&mut self, stored_key: Key, infinite_fields: Vec<usize>, adds_row: bool) -> bool {
        let collides = self.0.remove(&stored_key).is_some_and(|earlier| earlier != infinite_fields);

        if adds_row && self.0.len() < KEYS_MAX {
            self.0.insert(stored_key, infinite_fields);
        }
        collides
    }
}

/// Returns the positions and types of a key's dates and timestamps.
fn temporal_fields(key: Fields<'_>) -> Vec<(usize, FieldType)> {
    let types = key.schema().fields().iter().map(|field| FieldType::of(&field.schema)).enumerate();

    types
        .filter(|(_, it)| matches!(it, FieldType::Date | FieldType::Timestamp(_) | FieldType::ZonedTimestamp))
        .collect()
}
