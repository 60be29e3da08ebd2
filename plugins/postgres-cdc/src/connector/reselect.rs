//! Reads the large (TOAST) values that an update omits from the table (Debezium: `ReselectColumnsPostProcessor`).
//!
//! The table can be ahead of the stream. By default, an update therefore keeps its placeholder if the row has been written
//! again, because that change follows. A configured post processor takes the newer value, as Debezium's does.

use std::collections::HashMap;
use std::time::Duration;

use connect_api::{ParsedConfig, Props};
use connect_capture::NamePatterns;
use connect_sql::Result;
use tokio::time::Instant;
use tokio_postgres::types::Type;

use super::incremental::{is_before, literal};
use super::session::{SqlSession, get};
use super::unsupported;
use crate::stream::{Event, identifier};
use crate::{Column, Datum, Relation};

pub(super) const POST_PROCESSORS: &str = "post.processors";
const CLASS: &str = "io.debezium.processors.reselect.ReselectColumnsPostProcessor";

pub(super) const REMEDY: &str = "\
    Set REPLICA IDENTITY FULL on the table, or let the connector read the values: it needs SELECT on the table, and \
    post.processors must be absent or include the column";

/// The maximum number of rows that one query reads.
pub(super) const BATCH_ROWS_MAX: usize = 32;

/// By default, the stream waits this long for a locked table.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(3);
/// After that, or after an error, the table is not read for this long.
const PAUSE: Duration = Duration::from_secs(10);

/// Among this many later commits, one almost surely has a higher ID than any subtransaction before them.
const WITNESSES_MIN: usize = 16;

/// The configured post processors.
#[derive(Default)]
pub(super) struct Reselection {
    /// The include list and the exclude list of each processor.
    filters: Vec<(NamePatterns, NamePatterns)>,
    /// Whether the task fails if a value cannot be read.
    pub is_strict: bool,
    /// Whether `post.processors` is absent.
    pub is_default: bool,
}

impl Reselection {
    pub fn new(config: &ParsedConfig, props: &Props) -> std::result::Result<Reselection, String> {
        let mut reselection =
            Reselection { is_default: !props.contains_key(POST_PROCESSORS), ..Reselection::default() };
        let aliases = config.opt_string(POST_PROCESSORS).unwrap_or_default().split(',');

        for alias in aliases.map(str::trim).filter(|alias| !alias.is_empty()) {
            // Older Debezium versions have no common prefix.
            let setting = |name: &str| {
                let names = [format!("{POST_PROCESSORS}.{alias}.{name}"), format!("{alias}.{name}")];
                names.iter().find_map(|name| props.get(name)).map_or("", |value| value.trim())
            };
            let invalid = |name: &str, why: &str| format!("{POST_PROCESSORS}: {POST_PROCESSORS}.{alias}.{name} {why}");
            let patterns = |name: &str| NamePatterns::new(setting(name)).map_err(|error| invalid(name, &error));
            let is_set_to = |name: &str, value: &str, default: &str| match setting(name).to_ascii_lowercase() {
                text if text.is_empty() || text == default || text == value => Ok(text == value),
                _ => Err(invalid(name, &format!("must be {default} or {value}"))),
            };

            if setting("type") != CLASS {
                return Err(invalid("type", &format!("must be {CLASS}. {}", unsupported::REMEDY)));
            }

            let filter = (patterns("reselect.columns.include.list")?, patterns("reselect.columns.exclude.list")?);
            if !is_set_to("reselect.unavailable.values", "false", "true")? {
                reselection.filters.push(filter);
            }
            reselection.is_strict |= is_set_to("reselect.error.handling.mode", "fail", "warn")?;
        }
        Ok(reselection)
    }

    pub fn includes(&self, table: &str, column: &str) -> bool {
        self.is_default
            || self.filters.iter().any(|(included, excluded)| {
                let name = format!("{table}:{column}");
                if included.is_empty() { !excluded.is_match(&name) } else { included.is_match(&name) }
            })
    }
}

/// Keeps a table that cannot be read from stalling the stream.
#[derive(Default)]
pub(super) struct ReadFailures {
    /// When the failures of each table began, and until when it is not read.
    tables: HashMap<u32, (Instant, Instant)>,
}

impl ReadFailures {
    pub fn is_paused(&self, table: u32) -> bool {
        self.tables.get(&table).is_some_and(|(_, paused_until)| Instant::now() < *paused_until)
    }

