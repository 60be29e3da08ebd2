//! Describes the progress of initial and incremental snapshots.

use connect_api::Condition;

use super::offset::IncrementalProgress;

/// How far a snapshot of whole tables has come.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct SnapshotProgress {
    pub tables_done: usize,
    pub table_count: usize,
    pub rows_read: u64,
    /// The server's estimate of the rows in all tables. It is 0 if they have never been analyzed.
    pub estimated_rows: u64,
}

impl SnapshotProgress {
    /// Returns the condition for a snapshot that is reading `table`. Its progress is in rows if there is an estimate,
    /// and otherwise in tables.
    pub fn condition(&self, table: Option<&str>) -> Condition {
        let SnapshotProgress { tables_done, table_count, rows_read, estimated_rows } = *self;

        let total_rows = estimated_rows.max(rows_read);
        let of_total = if estimated_rows == 0 { String::new() } else { format!(" of about {total_rows}") };
        let reading = table.map(|table| format!(", reading {table}")).unwrap_or_default();
        let condition = Condition::info(format!(
            "snapshot: {rows_read}{of_total} rows and {tables_done} of {table_count} tables done{reading}"
        ));

        match estimated_rows {
            0 => condition.with_progress(tables_done as u64, table_count as u64),
            _ => condition.with_progress(rows_read, total_rows),
        }
    }
}

/// Counts the tables and rows of an incremental snapshot. Offsets hold only the remaining tables, so the count starts
/// again with each connection.
#[derive(Debug, Default)]
pub(super) struct IncrementalCount {
    tables_done: usize,
    rows_read: u64,
    /// The rows of the current table.
    pub table_rows: u64,
}

impl IncrementalCount {
    pub fn add_chunk(&mut self, rows: usize, is_last_of_table: bool) {
        self.rows_read += rows as u64;
        self.table_rows += rows as u64;
        self.tables_done += usize::from(is_last_of_table);
    }

    /// Returns the condition for a snapshot in progress. `failure` is the reason why its chunks are being retried.
    pub fn condition(&self, progress: &IncrementalProgress, failure: Option<&str>) -> Option<Condition> {
        let (table, tables_left) = progress.remaining()?;
        let IncrementalCount { tables_done, rows_read, .. } = *self;
        let table_count = tables_done + tables_left;

        let done = format!("{rows_read} rows and {tables_done} of {table_count} tables done");
        let condition = match failure {
            _ if progress.is_paused() => Condition::info(format!("incremental snapshot: {done}, paused at {table}")),
            Some(reason) => Condition::blocked(format!(
                "the incremental snapshot of {table} keeps failing: {reason}. Fix the cause, or send stop-snapshot"
            )),
            None => Condition::info(format!("incremental snapshot: {done}, reading {table}")),
        };
        Some(condition.with_progress(tables_done as u64, table_count as u64))
    }
}

#[cfg(test)]
mod tests {
    use connect_api::Severity;

    use super::super::offset::RequestedTable;
    use super::*;

    #[test]
    fn progress_is_in_rows_if_there_is_an_estimate() {
        let progress = SnapshotProgress { tables_done: 1, table_count: 3, rows_read: 50, estimated_rows: 200 };
        let condition = progress.condition(Some("public.orders"));

        assert_eq!(condition.message, "snapshot: 50 of about 200 rows and 1 of 3 tables done, reading public.orders");
        assert_eq!(condition.progress, Some((50, 200)));
        assert_eq!(SnapshotProgress { estimated_rows: 20, ..progress }.condition(None).progress, Some((50, 50)));
        assert_eq!(SnapshotProgress { estimated_rows: 0, ..progress }.condition(None).progress, Some((1, 3)));
    }

    #[test]
    fn incremental_snapshot_is_shown_until_its_last_table_is_done() {
        let table = |name: &str| RequestedTable { table: name.into(), condition: None, surrogate: None, signal: None };
        let (mut count, mut progress) = (IncrementalCount::default(), IncrementalProgress::default());
        progress.add(vec![table("a.b"), table("a.c")], "1");

        count.add_chunk(7, true);
        progress.advance_to_next_table();

        let reading = count.condition(&progress, None).unwrap();
        assert_eq!(reading.message, "incremental snapshot: 7 rows and 1 of 2 tables done, reading a.c");
        assert_eq!(count.condition(&progress, Some("disk full")).unwrap().severity, Severity::Blocked);

        progress.advance_to_next_table();
        assert_eq!(count.condition(&progress, None), None);
    }
}
