//! Encodes and decodes [notices](Notice).
//!
//! A notice is a tombstone for a non-existent member, `worker-<incarnation> notice`, which older versions and Java
//! workers ignore. Its header `notice` lists the number, the duration, the config topic position and the status
//! positions, separated by commas.

use std::collections::BTreeMap;

use super::config_records::{ConfigRecord, WORKER};
use super::config_writes;
use connect_backend::ConsumerRecord;
use connect_cluster::{Incarnation, Notice};

const KEY_SUFFIX: &str = " notice";
const HEADER: &str = "notice";

/// Returns the record of a notice, to be written with a plain append.
pub fn notice_record(notice: &Notice) -> ConfigRecord {
    let tombstone = config_writes::member_tombstone(&format!("{}{KEY_SUFFIX}", notice.from));

    tombstone.with_header(HEADER, header_of(notice).into())
}

fn header_of(notice: &Notice) -> String {
    let mut fields = vec![notice.number.to_string(), notice.duration_ms.to_string(), notice.config.to_string()];
    fields.extend(notice.status.iter().map(ToString::to_string));

    fields.join(",")
}

/// Returns the notice that the record carries, if any.
pub(super) fn notice_in(record: &ConsumerRecord) -> Option<Notice> {
    let (_, header) = record.headers.iter().find(|(name, _)| name == HEADER)?;

    parse(record.key.as_deref()?, header.as_ref()?)
}

fn parse(key: &[u8], header: &[u8]) -> Option<Notice> {
    let from = str::from_utf8(key).ok()?.strip_prefix(WORKER)?.strip_suffix(KEY_SUFFIX)?;
    let mut fields = str::from_utf8(header).ok()?.split(',');

    Some(Notice {
        from: Incarnation(from.parse().ok()?),
        number: fields.next()?.parse().ok()?,
        duration_ms: fields.next()?.parse().ok()?,
        config: fields.next()?.parse().ok()?,
        status: fields.map(|position| position.parse().ok()).collect::<Option<_>>()?,
    })
}

/// Each writer's notice with the highest number. A delayed notice can follow that one in the log.
#[derive(Default)]
pub(super) struct NewestNotices(BTreeMap<Incarnation, Notice>);

impl NewestNotices {
    pub(super) fn add(&mut self, notice: Notice) {
        if self.0.get(&notice.from).is_none_or(|newest| newest.number < notice.number) {
            self.0.insert(notice.from, notice);
        }
    }

    pub(super) fn to_vec(&self) -> Vec<Notice> {
        self.0.values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notice_is_a_tombstone_with_a_header() {
        let notice = Notice { from: Incarnation(17), number: 3, duration_ms: 12_000, config: 40, status: vec![0, 9] };
        let record = notice_record(&notice);

        assert_eq!((&record.key()[..], record.value()), (&b"worker-17 notice"[..], None));
        assert_eq!(header_of(&notice), "3,12000,40,0,9");
        assert_eq!(parse(b"worker-17 notice", b"3,12000,40,0,9"), Some(notice));
    }

    #[test]
    fn delayed_notice_does_not_replace_newer_one() {
        let notice =
            |from, number| Notice { from: Incarnation(from), number, duration_ms: 1, config: 0, status: vec![] };
        let mut notices = NewestNotices::default();

        for (from, number) in [(1, 1), (1, 3), (2, 1), (1, 2)] {
            notices.add(notice(from, number));
        }

        assert_eq!(notices.to_vec(), [notice(1, 3), notice(2, 1)]);
    }

    #[test]
    fn malformed_notice_is_ignored() {
        assert_eq!(parse(b"worker-17 lives", b"3,12000,40"), None);

        for header in [&b""[..], b"3,12000", b"3,-1,40", b"3,12000,40,x", b"\xff"] {
            assert_eq!(parse(b"worker-17 notice", header), None);
        }
    }
}
