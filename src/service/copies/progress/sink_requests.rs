//! Decides what becomes of a sink's [request for a copy](connect_api::TableReporter::want_copy).

use connect_api::tables::WANTED_COPY_PREFIX;
use serde::{Deserialize, Serialize};

const MINUTE_MS: i64 = 60_000;

/// The minutes from a table's last copy to its next one, by the number of copies so far.
const BACKOFF_MINUTES: [i64; 8] = [0, 0, 0, 1, 4, 15, 60, 240];

/// The count starts over after this time without a copy.
const BACKOFF_RESET_MS: i64 = 24 * 60 * MINUTE_MS;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SinkRequest {
    /// `TOPIC:TABLE`.
    pub key: String,
    pub id: String,
}

impl SinkRequest {
    pub fn from_memo(name: &str, text: &str) -> Option<SinkRequest> {
        Some(SinkRequest { key: name.strip_prefix(WANTED_COPY_PREFIX)?.to_owned(), id: text.to_owned() })
    }

    pub fn topic(&self) -> &str {
        self.key.split_once(':').map_or(&self.key, |(topic, _)| topic)
    }

    /// Returns the source's name for the table, or `None` for all tables of the topic.
    pub fn table(&self) -> Option<&str> {
        self.key.split_once(':').map(|(_, table)| table).filter(|table| !table.is_empty())
    }
}

/// What a source can do for a sink request at present.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Availability {
    Ready,
    /// The table is being copied, or the source has yet to list its tables.
    Busy,
    /// The source may not or cannot copy the table.
    Unavailable,
    /// The source has written the topic, but no longer has the table.
    Gone,
    /// The source does not write the topic.
    Unrelated,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Requested,
    Gone,
    Unrelated,
    #[default]
    #[serde(other)]
    Deferred,
}

/// How a source has handled the latest sink request for a table. It is stored as JSON, so fields may only be added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Reply {
    pub id: String,
    pub outcome: Outcome,
    pub time_ms: i64,
    /// The number of recent copies, and when the last one was requested.
    pub copies: usize,
    pub requested_ms: i64,
}

/// Returns the new reply, if there is one. With [`Outcome::Requested`], the caller must first request the copy.
pub fn decide(sink_request: &SinkRequest, last: &Reply, availability: Availability, now_ms: i64) -> Option<Reply> {
    let known = (last.id == sink_request.id).then_some(last.outcome);

    let elapsed_ms = now_ms.saturating_sub(last.requested_ms).max(0);
    let copies = if elapsed_ms >= BACKOFF_RESET_MS { 0 } else { last.copies.min(BACKOFF_MINUTES.len() - 1) };
    let is_due = elapsed_ms >= BACKOFF_MINUTES[copies] * MINUTE_MS;

    let outcome = match availability {
        // The table may also have been dropped before the requested copy began.
        Availability::Gone => Outcome::Gone,
        _ if known == Some(Outcome::Requested) => return None,
        Availability::Busy => return None,
        Availability::Unrelated => Outcome::Unrelated,
        Availability::Ready if is_due => Outcome::Requested,
        Availability::Ready | Availability::Unavailable => Outcome::Deferred,
    };

    let reply = Reply { id: sink_request.id.clone(), outcome, time_ms: now_ms, ..*last };
    match outcome {
        Outcome::Requested => Some(Reply { copies: copies + 1, requested_ms: now_ms, ..reply }),
        _ => (known != Some(outcome)).then_some(reply),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sink_request(id: i64) -> SinkRequest {
        SinkRequest::from_memo("__wanted:shop.t:public.a:b", &id.to_string()).unwrap()
    }

    #[test]
    fn table_name_may_contain_the_separator() {
        assert_eq!((sink_request(1).topic(), sink_request(1).table()), ("shop.t", Some("public.a:b")));
    }

    #[test]
    fn request_is_requested_once_and_a_newer_one_waits_for_the_running_copy() {
        let first = decide(&sink_request(1), &Reply::default(), Availability::Ready, 0).unwrap();
        let next = |id, availability| decide(&sink_request(id), &first, availability, 1).map(|reply| reply.outcome);

        assert_eq!(first.outcome, Outcome::Requested);
        assert_eq!(next(1, Availability::Ready), None);
        assert_eq!(next(1, Availability::Gone), Some(Outcome::Gone));
        assert_eq!(next(2, Availability::Busy), None);
        assert_eq!(next(2, Availability::Unavailable), Some(Outcome::Deferred));
        assert_eq!(next(2, Availability::Ready), Some(Outcome::Requested));
    }

    #[test]
    fn doubt_after_every_copy_backs_off_until_a_quiet_day() {
        let mut last = Reply::default();
        let mut minutes = Vec::new();

        for minute in (0..600).chain(3000..3003) {
            let sink_request = sink_request(minutes.len() as i64);
            let Some(reply) = decide(&sink_request, &last, Availability::Ready, minute * MINUTE_MS) else { continue };

            minutes.extend((reply.outcome == Outcome::Requested).then_some(minute));
            last = reply;
        }

        assert_eq!(minutes, [0, 1, 2, 3, 7, 22, 82, 322, 562, 3000, 3001, 3002]);
    }
}
