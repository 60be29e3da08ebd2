//! Continues the source's counters in the sequences of a PostgreSQL target.

use connect_api::Result;
use connect_copy::moving::{Comparison, Finding};
use connect_jdbc::MoveTarget;

use super::database::Relation;
use super::objects::auto_increment;

const NOTE: &str = "Only rows and counters are compared with PostgreSQL. Check indexes, constraints, defaults, views, \
                    triggers and routines yourself. A zero date is NULL in the target.";

const NAMED_SEQUENCE: &str = "SELECT seqrelid::regclass::text FROM pg_sequence WHERE seqrelid = to_regclass($1::text)";

/// Like the sink, this accepts a column whose name has another case.
const COLUMN_SEQUENCE: &str = "\
    SELECT pg_get_serial_sequence($1::text, attname) FROM pg_attribute \
    WHERE attrelid = to_regclass($1::text) AND lower(attname) = lower($2::text) ORDER BY 1";

pub(super) async fn compare(target: &MoveTarget, source: &[Relation]) -> Result<Comparison> {
    let dialect = target.database.dialect();
    let mut comparison = Comparison { notes: vec![NOTE.to_owned()], ..Comparison::default() };

    for relation in source.iter().filter(|relation| relation.counter.is_some()) {
        if find_sequence(target, relation).await?.is_some() {
            continue;
        }

        // An unsigned `BIGINT` is a `numeric`, which cannot be an identity.
        let statement = auto_increment(&relation.definition).map(|(column, _)| {
            let sequence = dialect.quote(&format!("{}_{column}_seq", relation.name));
            let [table, column] = [&relation.name, &column].map(|name| dialect.quote(name));

            format!(
                "CREATE SEQUENCE {sequence} OWNED BY {table}.{column}; \
                 ALTER TABLE {table} ALTER {column} SET DEFAULT nextval({})",
                dialect.text_literal(&sequence)
            )
        });

        let problem = "the target has no sequence that continues it";
        comparison.findings.push(Finding { statement, ..Finding::new("counter", &relation.name, problem) });
    }
    Ok(comparison)
}

/// Returns the number of sequences that have changed. None is set back.
pub(super) async fn advance_sequences(target: &MoveTarget, source: &[Relation]) -> Result<usize> {
    let mut count = 0;

    for relation in source {
        let Some(next) = relation.counter.map(|counter| counter.next) else { continue };
        let Some(sequence) = find_sequence(target, relation).await? else { continue };

        let lags = format!(
            "FROM {sequence} s JOIN pg_sequence ON seqrelid = s.tableoid \
             WHERE ({next} - last_value::numeric - is_called::int * seqincrement) * seqincrement > 0"
        );

        if target.query_text(&format!("SELECT last_value::text {lags}"), &[]).await?.is_some() {
            let set = format!("SET LOCAL synchronous_commit = on; SELECT setval(seqrelid, '{next}', false) {lags}");

            target.database.execute(&[set]).await?;
            count += 1;
        }
    }
    Ok(count)
}

/// Returns a quoted name.
async fn find_sequence(target: &MoveTarget, relation: &Relation) -> Result<Option<String>> {
    let name = target.database.dialect().quote(&relation.name);

    match auto_increment(&relation.definition) {
        Some((column, _)) => target.query_text(COLUMN_SEQUENCE, &[&name, &column]).await,
        None => target.query_text(NAMED_SEQUENCE, &[&name]).await,
    }
}
