//! Formats the progress and the result of a verification.

use connect_rest_model::{DifferingRow, Verification, VerifiedTable};

use crate::format::{count, plural, shell_word};
use crate::{Line, Style, Table, view};

pub(super) fn progress(status: &Verification) -> Option<String> {
    let activity = status.activity.as_ref()?;

    Some(match status.tables.iter().position(|table| table.outcome == VerifiedTable::PENDING) {
        Some(done) => format!("Table {} of {}, {activity}", done + 1, status.tables.len()),
        None => activity.clone(),
    })
}

pub(super) fn lines(result: &Verification) -> Vec<Line> {
    let mut tables: Vec<&VerifiedTable> = result.tables.iter().collect();
    tables.sort_by_key(|table| table.outcome == VerifiedTable::EQUAL);

    let mut grid = Table::new(&["TABLE", "RESULT", "ROWS", "MISSING", "EXTRA", "CHANGED"]).align_right(&[2, 3, 4, 5]);
    for table in &tables {
        let style = if table.outcome == VerifiedTable::EQUAL { Style::Plain } else { Style::Yellow };
        let number = |number| view::or_absent((table.outcome != VerifiedTable::SKIPPED).then(|| count(number)));
        let numbers = [table.rows, table.missing, table.extra, table.changed].map(number).map(Line::from);

        grid.row(
            [Line::new().plain(&table.name), Line::new().styled(style, &table.outcome)].into_iter().chain(numbers),
        );
    }

    let mut lines = grid.lines();
    for table in tables {
        let details = details(table);
        if !details.is_empty() {
            lines.extend([Line::new(), Line::new().styled(Style::Bold, format!("{}:", table.name))]);
            lines.extend(details.iter().map(|detail| Line::from(format!("  {detail}"))));
        }
    }

    lines.push(Line::new());
    lines
}

fn details(table: &VerifiedTable) -> Vec<String> {
    let mut details = Vec::from_iter(table.reason.iter().map(|reason| format!("Cannot be compared: {reason}")));
    details.extend(table.examples.iter().map(example));

    for (label, columns) in [
        ("that differ", &table.changed_columns),
        ("that are missing or have another type", &table.mismatched_columns),
        ("not compared", &table.ignored_columns),
    ] {
        if !columns.is_empty() {
            details.push(format!("Columns {label}: {}", columns.join(", ")));
        }
    }
    if table.partial {
        details.push(format!("More rows may differ than were counted. The target has {}.", count(table.target_rows)));
    }
    if table.busy > 0 {
        let rows = plural(table.busy as usize, "row");
        details.push(format!("{rows} kept changing on both sides, so only the constant columns were compared."));
    }

    details
}

fn example(row: &DifferingRow) -> String {
    let cells = row.key.iter().map(|(column, text)| format!("{column}={}", text.as_deref().unwrap_or("NULL")));

    format!("{}: {}", row.difference, cells.collect::<Vec<_>>().join(", "))
}

pub(super) fn conclusion(result: &Verification, name: &str, was_repaired: bool) -> String {
    let tables = |outcome: &str| result.tables.iter().filter(|table| table.outcome == outcome).count();

    match (tables(VerifiedTable::DIFFERS), tables(VerifiedTable::SKIPPED)) {
        (0, 0) => format!("The copy of {} is equal.", plural(result.tables.len(), "table")),
        (0, skipped) => format!("{} could not be compared.", plural(skipped, "table")),
        (differing, _) if was_repaired => format!(
            "The copy of {} still differs. Check the types of the columns, the target's triggers, and the connectors' \
             settings for deletes and conversions. A table without a key also needs provide.table.definitions=true. \
             For generated columns, check the target's functions, collations and locale.",
            plural(differing, "table")
        ),
        (differing, _) => format!(
            "The copy of {} differs. To repair it: connect-node verify {} --repair",
            plural(differing, "table"),
            shell_word(name)
        ),
    }
}
