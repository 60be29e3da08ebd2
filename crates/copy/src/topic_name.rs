//! Turns a name that includes a table's into one that Kafka accepts for a topic.

use twox_hash::XxHash3_64;

/// The setting of the built-in sources that keeps the topics of similar names apart.
pub const HASH_SETTING: &str = "topic.hash.enabled";

/// Kafka's limit.
const BYTES_MAX: usize = 249;

/// Replaces illegal characters with `_` and truncates the name, as Debezium does. With `appends_hash`, a name that this
/// changes ends with a hash of the original. The result must be the same in every release.
pub fn sanitize(name: &str, appends_hash: bool) -> String {
    let is_allowed = |ch: char| ch.is_ascii_alphanumeric() || "._-".contains(ch);

    // Java sees a character beyond U+FFFF as two characters, so Debezium replaces it with two underscores.
    let chars = name.chars().flat_map(|ch| std::iter::repeat_n(ch, ch.len_utf16()));
    let mut topic: String = chars.map(|ch| if is_allowed(ch) { ch } else { '_' }).take(BYTES_MAX).collect();

    if appends_hash && topic != name {
        let suffix = format!("-{:016x}", XxHash3_64::oneshot(name.as_bytes()));

        topic.truncate(BYTES_MAX - suffix.len());
        topic.push_str(&suffix);
    }
    topic
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_separates_names_that_would_share_a_topic() {
        let long = "a".repeat(BYTES_MAX);

        for [one, other] in [["注文", "訪問"], ["a b", "a_b"], [&*format!("{long}1"), &*format!("{long}2")]] {
            assert_eq!(sanitize(one, false), sanitize(other, false));
            assert_ne!(sanitize(one, true), sanitize(other, true));
            assert!(sanitize(one, true).len() <= BYTES_MAX);
        }
    }

    #[test]
    fn names_are_stable() {
        assert_eq!(sanitize("copy.public.orders", true), "copy.public.orders");
        assert_eq!(sanitize("copy.public.注文", true), "copy.public.__-65f2f387d1be293c");
    }
}
