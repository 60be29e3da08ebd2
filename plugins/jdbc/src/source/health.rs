//! Decides what a source task reports about tables that it does not read.

use connect_api::Condition;

use super::definition::TRANSACTION_WAIT_MAX_MS;

/// Why a reader does not read its table although the server responds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// The table is skipped for this reason, and may be irrelevant to the user.
    Skipped(String),
    /// The table is skipped for this reason, although it is listed by name or has been read before.
    Lost(String),
    /// New rows have waited too long for a transaction that has written to this input.
    OpenTransaction(String),
}

/// Returns the condition for a task with these obstacles, one per reader. `others_read` says whether another task can
/// read a table.
pub(super) fn obstacle_condition<'a>(
    readers: impl Iterator<Item = Option<&'a Obstacle>>,
    others_read: bool,
) -> Option<Condition> {
    let (mut first_skipped, mut skipped_count, mut reads_a_table) = (None, 0, others_read);

    for obstacle in readers {
        match obstacle {
            None => reads_a_table = true,
            Some(Obstacle::Lost(reason)) => return Some(Condition::blocked(reason)),
            Some(Obstacle::OpenTransaction(input)) => {
                return Some(Condition::blocked(format!(
                    "new rows of {input} have waited for an open transaction for longer than \
                     {TRANSACTION_WAIT_MAX_MS}. If it was abandoned, end its session with pg_terminate_backend or KILL"
                )));
            }
            Some(Obstacle::Skipped(reason)) => {
                first_skipped.get_or_insert(reason);
                skipped_count += 1;
            }
        }
    }

    let reason = first_skipped?;
    Some(match (reads_a_table, skipped_count) {
        (false, _) => Condition::blocked(format!("the connector can read none of its tables; {reason}")),
        (true, 1) => Condition::info(format!("skipping {reason}")),
        (true, count) => Condition::info(format!("skipping {count} tables, such as {reason}")),
    })
}

#[cfg(test)]
mod tests {
    use connect_api::Severity;

    use super::*;

    #[test]
    fn skipped_table_blocks_only_if_it_matters_or_nothing_else_is_read() {
        let (skipped, lost) = (Obstacle::Skipped("table a: denied".into()), Obstacle::Lost("table b: denied".into()));
        let severity = |readers: &[Option<&Obstacle>]| {
            obstacle_condition(readers.iter().copied(), false).map(|found| found.severity)
        };

        assert_eq!(severity(&[None, None]), None);
        assert_eq!(severity(&[None, Some(&skipped)]), Some(Severity::Info));
        assert_eq!(severity(&[Some(&skipped), Some(&skipped)]), Some(Severity::Blocked));
        assert_eq!(severity(&[None, Some(&skipped), Some(&lost)]), Some(Severity::Blocked));
    }
}
