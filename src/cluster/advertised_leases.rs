//! Computes how long a worker may still be running a unit after another worker has taken the unit over.
//!
//! Each member advertises a lease duration in its record (see `lease_tuning`) and never exceeds it (see `own_lease`).
//! Before taking over a unit from an ended incarnation, a worker waits for the last duration that the incarnation
//! advertised, instead of the full fence timeout.
//!
//! # Why the advertised duration is enough
//!
//! A worker stops all units when it reads the record that ends its incarnation. A holder that is still running has
//! therefore read only member records that precede this *end record*. The new holder has read the end record, so it has
//! seen all of them. There are three cases:
//!
//! 1. The old holder has read its own last member record. Its lease lasts at most the duration in that record, measured
//!    from an end offset request sent before the new claim became visible.
//! 2. The old holder has not read that record. It still stays within that duration, because a worker applies a shorter
//!    duration as soon as it writes the record. There are two exceptions: a delayed record with a shorter duration may
//!    be stored after a newer record, and a sleeping task runner may not have seen its shortened deadline yet. Both
//!    effects end one fence timeout after the record, so the new holder also waits until then.
//! 3. Compaction removed the end record, because a delayed record of the same incarnation was stored after it. The old
//!    holder then never learns that it was evicted, while other workers may have seen only the end record. The wait of
//!    those workers is still long enough: if the old holder advertises a longer duration after the end record, it uses
//!    that duration only once the other workers have had time to read it.
//!
//! # When the full fence timeout applies
//!
//! * This worker has not read the end record.
//! * This worker was lagging when it read the end record, so compaction may have removed a record with a longer
//!   duration.
//! * This worker is lagging now.
//! * The holder had already read the end record when it wrote its claim. A delayed record made it a member again, and
//!   may have advertised a longer duration.
//!
//! # When the wait starts
//!
//! The wait starts when the new claim is read, not when the end record is read. A holder that reads the config topic
//! from a stale leader (a broker that no longer leads the partition) never sees the end record, but it does see the
//! claim in the status topic.

use std::collections::BTreeMap;

use super::member::{Incarnation, Member, Millis, OwnershipFields};

/// How long the advertised duration of an ended incarnation is kept. Its units are claimed within seconds, unless a
/// rebalance delay is configured.
const RETENTION_MS: u64 = 60_000;

/// The lease information in an incarnation's last member record.
#[derive(Debug, Clone, Copy)]
struct AdvertisedLease {
    lease_ms: Option<u64>,
    /// When this worker first read this duration.
    since: Millis,
    /// The offset of the record that ended the incarnation, and when it was read.
    end: Option<(i64, Millis)>,
}

/// The advertised lease durations of current and recent members.
#[derive(Default)]
pub(super) struct AdvertisedLeases(BTreeMap<Incarnation, AdvertisedLease>);

impl AdvertisedLeases {
    /// Updates the durations after the config topic record at `offset` changed the members. `is_complete` means that
    /// compaction cannot have removed an earlier record before this worker read it.
    pub(super) fn update(&mut self, members: &[Member], offset: i64, is_complete: bool, now: Millis) {
        for Member { incarnation, lease_ms, .. } in members {
            let latest = AdvertisedLease { lease_ms: *lease_ms, since: now, end: None };
            let known = self.0.entry(*incarnation).or_insert(latest);
            if known.lease_ms != latest.lease_ms {
                *known = latest;
            }
            known.end = None;
        }
        for (id, lease) in &mut self.0 {
            if lease.end.is_none() && members.iter().all(|member| member.incarnation != *id) {
                lease.end = Some((offset, now));
                lease.lease_ms = lease.lease_ms.filter(|_| is_complete);
            }
        }
        self.0.retain(|_, lease| lease.end.is_none_or(|(_, at)| now.since(at) < RETENTION_MS));
    }

    /// Returns the time until which a unit may keep running under a claim that has just been replaced. `fence_wait_ms`
    /// is [`wait_ms`] of the fence timeout, and thus the longest wait.
    pub(super) fn runs_until(&self, replaced: &OwnershipFields, now: Millis, fence_wait_ms: u64) -> Millis {
        let longest = now.plus(fence_wait_ms);
        match self.0.get(&replaced.incarnation) {
            Some(AdvertisedLease { lease_ms: Some(lease_ms), since, end: Some((end, _)) })
                if replaced.config_offset < *end =>
            {
                let advertised_until = now.plus(wait_ms(*lease_ms));
                advertised_until.max(since.plus(fence_wait_ms)).min(longest)
            }
            _ => longest,
        }
    }
}

