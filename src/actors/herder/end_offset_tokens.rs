//! Matches end offsets to the control plane's tokens. Does no I/O.
//!
//! The control plane issues tokens at its own pace, and the logs send requests at theirs. An end offset is credited to
//! the newest token that was issued before the offset was requested.
//!
//! A *slot* is a partition: slot 0 is the config topic, and status partition `p` is slot `p + 1`.

use std::collections::VecDeque;

use connect_cluster::{Event, Millis, Token};
use connect_storage::topic_log::Ticket;

pub(super) const CONFIG_SLOT: usize = 0;

/// The end offset of a partition that has not responded. No reader can reach it.
const UNKNOWN: i64 = i64::MAX;

/// The control plane ignores responses to tokens that are older than this.
const TOKEN_AGE_MAX_MS: u64 = 45_000;

/// The maximum number of stored tokens. It is reached only with a very short fence timeout.
const TOKENS_MAX: usize = 1024;

/// The longest time for which slow responses in the past excuse a missing one.
const PATIENCE_MAX_MS: u64 = 10_000;

struct Issued {
    token: Token,
    at: Millis,
    /// The tickets of the config log and the status log.
    tickets: [Ticket; 2],
    /// Indexed by slot.
    ends: Vec<i64>,
    /// Whether `ends` has changed since it was last reported.
    has_news: bool,
}

#[derive(Default)]
pub(super) struct EndOffsetTokens {
    /// The tokens that some slot has yet to answer, oldest first.
    issued: VecDeque<Issued>,
    /// For each slot, the newest token that it has answered.
    answered: Vec<Option<Token>>,
    /// How long it took until all slots had answered the latest complete token.
    delay_ms: u64,
}

impl EndOffsetTokens {
    pub(super) fn new(slots: usize) -> Self {
        EndOffsetTokens { answered: vec![None; slots], ..EndOffsetTokens::default() }
    }

    pub(super) fn issue(&mut self, token: Token, tickets: [Ticket; 2], now: Millis) {
        let is_useless = |oldest: &Issued| now.since(oldest.at) > TOKEN_AGE_MAX_MS;
        while self.issued.len() >= TOKENS_MAX || self.issued.front().is_some_and(is_useless) {
            self.issued.pop_front();
        }

        let ends = vec![UNKNOWN; self.answered.len()];
        self.issued.push_back(Issued { token, at: now, tickets, ends, has_news: false });
    }

    /// Returns the index of the token that a response is credited to, unless the slot has already answered that token.
    fn find(&self, slot: usize, ticket: Ticket) -> Option<usize> {
        let topic = usize::from(slot != CONFIG_SLOT);
        let index = self.issued.iter().rposition(|issued| issued.tickets[topic] <= ticket)?;
        (Some(self.issued[index].token) > self.answered[slot]).then_some(index)
    }

    /// Returns whether [`Self::credit`] would use a response with this ticket.
    pub(super) fn is_news(&self, slot: usize, ticket: Ticket) -> bool {
        self.find(slot, ticket).is_some()
    }

    /// Credits an end offset to its token, and returns when that token was issued.
    pub(super) fn credit(&mut self, slot: usize, ticket: Ticket, end: i64) -> Option<Millis> {
        let index = self.find(slot, ticket)?;
        let issued = &mut self.issued[index];

        (issued.ends[slot], issued.has_news) = (end, true);
        self.answered[slot] = Some(issued.token);
        Some(issued.at)
    }

    /// Returns an event for each token with new end offsets. It also repeats the token's earlier ones.
    pub(super) fn take_events(&mut self) -> Vec<Event> {
        let event = |issued: &mut Issued| {
            std::mem::take(&mut issued.has_news).then(|| Event::EndOffsets {
                token: issued.token,
                config: issued.ends[CONFIG_SLOT],
                status: issued.ends[CONFIG_SLOT + 1..].to_vec(),
            })
        };
        self.issued.iter_mut().filter_map(event).collect()
    }

