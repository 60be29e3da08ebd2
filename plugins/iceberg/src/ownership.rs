//! Decides whether the sink may write a table that exists. Catalogs are shared, and names such as `public.users` repeat.

use connect_copy::sink_settings::DELETE_STALE_ROWS;
use connect_positions::{Claim, TargetName};
use iceberg::spec::TableMetadata;

use crate::catalog::Table;
use crate::error::Error;
use crate::position;
use crate::settings::{Settings, TAKE_OVER};

/// Hands all tables over.
const ALL_TABLES: &str = "*";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Ownership {
    /// The copy [`continues`] it, or it has the temporary name that the sink has given it.
    Own,
    /// It has neither rows nor a position.
    Vacant,
    /// The sink [`merges`] its rows with those from elsewhere.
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
        } else if merges(&table.name, settings) {
            Ownership::Merged
        } else if is_taken_over(&table.name, settings) {
            Ownership::HandedOver
        } else {
            Ownership::Foreign
        }
    }
}

/// Returns whether a copy writes to a table with these claims, and keeps its rows.
pub(crate) fn continues(claim: &Claim, table: &TargetName, claims: &[Claim], settings: &Settings) -> bool {
    let may_share = settings.shares_tables && !is_taken_over(table, settings);

    claim.is_among(claims) || (may_share && claim.shares_source_with(claims))
}

/// Returns whether the sink adds its rows to a table that is not its own.
pub(crate) fn merges(table: &TargetName, settings: &Settings) -> bool {
    let is_replaced = settings.replica.deletes_stale_rows && is_taken_over(table, settings);

    !is_replaced && !waits_for_handover(settings)
}

/// A sink that repairs tables by itself would delete the rows of others at once. Any other sink marks such a table, and
/// keeps those rows until the table is copied again.
pub(crate) fn waits_for_handover(settings: &Settings) -> bool {
    settings.replica.repairs_missing_rows()
}

fn is_taken_over(table: &TargetName, settings: &Settings) -> bool {
    let name = table.to_string();

    settings.taken_over.iter().any(|listed| *listed == name || listed == ALL_TABLES)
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

    // Merging would stop a managed copy from following the schema.
    let merging = match settings.replica.follows_shapes {
        true => String::new(),
        false => format!(". To merge the rows, set {DELETE_STALE_ROWS}=false"),
    };

    let message = format!(
        "{cause}, so it stays untouched. Drop it, choose another target schema, or hand it over by adding {} to the \
         sink's {TAKE_OVER}, which replaces its rows and columns{merging}",
        table.name
    );
    Error::other(message).with_setting(TAKE_OVER)
}
