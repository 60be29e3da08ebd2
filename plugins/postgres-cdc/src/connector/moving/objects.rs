//! Compares the schemas of two databases.
//!
//! The text of an expression changes between versions, and even when it is dumped and restored. If two texts differ,
//! the target therefore parses both into temporary objects, prints them again, and rolls back.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::Result;
use connect_copy::moving::{Comparison, Finding};
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::{strings, unquoted};
use crate::connector::session::{SqlSession, get};

const OBJECTS: &str = include_str!("objects.sql");
const DETAILED_OBJECTS: &str = concat!(include_str!("objects.sql"), include_str!("details.sql"));

const TEMPORARY_DEFINITIONS: &str = "\
    WITH probe (id) AS (SELECT to_regclass('pg_temp.probe')::oid) \
    SELECT pg_get_ruledef(r.oid) FROM pg_rewrite r JOIN probe ON ev_class = id \
    UNION SELECT pg_get_indexdef(indexrelid) FROM pg_index JOIN probe ON indrelid = id \
    UNION SELECT pg_get_constraintdef(c.oid) FROM pg_constraint c JOIN probe ON conrelid = id \
    UNION SELECT pg_get_triggerdef(t.oid) FROM pg_trigger t JOIN probe ON tgrelid = id \
    UNION SELECT pg_get_partkeydef(id) FROM pg_partitioned_table JOIN probe ON partrelid = id \
    UNION SELECT pg_get_functiondef(oid) FROM pg_proc WHERE pronamespace = pg_my_temp_schema() ORDER BY 1";

const INSUFFICIENT_PRIVILEGE: &str = "42501";

/// The kinds whose differences are only noted, because most applications work in spite of them.
const ADVISORY_KINDS: [&str; 2] = ["column order", "database setting"];

/// The kinds that reject or change the application's writes if only the target has them.
const INTRUSIVE_KINDS: [&str; 12] = [
    "constraint",
    "default",
    "generation expression",
    "identity",
    "not null",
    "policy",
    "primary key",
    "row security",
    "rule",
    "trigger",
    "unique constraint",
    "unique index",
];

/// Stands for the contents of a materialized view.
pub(super) const VIEW_ROWS: &str = "view rows";

pub(super) const MISSING: &str = "missing in the target";
pub(super) const INTRUSIVE: &str = "only in the target, where it may reject or change the application's writes";

/// A row of `objects.sql`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct SchemaObject {
    pub kind: String,
    /// Quoted, and unique within its kind.
    pub name: String,
    /// The name of the table, column or type of which it is a part.
    pub parent: Option<String>,
    /// The properties that have the same text on every server.
    pub properties: String,
    /// Statements that create a temporary object with the same expressions.
    pub probe: Vec<String>,
    pub statement: Option<String>,
    /// The name of the table or view that it is, or belongs to.
    pub relation: Option<String>,
    /// Its rows in the catalog, as `CATALOG/OID`. The first is its own, and the others are implied, as a row type is.
    pub addresses: Vec<String>,
    /// The statement that drops it. It fails if that would lose rows or other objects.
    pub removal: Option<String>,
}

impl SchemaObject {
    /// Returns whether a database that has only such objects counts as empty.
    pub fn is_environment(&self) -> bool {
        matches!(&*self.kind, "schema" | "extension" | "database setting")
    }

    pub fn key(&self) -> (&str, &str) {
        (&self.kind, &self.name)
    }

    pub fn finding(&self, problem: impl Into<String>) -> Finding {
        Finding::new(&self.kind, &unquoted(&self.name), problem)
    }
}

pub(super) async fn list(session: &SqlSession) -> Result<Vec<SchemaObject>> {
    session.query(OBJECTS, &[(&false, Type::BOOL)]).await?.iter().map(read_object).collect()
}

/// Also lists what `details.sql` describes. `identities` is the JSON object that it takes.
pub(super) async fn list_in_detail(session: &SqlSession, identities: &str) -> Result<Vec<SchemaObject>> {
    let rows = session.query(DETAILED_OBJECTS, &[(&true, Type::BOOL), (&identities, Type::TEXT)]).await?;

    rows.iter().map(read_object).collect()
}

