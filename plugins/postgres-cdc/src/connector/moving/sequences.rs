//! Copies the values of sequences, without ever setting back one that the target has used.

use std::collections::BTreeMap;

use connect_api::Result;
use tokio::try_join;
use tokio_postgres::types::Type;

use super::LOCAL_SETTINGS;
use super::relations::{self, Relations};
use crate::connector::session::{SqlSession, get};

const SEQUENCES_PER_QUERY: usize = 100;

/// `setval` keeps its lock until the transaction ends.
const SEQUENCES_PER_TRANSACTION: usize = 1000;

const SET_VALUES: &str =
    "SELECT setval(name::regclass, value, is_called) FROM unnest($1, $2, $3) s (name, value, is_called)";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SequenceState {
    value: i64,
    is_called: bool,
    start: i64,
    increment: i64,
}

impl SequenceState {
    /// Returns the next value, regardless of the sequence's limits.
    pub fn next(self) -> i128 {
        i128::from(self.value) + i128::from(self.is_called) * i128::from(self.increment)
    }

    fn should_follow(self, source: SequenceState) -> bool {
        let is_unused = !self.is_called && self.value == self.start;
        let lag = (source.next() - self.next()) * i128::from(self.increment.signum());

        lag > 0 || (is_unused && lag < 0)
    }
}

/// Reads the sequences themselves, because `pg_sequences` has no value for one that has been set but not called.
pub(super) async fn read(session: &SqlSession, relations: &Relations) -> Result<BTreeMap<String, SequenceState>> {
    let select = |name: &String| {
        format!(
            "SELECT seqrelid::regclass::text, last_value, is_called, seqstart, seqincrement \
             FROM {name} s JOIN pg_sequence ON seqrelid = s.tableoid"
        )
    };

    let sequences = relations.iter().filter(|(_, relation)| relation.is_sequence && relation.is_readable);
    let queries: Vec<String> = sequences.map(|(name, _)| select(name)).collect();
    let mut states = BTreeMap::new();

    for queries in queries.chunks(SEQUENCES_PER_QUERY) {
        // The rollback releases the locks, of which a server has only a few thousand.
        session.execute("SAVEPOINT sequences").await?;
        let rows = session.query(&queries.join(" UNION ALL "), &[]).await?;
        session.execute("ROLLBACK TO sequences; RELEASE sequences").await?;

        for row in &rows {
            let state = SequenceState {
                value: get(row, 1)?,
                is_called: get(row, 2)?,
                start: get(row, 3)?,
                increment: get(row, 4)?,
            };
            states.insert(get(row, 0)?, state);
        }
    }

    Ok(states)
}

/// Returns the number of sequences that have changed. It commits the target's transaction, and begins another.
pub(super) async fn copy(source: &SqlSession, target: &SqlSession) -> Result<usize> {
    let (in_source, in_target) = try_join!(relations::list(source), relations::list(target))?;
    let (mut wanted, present) = try_join!(read(source, &in_source), read(target, &in_target))?;

    wanted.retain(|name, state| present.get(name).is_some_and(|present| present.should_follow(*state)));
    let changes = Vec::from_iter(wanted);

    for batch in changes.chunks(SEQUENCES_PER_TRANSACTION) {
        let names: Vec<&String> = batch.iter().map(|(name, _)| name).collect();
        let values: Vec<i64> = batch.iter().map(|(_, state)| state.value).collect();
        let flags: Vec<bool> = batch.iter().map(|(_, state)| state.is_called).collect();

        target
            .query(SET_VALUES, &[(&names, Type::TEXT_ARRAY), (&values, Type::INT8_ARRAY), (&flags, Type::BOOL_ARRAY)])
            .await?;
        target.execute("SET LOCAL synchronous_commit = on; COMMIT; BEGIN").await?;
        target.execute(LOCAL_SETTINGS).await?;
    }
    Ok(changes.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unused_sequence_is_set_back() {
        for (increment, target, source, follows) in [
            (1, (10, false), (10, true), true),
            (1, (10, false), (10, false), false),
            (1, (10, false), (3, true), true),
            (1, (12, true), (11, true), false),
            (1, (500, false), (11, true), false),
            (1, (12, true), (i64::MAX, true), true),
            (-1, (5, true), (4, true), true),
            (-1, (4, true), (5, true), false),
        ] {
            let state = |(value, is_called)| SequenceState { value, is_called, start: 10, increment };

            assert_eq!(state(target).should_follow(state(source)), follows, "{target:?} and {source:?}");
        }
    }
}
