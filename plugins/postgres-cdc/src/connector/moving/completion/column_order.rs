//! Gives a table the source's order of columns, which `SELECT *` and an `INSERT` without a column list depend on.
//!
//! PostgreSQL adds columns only at the end, so each misplaced column is replaced by a new one with its values. The table
//! keeps its OID, by which the sink recognizes it.

use super::super::objects::SchemaObject;

/// The parts that the statements restore.
const RESTORED_KINDS: [&str; 3] = ["not null", "default", "primary key"];

/// The parts that survive or follow from the others.
const IMPLIED_KINDS: [&str; 7] =
    ["table", "column", "column order", "generation expression", "index name", "not null name", "unlogged option"];

/// Takes a table with all its parts on each side. Returns `None` if the table has other columns, has partitions, or has
/// a part that would be lost and that `may_lose` does not select.
pub(super) fn statements(
    wanted: &[&SchemaObject],
    present: &[&SchemaObject],
    may_lose: impl Fn(&SchemaObject) -> bool,
) -> Option<String> {
    let table = present.iter().find(|it| it.kind == "table" && it.properties == "TABLE" && it.probe.is_empty())?;
    let columns = of_kind(present, "column");
    let moved = misplaced(&of_kind(wanted, "column"), &columns)?;

    let is_kept = |part: &SchemaObject| {
        let belongs_to = |columns: &[&SchemaObject]| columns.iter().any(|it| part.parent.as_ref() == Some(&it.name));
        let stays_with_column = belongs_to(&columns) && !belongs_to(&moved);

        stays_with_column || RESTORED_KINDS.contains(&&*part.kind) || IMPLIED_KINDS.contains(&&*part.kind)
    };
    if !present.iter().all(|part| is_kept(part) || may_lose(part)) {
        return None;
    }

    let alter = |clause: String| format!("ALTER TABLE {} {clause}", table.name);
    let name_of = |column: &SchemaObject| Some(column.name.strip_prefix(&table.name)?.strip_prefix('.')?.to_owned());

    // A foreign key or a view would prevent dropping the primary key, so it stays unless it names a moved column.
    let moved_names: Vec<String> = moved.iter().map(|column| name_of(column)).collect::<Option<_>>()?;
    let mut keys = of_kind(present, "primary key");
    keys.retain(|key| key.statement.iter().any(|sql| moved_names.iter().any(|name| sql.contains(name.as_str()))));

    let mut statements: Vec<String> = keys.iter().flat_map(|key| key.removal.clone()).collect();
    for column in moved.iter().filter(|column| is_generated(column)) {
        statements.push(alter(format!("DROP {}", name_of(column)?)));
    }

    // Each run of ordinary columns rewrites the table once. A generated column needs the values of those before it.
    for run in moved.chunk_by(|first, second| !is_generated(first) && !is_generated(second)) {
        if let Some(statement) = &run[0].statement {
            statements.push(statement.clone());
            continue;
        }

        let mut copies = Vec::new();
        let mut drops = Vec::new();
        for (index, column) in run.iter().enumerate() {
            let name = name_of(column)?;
            let old = format!("__connect_copy_column_{index}");

            statements.push(alter(format!("RENAME {name} TO {old}")));
            statements.push(alter(format!("ADD {name} {}", column.properties)));
            copies.push(format!("ALTER {name} TYPE {} USING {old}", column.properties));
            drops.push(format!("DROP {old}"));
        }
        statements.extend([copies, drops].map(|clauses| alter(clauses.join(", "))));
    }

    let restored = [of_kind(present, "not null"), of_kind(present, "default"), keys].concat();
    statements.extend(restored.iter().flat_map(|part| part.statement.clone()));
    Some(statements.join(";\n"))
}

/// Returns the columns that must move to the end, in their new order.
fn misplaced<'a>(wanted: &[&SchemaObject], present: &[&'a SchemaObject]) -> Option<Vec<&'a SchemaObject>> {
    let position = |column: &&SchemaObject| present.iter().position(|other| other.name == column.name);
    let positions: Vec<usize> = wanted.iter().map(position).collect::<Option<_>>()?;

    let stays = |index: &usize| *index == 0 || positions[index - 1] < positions[*index];
    let staying = (0..positions.len()).take_while(stays).count();

    (positions.len() == present.len()).then(|| positions[staying..].iter().map(|index| present[*index]).collect())
}

/// Only a generated column has a statement of its own.
fn is_generated(column: &SchemaObject) -> bool {
    column.statement.is_some()
}

fn of_kind<'a>(objects: &[&'a SchemaObject], kind: &str) -> Vec<&'a SchemaObject> {
    objects.iter().copied().filter(|object| object.kind == kind).collect()
}