fn read_object(row: &Row) -> Result<SchemaObject> {
    // Since version 17, this type's name is never quoted.
    let portable = |text: String| text.replace("\"json\"", "json");

    Ok(SchemaObject {
        kind: get(row, 0)?,
        name: portable(get(row, 1)?),
        parent: get::<Option<String>>(row, 2)?.map(portable),
        properties: portable(get(row, 3)?),
        probe: get(row, 4)?,
        statement: get(row, 5)?,
        relation: get::<Option<String>>(row, 6)?.map(portable),
        addresses: get(row, 7)?,
        removal: get(row, 8)?,
    })
}

/// Compares the source's objects with the target's. The parts of a missing object are not listed.
pub(super) async fn compare(
    wanted: &[SchemaObject],
    present: &[SchemaObject],
    target: &SqlSession,
) -> Result<Comparison> {
    let present_names: BTreeSet<&String> = present.iter().map(|object| &object.name).collect();
    let mut unmatched: BTreeMap<_, _> = present.iter().map(|object| (object.key(), object)).collect();
    let mut findings = Vec::new();

    for object in wanted {
        let problem = match unmatched.remove(&object.key()) {
            Some(other) => difference(object, other, target).await?,
            None if object.parent.as_ref().is_some_and(|parent| !present_names.contains(parent)) => None,
            None => Some(MISSING.to_owned()),
        };

        findings.extend(problem.map(|it| Finding { statement: object.statement.clone(), ..object.finding(it) }));
    }

    findings.extend(intrusions(wanted, &unmatched));

    let advisory = findings.extract_if(.., |finding| ADVISORY_KINDS.contains(&&*finding.kind));
    let mut notes: Vec<_> = advisory.map(|it| format!("{} {}: {}.", it.kind, it.name, it.problem)).collect();

    if present.iter().any(|object| object.kind == VIEW_ROWS) {
        notes.push("The target's materialized views have the rows of their last refresh there.".to_owned());
    }

    Ok(Comparison { findings, notes, ..Comparison::default() })
}

/// Selects the target's own objects that affect the application's tables.
fn intrusions(wanted: &[SchemaObject], extra: &BTreeMap<(&str, &str), &SchemaObject>) -> Vec<Finding> {
    let names: BTreeSet<&String> = wanted.iter().map(|object| &object.name).collect();

    let parts = extra.values().filter(|object| object.parent.as_ref().is_some_and(|parent| names.contains(parent)));
    let intrusive = parts.filter(|object| is_intrusive(object, |key| extra.contains_key(&key)));

    intrusive.map(|object| object.finding(INTRUSIVE)).collect()
}

/// Returns whether a part of a table may reject or change writes. `is_extra` selects what only the target has.
pub(super) fn is_intrusive<'a>(part: &'a SchemaObject, is_extra: impl Fn((&'a str, &'a str)) -> bool) -> bool {
    match &*part.kind {
        "column" => is_extra(("not null", &part.name)) && !is_extra(("default", &part.name)),
        kind => INTRUSIVE_KINDS.contains(&kind),
    }
}

/// Describes how two objects with the same key differ.
pub(super) async fn difference(
    wanted: &SchemaObject,
    present: &SchemaObject,
    target: &SqlSession,
) -> Result<Option<String>> {
    if wanted.properties != present.properties {
        let [wanted, present] = [wanted, present].map(|object| unquoted(&object.properties));
        return Ok(Some(format!("the source has `{wanted}`, and the target `{present}`")));
    }
    if wanted.probe == present.probe {
        return Ok(None);
    }

    let mut texts = Vec::new();
    for object in [wanted, present] {
        target.execute("SAVEPOINT probe").await?;
        texts.push(reprint(object, target).await);
        target.execute("ROLLBACK TO probe; RELEASE probe").await?;
    }

    Ok(match &texts[..] {
        [Ok(wanted), Ok(present)] if wanted == present => None,
        [_, Err(error)] if error.sqlstate() == INSUFFICIENT_PRIVILEGE || error.is_retriable() => {
            Some(format!("cannot be compared in the target: {error}"))
        }
        _ => Some("defined differently in the target".to_owned()),
    })
}

async fn reprint(object: &SchemaObject, target: &SqlSession) -> connect_sql::Result<Vec<String>> {
    // Unlike `execute`, a query accepts only one statement.
    for statement in &object.probe {
        target.query(statement, &[]).await?;
    }

    strings(target, TEMPORARY_DEFINITIONS).await
}
