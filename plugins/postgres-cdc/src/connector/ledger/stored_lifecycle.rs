//! Stores a table's [`Lifecycle`] as fields of its memo. The tables that must be copied are in the offset instead.

use std::collections::BTreeSet;

use connect_copy::backfill::{Lifecycle, SavedLifecycle};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// This is stored as JSON, so fields may only be added.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Fields {
    /// The names of the differences that the running copy repairs, and that have not been marked since it began.
    repairs: BTreeSet<String>,
    /// Whether the table has a mark that a backfill would repair.
    needs_copy: bool,
    /// Whether a backfill has begun since the last such mark.
    has_begun_copy: bool,
    /// Whether the table was never sent, and its backfill has yet to begin.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_unsent: bool,
}

pub(super) fn serialize<S: Serializer>(lifecycle: &Lifecycle, serializer: S) -> Result<S::Ok, S::Error> {
    let SavedLifecycle { removable, needs_backfill, has_begun, is_required, .. } = lifecycle.save();

    Fields { repairs: removable, needs_copy: needs_backfill, has_begun_copy: has_begun, is_unsent: is_required }
        .serialize(serializer)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Lifecycle, D::Error> {
    let fields = Fields::deserialize(deserializer)?;

    Ok(Lifecycle::restore(&SavedLifecycle {
        removable: fields.repairs,
        needs_backfill: fields.needs_copy,
        has_begun: fields.has_begun_copy,
        is_required: fields.is_unsent,
        ..SavedLifecycle::default()
    }))
}
