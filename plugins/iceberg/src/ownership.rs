//! Decides whether the sink may write a table that exists. Catalogs are shared, and names such as `public.users` repeat.

use connect_positions::Claim;
use iceberg::spec::TableMetadata;

use crate::catalog::Table;
use crate::error::Error;
use crate::position;
use crate::settings::{Settings, TAKE_OVER};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Ownership {
    /// The copy continues it, or it has the temporary name that the sink has given it.
    Own,
    /// It has neither rows nor a position.
    Vacant,
    /// The settings ask the sink to merge its rows with those from elsewhere.
    Merged,
    /// It was foreign, and the settings hand it over.
    HandedOver,
    /// It has rows, or the position of another copy, which may write rows at any time.
    Foreign,
}

impl Ownership {
    pub fn of(table: &Table, settings: &Settings, is_own: impl Fn(&[Claim]) -> bool) -> Ownership {
        let claims = position::claims(&table.metadata);

        if is_own(&claims) || table.name.is_parked() {
            Ownership::Own
        } else if claims.is_empty() && !has_rows(&table.metadata) {
            Ownership::Vacant
        } else if !settings.replica.deletes_stale_rows {
            Ownership::Merged
        } else if settings.replica.take_over.includes(&table.name) {
            Ownership::HandedOver
        } else {
            Ownership::Foreign
        }
    }
}

pub(crate) fn has_rows(metadata: &TableMetadata) -> bool {
    let summary = metadata.current_snapshot().map(|snapshot| &snapshot.summary().additional_properties);

    summary.is_some_and(|summary| summary.get("total-records").is_none_or(|count| count != "0"))
}

/// Explains why a foreign table waits.
pub(crate) fn foreign_table(table: &Table, settings: &Settings) -> Error {
    let cause = match position::claims(&table.metadata).first() {
        Some(other) if other.connector == settings.replica.connector => {
            "it belongs to a copy of another database or server, whose sink has the same name".to_owned()
        }
        Some(other) => format!("it belongs to another copy, with the sink {}", other.connector),
        None => "it has rows that this copy has not written".to_owned(),
    };

    let remedy = settings.replica.take_over.remedy(&table.name.to_string());
    let message = format!("{cause}, so it stays untouched. {remedy}");

    Error::other(message).with_setting(TAKE_OVER)
}