    /// Returns whether to try again at once.
    pub fn on_failure(&mut self, table: u32, is_locked: bool) -> bool {
        let now = Instant::now();
        let (since, paused_until) = self.tables.entry(table).or_insert((now, now));
        let may_wait = is_locked && now - *since < LOCK_WAIT_MAX;

        if !may_wait {
            *paused_until = now + PAUSE;
        }
        may_wait
    }

    pub fn on_success(&mut self, table: u32) {
        self.tables.remove(&table);
    }
}

/// The present version of an update's row.
pub(super) struct FoundRow {
    /// The index of the update.
    pub index: usize,
    /// The transaction or subtransaction that has written it.
    pub writer: u32,
    /// Whether it has the values that the update has.
    is_equal: bool,
    values: Vec<Option<String>>,
}

impl FoundRow {
    /// Returns whether the update's transaction has written this version. The stream does not name subtransactions, so
    /// a higher ID is judged by the row's values, and by the IDs of `later_commits` that precede further unread ones.
    pub fn is_written_by(&self, transaction: u32, later_commits: &[u32]) -> bool {
        let is_too_new =
            later_commits.len() >= WITNESSES_MIN && later_commits.iter().all(|id| is_before(*id, self.writer));

        self.writer == transaction || (is_before(transaction, self.writer) && self.is_equal && !is_too_new)
    }

    /// Fills in the values at `positions` that the update omits.
    pub fn fill(self, update: &mut Event, positions: &[usize]) {
        let Event::Update { new, .. } = update else { return };

        for (position, value) in positions.iter().zip(self.values) {
            if let Some(datum @ Datum::Unchanged) = new.get_mut(*position) {
                *datum = value.map_or(Datum::Null, |text| Datum::Text(text.into()));
            }
        }
    }
}

/// Returns whether the events after an update replace its row. Its own transaction may update the row again, as long as
/// that leaves the omitted values as they are.
pub(super) fn is_rewritten<'a>(update: &Event, mut later: impl Iterator<Item = &'a Event>) -> bool {
    let Event::Update { relation, new, .. } = update else { return false };
    let mut is_same_transaction = true;

    later.any(|event| {
        let (other, row): (&Relation, &[Datum]) = match event {
            Event::Update { relation, old: None, new } => (relation, &new[..]),
            Event::Update { relation, old: Some(old), .. } | Event::Delete { relation, old } => {
                (relation, old.values())
            }
            Event::Commit { .. } => {
                is_same_transaction = false;
                return false;
            }
            _ => return false,
        };

        other.id == relation.id
            && key_values(other, row).eq(key_values(relation, new))
            && !(is_same_transaction && omitted_positions(event) == omitted_positions(update))
    })
}

fn key_values<'a>(relation: &'a Relation, row: &'a [Datum]) -> impl Iterator<Item = &'a Datum> {
    relation.columns.iter().zip(row).filter(|(column, _)| column.is_key).map(|(_, value)| value)
}

/// Returns the positions of the values that an update has in neither its new nor its old row.
pub(super) fn omitted_positions(event: &Event) -> Vec<usize> {
    let Event::Update { new, .. } = event else { return vec![] };

    (0..new.len()).filter(|position| matches!(value_at(event, *position), Some(Datum::Unchanged))).collect()
}

/// Returns whether an update changes any of the values at these positions.
pub(super) fn changes_key(event: &Event, key: &[usize]) -> bool {
    let Event::Update { old: Some(old), .. } = event else { return false };

    key.iter().any(|position| old.values().get(*position) != value_at(event, *position))
}

/// Returns a value after an update, taking an unchanged one from the old row if that has it.
fn value_at(event: &Event, position: usize) -> Option<&Datum> {
    let Event::Update { old, new, .. } = event else { return None };

    match (new.get(position)?, old.as_ref().and_then(|old| old.values().get(position))) {
        (Datum::Unchanged, Some(old @ Datum::Text(_))) => Some(old),
        (new, _) => Some(new),
    }
}

/// Returns the SQL condition that a column has this value.
pub(super) fn equals(column: &str, value: &Datum) -> Option<String> {
    match value {
        Datum::Null => Some(format!("{} IS NULL", identifier(column))),
        Datum::Text(text) => Some(format!("{} = {}", identifier(column), literal(std::str::from_utf8(text).ok()?))),
        Datum::Unchanged => None,
    }
}

