//! Checks that a sink's topics exist. A missing topic is only a warning, because a sink waits for it.

use std::collections::{BTreeMap, BTreeSet};

use connect_api::{ConnectionTest, Props};
use connect_pipeline::TopicSubscription;

pub(super) const TOPICS: &str = "topics";
const TOPICS_REGEX: &str = "topics.regex";

/// The maximum number of missing topics that get a finding of their own.
const MISSING_MAX: usize = 10;

/// The maximum number of names in a message.
const NAMES_MAX: usize = 3;

/// Returns the setting that selects a sink's topics.
pub(super) fn setting_of(subscription: &TopicSubscription) -> &'static str {
    if matches!(subscription, TopicSubscription::Listed(_)) { TOPICS } else { TOPICS_REGEX }
}

/// Reports whether the topics exist. Returns those that the sink would read, including listed ones that are missing.
/// `expected` are the topics of empty tables.
pub(super) fn check_topics(
    subscription: &TopicSubscription,
    config: &Props,
    existing: &BTreeMap<String, i32>,
    expected: &BTreeSet<String>,
    findings: &ConnectionTest,
) -> Vec<String> {
    let is_awaited = |topic: &&String| subscription.includes(topic) && !existing.contains_key(*topic);
    let awaited: Vec<String> = expected.iter().filter(is_awaited).cloned().collect();
    if !awaited.is_empty() {
        findings.passed(TOPICS, format!("the first row of an empty table will create {}", list(&awaited)));
    }

    let TopicSubscription::Listed(listed) = subscription else {
        let matching: Vec<String> = existing.keys().filter(|topic| subscription.includes(topic)).cloned().collect();
        if awaited.is_empty() || !matching.is_empty() {
            report_pattern(config.get(TOPICS_REGEX).map_or("", String::as_str), &matching, existing, findings);
        }
        return matching;
    };

    let missing: Vec<&String> =
        listed.iter().filter(|it| !existing.contains_key(*it) && !expected.contains(*it)).collect();
    if missing.is_empty() && awaited.is_empty() {
        findings.passed(TOPICS, format!("found {}", list(listed)));
    }

    for topic in missing.iter().take(MISSING_MAX) {
        let message = format!("the topic {topic} does not exist, so the sink would wait for it");
        findings.warning(TOPICS, TOPICS, message, remedy(topic, existing));
    }
    if missing.len() > MISSING_MAX {
        let message = format!("{} more topics do not exist", missing.len() - MISSING_MAX);
        findings.warning(TOPICS, TOPICS, message, "Correct the names, or create the topics.");
    }

    listed.clone()
}

fn report_pattern(pattern: &str, matching: &[String], existing: &BTreeMap<String, i32>, findings: &ConnectionTest) {
    if !matching.is_empty() {
        return findings.passed(TOPICS, format!("the pattern matches {}", list(matching)));
    }

    let longest_word = pattern.split(|c: char| !c.is_ascii_alphanumeric()).max_by_key(|word| word.len());
    let remedy = format!("The pattern must match the whole name. {}", remedy(longest_word.unwrap_or(""), existing));
    findings.warning(TOPICS, TOPICS_REGEX, "no topic matches the pattern, so the sink would wait for one", remedy);
}

fn remedy(wanted: &str, existing: &BTreeMap<String, i32>) -> String {
    let wanted = normalized(wanted);
    let near = existing.keys().filter(|topic| is_near(&wanted, &normalized(topic)));
    let near: Vec<&str> = near.take(NAMES_MAX).map(String::as_str).collect();

    match near.is_empty() {
        true => "Correct the setting, or create the topic.".to_owned(),
        false => format!("Did you mean {}?", near.join(" or ")),
    }
}

/// Removes the case and the separators from a name.
fn normalized(name: &str) -> Vec<u8> {
    name.bytes().filter(u8::is_ascii_alphanumeric).map(|byte| byte.to_ascii_lowercase()).collect()
}

/// Returns whether a topic contains the wanted name, or differs from it in at most two adjacent characters.
fn is_near(wanted: &[u8], topic: &[u8]) -> bool {
    if wanted.len() < 3 {
        return wanted == topic;
    }

    let prefix = wanted.iter().zip(topic).take_while(|(one, other)| one == other).count();
    let rests = wanted[prefix..].iter().rev().zip(topic[prefix..].iter().rev());
    let shared = prefix + rests.take_while(|(one, other)| one == other).count();
    let different = wanted.len().max(topic.len()) - shared;

    (different <= 2 && different < shared) || topic.windows(wanted.len()).any(|part| part == wanted)
}

/// Names the first few topics.
pub(super) fn list(topics: &[String]) -> String {
    match topics.split_at(topics.len().min(NAMES_MAX)) {
        (named, []) => named.join(", "),
        (named, others) => format!("{} and {} more", named.join(", "), others.len()),
    }
}

#[cfg(test)]
mod tests {
    use connect_api::TestOutcome::{Passed, Warning};
    use connect_api::testing::props;

    use super::*;

    #[test]
    fn missing_topics_are_reported_with_near_names() {
        let existing = ["orders", "shop.public.staff", "ab"].map(|topic| (topic.to_owned(), 1)).into();
        let expected = BTreeSet::from(["empty".to_owned()]);

        for (setting, value, outcome, remedy, topics) in [
            (TOPICS, "orders, ab", Passed, "", &["orders", "ab"][..]),
            (TOPICS, "ordres", Warning, "Did you mean orders?", &["ordres"]),
            (TOPICS, "staff", Warning, "Did you mean shop.public.staff?", &["staff"]),
            (TOPICS, "Shop_Public_Staff", Warning, "Did you mean shop.public.staff?", &["Shop_Public_Staff"]),
            (TOPICS, "orders, empty", Passed, "", &["orders", "empty"]),
            (TOPICS_REGEX, "e.*", Passed, "", &[]),
            (TOPICS, "cd", Warning, "create the topic.", &["cd"]),
            (TOPICS_REGEX, r"shop\..*", Passed, "", &["shop.public.staff"]),
            (TOPICS_REGEX, r"public\..*", Warning, "Did you mean shop.public.staff?", &[]),
        ] {
            let (config, findings) = (props([(setting, value)]), ConnectionTest::default());
            let subscription = TopicSubscription::from_props(&config).unwrap();

            assert_eq!(check_topics(&subscription, &config, &existing, &expected, &findings), topics);

            let [finding] = &findings.findings()[..] else { panic!("{value}: expected one finding") };
            assert!(finding.outcome == outcome && finding.remedy.ends_with(remedy), "{value}: {finding:?}");
            assert_eq!(finding.setting.as_deref(), (outcome == Warning).then_some(setting));
        }
    }
}
