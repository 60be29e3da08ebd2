//! Copies records of the config topic to the history topic, in case their entries have been lost.

use std::sync::Arc;

use connect_storage::ClusterState;
use connect_storage::change::Change;
use connect_storage::cluster_state::WithOffset;
use connect_storage::records::non_null_settings;

use crate::entry::COPY_ACTION;
use crate::{Config, Entry, Version, next_change};

/// The maximum number of deletions that are copied at once, so that they do not displace queued entries.
const DELETIONS_MAX: usize = 1000;

/// Returns the offset of a connector's record or tombstone.
pub fn last_record_offset(state: &ClusterState, connector: &str) -> Option<i64> {
    let current = state.connector(connector).map(|entry| entry.offset);
    current.or_else(|| state.deletion(connector).map(|deletion| deletion.offset))
}

/// Returns a copy of the record or tombstone that a change is about to replace. Takes the same arguments as
/// [`next_change`]. `mask` returns the configuration to store, if there is one.
pub fn copy_of_last_record(
    state: &ClusterState,
    connector: &str,
    request: &Change,
    recorded_version: u64,
    mask: &dyn Fn(&Config) -> Option<Config>,
) -> Option<Entry> {
    // The copy has the time of the next change, so it follows the earlier entries even if the record's time is wrong.
    let (replaced, next) = next_change(state, connector, request, recorded_version);
    let Some(current) = state.connector(connector) else {
        return Some(Entry { time: next.time, ..copy_of_deletion(connector, state.deletion(connector)?) });
    };
    let config = mask(&non_null_settings(&current.config));
    let before = replaced.map(|change| Version { offset: current.offset, change, config });
    Some(Entry { before, ..empty_copy(connector, next.time) })
}

/// Returns copies of the first tombstones from `offset` on, and the offset at which to continue. Unlike other records,
/// a tombstone disappears from the config topic without being replaced.
pub(crate) fn copies_of_deletions(state: &ClusterState, offset: i64) -> (Vec<Entry>, i64) {
    let mut deletions: Vec<_> =
        state.deletions().filter(|(_, deletion)| deletion.offset >= offset && !deletion.value.is_outside).collect();
    deletions.sort_unstable_by_key(|(_, deletion)| deletion.offset);
    let next_offset = deletions.get(DELETIONS_MAX).map_or(state.next_offset(), |(_, deletion)| deletion.offset);
    deletions.truncate(DELETIONS_MAX);
    (deletions.into_iter().map(|(connector, deletion)| copy_of_deletion(connector, deletion)).collect(), next_offset)
}

fn copy_of_deletion(connector: &str, WithOffset { value, offset }: &WithOffset<Arc<Change>>) -> Entry {
    let deletion = Version { offset: *offset, change: Change::clone(value), config: None };
    Entry { deletion: Some(deletion), ..empty_copy(connector, value.time) }
}

fn empty_copy(connector: &str, time: i64) -> Entry {
    Entry { time, connector: connector.to_owned(), action: COPY_ACTION.to_owned(), ..Entry::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::versions::tests::{deleted, written};

    fn change(time: i64) -> Change {
        Change { version: 1, time, user: Some("ops".into()), ..Change::default() }
    }

    /// Workers of other versions read this format, so it must not change.
    #[test]
    fn format_is_stable() {
        let copy = |state: &ClusterState| {
            copy_of_last_record(state, "a", &change(9), 0, &|config| Some(config.clone())).map(|copy| copy.encode())
        };
        assert_eq!(copy(&ClusterState::default()), None);
        let state = written(ClusterState::default(), "a", "p", &change(5));
        let expected = concat!(
            r#"{"v":1,"id":0,"time":9,"connector":"a","action":"copy","#,
            r#""before":{"offset":0,"change":{"version":1,"time":5,"user":"ops"},"config":{"x":"p"}}}"#
        );
        assert_eq!(copy(&state).unwrap(), expected);
        let expected = concat!(
            r#"{"v":1,"id":0,"time":9,"connector":"a","action":"copy","#,
            r#""deletion":{"offset":1,"change":{"version":1,"time":7,"user":"ops"}}}"#
        );
        assert_eq!(copy(&deleted(state, "a", &change(7))).unwrap(), expected);
    }

    #[test]
    fn each_deletion_is_copied_once() {
        let delete = |state, number: usize| deleted(state, &format!("c{number}"), &change(5));
        let state = (0..DELETIONS_MAX + 2).fold(ClusterState::default(), delete);
        let (first, offset) = copies_of_deletions(&state, 0);
        let (second, offset) = copies_of_deletions(&state, offset);
        assert_eq!((first.len(), second.len(), &*second[1].connector), (DELETIONS_MAX, 2, "c1001"));
        assert_eq!(copies_of_deletions(&state, offset).0, []);
    }
}