/// Reads the values at `positions` for these updates of one table, and skips those whose rows no longer exist.
/// `compares_first` prepares the first one for [`FoundRow::is_written_by`].
pub(super) async fn read(
    session: &SqlSession,
    relation: &Relation,
    positions: &[usize],
    updates: &[&Event],
    compares_first: bool,
) -> Result<Vec<FoundRow>> {
    let query =
        |(index, update): (usize, &&Event)| row_query(relation, positions, index, update, compares_first && index == 0);
    let queries: Vec<String> = updates.iter().enumerate().filter_map(query).collect();
    if queries.is_empty() {
        return Ok(vec![]);
    }

    let mut found = vec![];
    for row in session.query(&queries.join(" UNION ALL "), &[]).await? {
        let index = get::<i32>(&row, 0)?.unsigned_abs() as usize;

        found.push(FoundRow { index, values: get(&row, 1)?, writer: get(&row, 2)?, is_equal: get(&row, 3)? });
    }
    Ok(found)
}

/// Builds the query that finds the row by its replica identity.
fn row_query(relation: &Relation, positions: &[usize], index: usize, update: &Event, compares: bool) -> Option<String> {
    let key = relation.columns.iter().enumerate().filter(|(_, column)| column.is_key);
    let key = key.map(|(position, column)| equals(&column.name, value_at(update, position)?));
    let mut conditions = key.collect::<Option<Vec<String>>>().filter(|key| !key.is_empty())?;

    // The column may have got another type since the update, whose values only a string field can hold.
    for column in positions.iter().filter_map(|position| relation.columns.get(*position)) {
        if ![Type::TEXT.oid(), Type::VARCHAR.oid()].contains(&column.type_oid) {
            conditions.push(format!("pg_catalog.pg_typeof({})::oid = {}", identifier(&column.name), column.type_oid));
        }
    }
    let key = conditions.join(" AND ");

    // Unlike a cast, `format` gives the same text as the stream for every type.
    let value = |position: &usize| {
        let column = identifier(&relation.columns.get(*position)?.name);
        Some(format!(
            "CASE pg_catalog.num_nulls({column}) WHEN 0 THEN pg_catalog.format('%s', {column}) END COLLATE \"C\""
        ))
    };
    let values = positions.iter().map(value).collect::<Option<Vec<String>>>()?.join(", ");

    let is_equal = if compares { comparison(relation, update) } else { "true".to_owned() };

    // A child table that is not a partition can have a row with the same key.
    let (schema, name, oid) = (identifier(&relation.schema), identifier(&relation.name), relation.id);
    Some(format!(
        "(SELECT {index}, ARRAY[{values}], xmin::text::oid, {is_equal} FROM {schema}.{name} WHERE {key} \
         ORDER BY tableoid <> {oid} LIMIT 1)"
    ))
}

/// Returns the condition that a row has the values of an update, as far as they are short.
fn comparison(relation: &Relation, update: &Event) -> String {
    const COMPARED_BYTES_MAX: usize = 64;

    let condition = |(position, column): (usize, &Column)| {
        let name = identifier(&column.name);

        match value_at(update, position)? {
            Datum::Null => Some(format!("pg_catalog.num_nulls({name}) = 1")),
            Datum::Text(text) if text.len() <= COMPARED_BYTES_MAX => {
                let text = literal(std::str::from_utf8(text).ok()?);
                Some(format!("pg_catalog.format('%s', {name}) COLLATE \"C\" = {text}"))
            }
            Datum::Text(_) | Datum::Unchanged => None,
        }
    };

    let conditions = relation.columns.iter().enumerate().filter_map(condition);
    conditions.fold("true".to_owned(), |all, condition| format!("{all} AND {condition}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_is_taken_from_the_transaction_and_its_subtransactions_only() {
        let is_own = |writer, is_equal, later: &[u32]| {
            FoundRow { index: 0, writer, is_equal, values: vec![] }.is_written_by(100, later)
        };
        let backlog = Vec::from_iter(105..200);

        assert!(is_own(100, false, &backlog) && is_own(101, true, &backlog) && is_own(101, true, &[]));
        assert!(!is_own(99, true, &[]) && !is_own(101, false, &[]) && !is_own(300, true, &backlog));
    }

    #[tokio::test(start_paused = true)]
    async fn locked_table_is_awaited_only_once() {
        let mut failures = ReadFailures::default();
        assert!(failures.on_failure(1, true) && !failures.is_paused(1));

        tokio::time::advance(LOCK_WAIT_MAX).await;
        assert!(!failures.on_failure(1, true) && failures.is_paused(1) && !failures.is_paused(2));

        tokio::time::advance(PAUSE).await;
        assert!(!failures.is_paused(1) && !failures.on_failure(1, true));

        failures.on_success(1);
        assert!(failures.on_failure(1, true) && !failures.on_failure(1, false));
    }
}