    /// Forgets the tokens that every slot has answered or passed. Returns whether there were any.
    pub(super) fn forget_complete(&mut self, now: Millis) -> bool {
        let complete = self.answered.iter().copied().min().flatten();
        let count = self.issued.iter().take_while(|issued| Some(issued.token) <= complete).count();

        let Some(newest) = self.issued.drain(..count).next_back() else { return false };
        self.delay_ms = now.since(newest.at);
        true
    }

    /// Returns a slot that has stopped responding, and the token that it owes. Brokers that are steadily slow do not
    /// count: the wait must exceed both the fence timeout and twice the latest delay.
    pub(super) fn overdue(&self, fence_ms: u64, now: Millis) -> Option<(usize, Token)> {
        let patience_ms = self.delay_ms.saturating_mul(2).min(PATIENCE_MAX_MS).max(fence_ms);
        let oldest = self.issued.front().filter(|oldest| now.since(oldest.at) >= patience_ms)?;

        let slot = self.answered.iter().position(|answered| *answered < Some(oldest.token))?;
        Some((slot, oldest.token))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the tokens 1, 2 and 3 for three slots. They are 250 ms apart, and their tickets are 10, 20 and 30.
    fn three_tokens() -> EndOffsetTokens {
        let mut tokens = EndOffsetTokens::new(3);
        for number in 1..=3 {
            tokens.issue(Token(number), [Ticket(number * 10); 2], Millis(number * 250));
        }
        tokens
    }

    fn take_events(tokens: &mut EndOffsetTokens) -> Vec<(u64, i64, Vec<i64>)> {
        let fields = |event| match event {
            Event::EndOffsets { token, config, status } => (token.0, config, status),
            other => panic!("{other:?}"),
        };
        tokens.take_events().into_iter().map(fields).collect()
    }

    #[test]
    fn response_is_credited_to_the_newest_token_issued_before_its_request() {
        for (ticket, issued_at) in [(9, None), (10, Some(250)), (29, Some(500)), (31, Some(750))] {
            assert_eq!(three_tokens().credit(1, Ticket(ticket), 7), issued_at.map(Millis), "{ticket}");
        }
    }

    #[test]
    fn each_partition_is_reported_as_it_responds_and_only_once() {
        let mut tokens = three_tokens();
        tokens.credit(0, Ticket(30), 5);
        tokens.credit(1, Ticket(10), 6);
        assert_eq!(take_events(&mut tokens), [(1, UNKNOWN, vec![6, UNKNOWN]), (3, 5, vec![UNKNOWN, UNKNOWN])]);
        assert!(!tokens.forget_complete(Millis(800)));

        assert!(!tokens.is_news(0, Ticket(31)) && !tokens.is_news(0, Ticket(20)));
        tokens.credit(2, Ticket(30), 7);
        assert_eq!(take_events(&mut tokens), [(3, 5, vec![UNKNOWN, 7])]);
        assert!(tokens.forget_complete(Millis(800)));
        assert_eq!(tokens.overdue(1000, Millis(2000)), Some((1, Token(2))));
    }

    #[test]
    fn steadily_slow_responses_are_not_overdue() {
        let mut tokens = three_tokens();
        assert_eq!(tokens.overdue(1000, Millis(1249)), None);
        assert_eq!(tokens.overdue(1000, Millis(1250)), Some((0, Token(1))));

        for slot in 0..3 {
            tokens.credit(slot, Ticket(10), 0);
        }
        tokens.forget_complete(Millis(4250));
        assert_eq!(tokens.overdue(1000, Millis(8499)), None);
        assert_eq!(tokens.overdue(1000, Millis(8500)), Some((0, Token(2))));
    }

    #[test]
    fn unanswered_tokens_are_bounded() {
        for (interval_ms, expected) in [(0, TOKENS_MAX), (1000, 46)] {
            let mut tokens = EndOffsetTokens::new(2);
            for number in 0..5000 {
                tokens.issue(Token(number), [Ticket(number); 2], Millis(number * interval_ms));
            }
            assert_eq!(tokens.issued.len(), expected);
        }
    }
}