/// Returns how long to wait for another worker's lease of `lease_ms` to expire. Adds 5% for clock rate differences and
/// 50 ms for the time that a lease check takes.
pub(super) fn wait_ms(lease_ms: u64) -> u64 {
    lease_ms.saturating_add(lease_ms.div_ceil(20)).saturating_add(50)
}

#[cfg(test)]
mod tests {
    use super::super::member::NO_SET;
    use super::*;

    const FENCE_WAIT: u64 = 1100;
    const INCARNATION: i64 = 7;

    fn member(lease_ms: Option<u64>) -> Member {
        Member { lease_ms, ..Member::for_tests("other", INCARNATION) }
    }

    /// Returns the wait for a claim that is replaced at `now`, and whose writer had read the config topic up to offset
    /// `config_offset`.
    fn takeover_wait(leases: &AdvertisedLeases, config_offset: i64, now: u64) -> u64 {
        let incarnation = Incarnation(INCARNATION);
        let claim = OwnershipFields {
            incarnation,
            claim: 1,
            held: true,
            config_offset,
            task_set: NO_SET,
            worker: 0,
            home_worker: None,
        };
        leases.runs_until(&claim, Millis(now), FENCE_WAIT).since(Millis(now))
    }

    /// Applies the member records two seconds apart, at offsets 10, 11 and so on. `None` is a tombstone, and `Some`
    /// holds the record's `lease_ms`.
    fn leases_after(records: &[Option<Option<u64>>]) -> AdvertisedLeases {
        let mut leases = AdvertisedLeases::default();
        for (number, record) in (0..).zip(records) {
            let members: Vec<Member> = record.iter().map(|lease_ms| member(*lease_ms)).collect();
            leases.update(&members, 10 + number as i64, true, Millis(2000 * number));
        }
        leases
    }

    #[test]
    fn takeover_waits_for_advertised_duration() {
        type Case<'a> = (&'a [Option<Option<u64>>], u64, &'a str);
        let short = Some(Some(500));
        let cases: [Case; 7] = [
            (&[short, None], 575, "the advertised duration applies"),
            (&[short, Some(Some(1000)), None], FENCE_WAIT, "the duration was increased"),
            (&[Some(Some(1000)), short, None], 575, "the duration was decreased"),
            (&[Some(None), None], FENCE_WAIT, "the holder's record has no duration"),
            (&[Some(Some(9000)), None], FENCE_WAIT, "no lease lasts longer than the fence timeout"),
            (&[short], FENCE_WAIT, "a live member may increase its duration before this worker reads the change"),
            (&[], FENCE_WAIT, "the incarnation is unknown"),
        ];
        for (records, expected, what) in cases {
            assert_eq!(takeover_wait(&leases_after(records), 9, 4000), expected, "{what}");
        }
    }

    #[test]
    fn recently_shortened_lease_extends_takeover_wait() {
        let mut leases = leases_after(&[Some(Some(1000))]);
        leases.update(&[member(Some(500))], 11, true, Millis(2000));
        leases.update(&[], 12, true, Millis(2100));
        assert_eq!(
            takeover_wait(&leases, 9, 2200),
            FENCE_WAIT - 200,
            "the holder may still be using its previous duration"
        );
        assert_eq!(takeover_wait(&leases, 9, 3000), 575);
    }

    #[test]
    fn lagging_reader_ignores_advertised_duration() {
        let mut leases = leases_after(&[Some(Some(500))]);
        leases.update(&[], 12, false, Millis(4000));
        assert_eq!(takeover_wait(&leases, 9, 4000), FENCE_WAIT);
        leases.update(&[], 13, true, Millis(5000));
        assert_eq!(takeover_wait(&leases, 9, 5000), FENCE_WAIT, "later records do not restore the duration");
    }

    #[test]
    fn claim_written_after_incarnation_ended_gets_full_wait() {
        let leases = leases_after(&[Some(Some(500)), None]);
        assert_eq!((takeover_wait(&leases, 10, 4000), takeover_wait(&leases, 11, 4000)), (575, FENCE_WAIT));
        let rejoined = leases_after(&[Some(Some(500)), None, Some(Some(500)), None]);
        assert_eq!(
            (takeover_wait(&rejoined, 12, 8000), takeover_wait(&rejoined, 13, 8000)),
            (575, FENCE_WAIT),
            "the latest end record applies"
        );
    }

    #[test]
    fn ended_incarnations_expire() {
        let mut leases = leases_after(&[Some(Some(500)), None]);
        leases.update(&[], 12, true, Millis(2000 + RETENTION_MS - 1));
        assert_eq!(leases.0.len(), 1);
        leases.update(&[], 13, true, Millis(2000 + RETENTION_MS));
        assert_eq!(leases.0.len(), 0);
    }
}
