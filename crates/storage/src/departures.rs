//! Encodes and folds the records that say which former members may still be running units. See
//! [`connect_cluster::Departures`].
//!
//! A *horizon record* is a tombstone for a non-existent member, `worker-<position> horizon`. A member record or
//! tombstone confirms departures with the header `ended`. Java workers ignore both.

use std::sync::Arc;

use super::cluster_state::{ClusterState, Inner, MemberEntry};
use super::config_records::ConfigRecord;
use super::config_writes;
use connect_backend::ConsumerRecord;
use connect_cluster::{Departure, Departures, Horizon, Incarnation};

/// Lists incarnations that run no units any more, separated by commas.
const ENDED_HEADER: &str = "ended";

const HORIZON_SUFFIX: &str = " horizon";

impl ClusterState {
    pub fn departures(&self) -> &Arc<Departures> {
        &self.inner.departures
    }
}

/// Returns a horizon record, to be written with a plain append.
pub fn horizon_record(Horizon { position }: Horizon) -> ConfigRecord {
    config_writes::member_tombstone(&format!("{position}{HORIZON_SUFFIX}"))
}

/// Makes a member record or tombstone confirm the departure of these incarnations.
pub fn confirming(record: ConfigRecord, ended: &[Incarnation]) -> ConfigRecord {
    if ended.is_empty() {
        return record;
    }

    let ended: Vec<String> = ended.iter().map(ToString::to_string).collect();

    record.with_header(ENDED_HEADER, ended.join(",").into())
}

/// Applies a record with the key `worker-<id>`, after it has replaced `previous` among the members.
pub(super) fn apply(state: &mut Inner, id: &str, previous: Option<&MemberEntry>, source: &ConsumerRecord) {
    let current = state.members.get(id).map(|member| member.incarnation());

    if let Some(previous) = previous.filter(|previous| Some(previous.incarnation()) != current) {
        Arc::make_mut(&mut state.departures).add(Departure {
            incarnation: previous.incarnation(),
            offset: source.offset,
            extension_ms: previous.record.extension_ms,
            isolation_ms: previous.record.isolation_ms,
            address: previous.record.address(),
        });
    }

    for incarnation in confirmed_by(source) {
        Arc::make_mut(&mut state.departures).confirm(incarnation);
    }

    if let Some(horizon) = parse_horizon(id) {
        Arc::make_mut(&mut state.departures).apply_horizon(horizon, source.offset);
    }
}

fn confirmed_by(record: &ConsumerRecord) -> impl Iterator<Item = Incarnation> {
    let header = record.headers.iter().find(|(name, _)| name == ENDED_HEADER);
    let list = header.and_then(|(_, value)| str::from_utf8(value.as_ref()?).ok()).unwrap_or_default();

    list.split(',').filter_map(|incarnation| incarnation.parse().ok()).map(Incarnation)
}

fn parse_horizon(id: &str) -> Option<Horizon> {
    Some(Horizon { position: id.strip_suffix(HORIZON_SUFFIX)?.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config_writes::{member_joined, member_tombstone};
    use crate::fold::fold_pending;
    use crate::tests::member;

    fn unconfirmed(records: &[ConfigRecord]) -> Vec<i64> {
        let encoded = records.iter().map(|record| record.encode("configs"));
        let state = encoded.fold(ClusterState::default(), |state, record| fold_pending(state, &record));

        state.departures().unconfirmed().iter().map(|departure| departure.incarnation.0).collect()
    }

    #[test]
    fn eviction_is_unconfirmed_until_horizon_passes_it() {
        let horizon = |position| horizon_record(Horizon { position });
        let records = [member_joined("a", member(1)), member_tombstone("a"), horizon(1), horizon(2)];

        assert_eq!(unconfirmed(&records[..3]), [0]);
        assert_eq!(unconfirmed(&records), [0; 0]);
    }

    #[test]
    fn header_confirms_only_the_incarnations_that_it_names() {
        let joined = member_joined("a", member(1));
        let restarted = confirming(joined.clone(), &[Incarnation(0)]);
        let left = |incarnation| confirming(member_tombstone("a"), &[Incarnation(incarnation)]);

        assert_eq!(unconfirmed(&[joined.clone(), joined.clone()]), [0]);
        assert_eq!(unconfirmed(&[joined.clone(), restarted.clone(), left(1)]), [0; 0]);
        assert_eq!(unconfirmed(&[joined, restarted, left(0)]), [1], "a late tombstone evicts the next incarnation");
    }
}
