//! Groups dead letters by the way in which they failed.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use connect_pipeline::DeadLetterHeaders;
use connect_rest_model::DeadLetterCause;

/// Beyond this number of causes, new ones are no longer told apart by their message. Beyond twice this number, they are
/// not told apart at all.
const CAUSES_MAX: usize = 50;

const TEXT_MAX_BYTES: usize = 1000;

/// The stage, the class, the exception and the pattern of the message.
type CauseKey = [Option<String>; 4];

pub(super) struct Causes {
    with_messages: bool,
    causes: BTreeMap<CauseKey, DeadLetterCause>,
}

impl Causes {
    pub(super) fn new(with_messages: bool) -> Causes {
        Causes { with_messages, causes: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, headers: &DeadLetterHeaders<'_>, timestamp: i64, is_pending: bool) {
        let [stage, class, exception] = ["stage", "class.name", "exception.class.name"].map(|it| text(headers, it));
        let mut message = self.with_messages.then(|| headers.context_value("exception.message")).flatten();
        let mut key = [stage, class, exception, message.as_deref().map(pattern)];
        if self.causes.len() >= CAUSES_MAX && !self.causes.contains_key(&key) {
            (key[3], message) = (None, None);
        }
        if self.causes.len() >= 2 * CAUSES_MAX && !self.causes.contains_key(&key) {
            key = CauseKey::default();
        }
        let cause = self.causes.entry(key).or_insert_with_key(|key| {
            let [stage, class, exception, _] = key.clone();
            DeadLetterCause { stage, class, exception, message, ..DeadLetterCause::default() }
        });
        cause.records += 1;
        cause.not_replayed += u64::from(is_pending);
        if timestamp >= 0 {
            cause.oldest = Some(cause.oldest.map_or(timestamp, |oldest| oldest.min(timestamp)));
            cause.newest = cause.newest.max(Some(timestamp));
        }
    }

    pub(super) fn into_sorted(self) -> Vec<DeadLetterCause> {
        let mut causes: Vec<_> = self.causes.into_values().collect();
        causes.sort_by_key(|cause| Reverse((cause.not_replayed, cause.records)));
        causes
    }
}

fn text(headers: &DeadLetterHeaders<'_>, name: &str) -> Option<String> {
    let mut text = headers.context_value(name)?;
    text.truncate(text.floor_char_boundary(TEXT_MAX_BYTES));
    Some(text)
}

/// Removes what usually differs between records: quoted text, and words that contain digits.
fn pattern(message: &str) -> String {
    let message = &message[..message.floor_char_boundary(TEXT_MAX_BYTES)];
    let unquoted = message.split('"').step_by(2).flat_map(|part| part.split('\'').step_by(2));
    let words = unquoted.flat_map(str::split_whitespace).filter(|word| !word.contains(|it: char| it.is_ascii_digit()));
    words.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use connect_backend::Header;

    use super::*;

    fn group(with_messages: bool, messages: impl IntoIterator<Item = String>) -> Vec<DeadLetterCause> {
        let mut causes = Causes::new(with_messages);
        for (timestamp, message) in (0..).zip(messages) {
            let header = |name: &str, value: String| -> Header {
                (format!("__connect.errors.{name}").into(), Some(value.into()))
            };
            let headers = [header("stage", "TASK_PUT".into()), header("exception.message", message)];
            causes.add(&DeadLetterHeaders::parse(&headers), timestamp, timestamp > 0);
        }
        causes.into_sorted()
    }

    #[test]
    fn messages_that_differ_only_in_values_are_one_cause() {
        let messages = || [r#"cannot cast "a" in row 1"#, "no key", r#"cannot cast "b c" in row 22"#].map(String::from);
        let causes = group(true, messages());
        let counts: Vec<_> = causes.iter().map(|it| (it.records, it.not_replayed, it.oldest, it.newest)).collect();
        assert_eq!(counts, [(2, 1, Some(0), Some(2)), (1, 1, Some(1), Some(1))]);
        let causes = group(false, messages());
        assert_eq!((causes.len(), causes[0].records, &causes[0].message), (1, 3, &None));
    }

    #[test]
    fn number_of_causes_is_limited_but_every_record_counts() {
        let causes = group(true, (1..=200).map(|length| "x".repeat(length)));
        assert_eq!((causes.len(), causes.iter().map(|it| it.records).sum::<u64>()), (CAUSES_MAX + 1, 200));
    }
}
