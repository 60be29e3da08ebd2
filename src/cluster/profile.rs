//! Defines what a worker offers and what a connector requires, which together decide where its units may run.
//!
//! Every input of the assignment must come from the topics, because two workers that computed different owners could
//! each wait forever for the other. A worker therefore publishes its [`Offer`] in its member record, and not even the
//! worker itself acts on a change before it has read that record.

use std::collections::BTreeMap;
use std::sync::Arc;

use globset::{GlobBuilder, GlobSet, GlobSetBuilder};

use super::member::{Member, MemberState};

/// The label over whose values the tasks of a connector are spread.
const ZONE_LABEL: &str = "zone";

/// Labels by key.
pub type Labels = BTreeMap<String, String>;

/// The properties of a worker that affect which units it gets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WorkerProfile {
    /// Identifies the worker across restarts, even if its address changes.
    pub name: Arc<str>,
    /// Its `worker.deployment`. Workers with the same value replace each other under new names.
    pub deployment: Option<Arc<str>>,
    pub labels: Labels,
    /// The connectors that the worker must not run.
    pub excluded: NamePatterns,
    /// Whether the worker is still loading the plugins of its share. Running units wait for that before they move.
    pub is_loading: bool,
    /// Whether the worker is new and has a slow link to the brokers. Faster workers then keep its share.
    pub has_slow_link: bool,
}

impl WorkerProfile {
    pub(super) fn zone(&self) -> Option<&str> {
        self.labels.get(ZONE_LABEL).map(String::as_str)
    }
}

/// What a worker wants its member record to say.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Offer {
    /// Whether an operator has drained the worker.
    pub is_drained: bool,
    /// As in [`Member::profile`].
    pub profile: Arc<WorkerProfile>,
    /// Whether the worker has other plugins than its record lists. The caller compares them, because that takes too
    /// long to repeat for every event.
    pub has_unpublished_plugins: bool,
}

impl Offer {
    /// Returns the state to publish, unless the worker is shutting down.
    pub fn state(&self) -> MemberState {
        if self.is_drained { MemberState::Drained } else { MemberState::Joined }
    }

    pub(super) fn is_published_in(&self, record: &Member) -> bool {
        self.is_drained == (record.state == MemberState::Drained)
            && self.profile == record.profile
            && !self.has_unpublished_plugins
    }
}

/// A set of connector names, given as glob patterns.
#[derive(Debug, Clone)]
pub struct NamePatterns {
    patterns: Vec<String>,
    /// `None` if a pattern is invalid. Every name then matches, so that a restriction is never lost.
    matcher: Option<GlobSet>,
}

impl NamePatterns {
    pub fn new(patterns: Vec<String>) -> Self {
        let matcher = compile(&patterns).ok();

        NamePatterns { patterns, matcher }
    }

    pub fn patterns(&self) -> &[String] {
        &self.patterns
    }

    pub fn matches(&self, name: &str) -> bool {
        self.matcher.as_ref().is_none_or(|matcher| matcher.is_match(name))
    }
}

fn compile(patterns: &[String]) -> Result<GlobSet, globset::Error> {
    let mut builder = GlobSetBuilder::new();

    for pattern in patterns {
        builder.add(GlobBuilder::new(pattern).backslash_escape(true).build()?);
    }

    builder.build()
}

impl Default for NamePatterns {
    fn default() -> Self {
        NamePatterns::new(Vec::new())
    }
}

impl PartialEq for NamePatterns {
    fn eq(&self, other: &Self) -> bool {
        self.patterns == other.patterns
    }
}

impl Eq for NamePatterns {}

/// What a connector and its tasks require of a worker, apart from plugins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Constraints {
    /// The connector's name.
    pub connector: String,
    /// The labels that a worker must have, or `None` if they cannot be parsed. No worker matches in that case.
    pub labels: Option<Labels>,
}

impl Constraints {
    /// Constraints that no label can violate.
    pub(super) const NONE: Constraints = Constraints { connector: String::new(), labels: Some(Labels::new()) };

    /// Returns whether a worker without labels is unsuitable.
    pub fn requires_labels(&self) -> bool {
        self.labels.as_ref().is_none_or(|labels| !labels.is_empty())
    }

    pub fn are_labels_on(&self, member: &Member) -> bool {
        let value_of = |key| member.profile.labels.get(key);

        self.labels.as_ref().is_some_and(|labels| labels.iter().all(|(key, value)| value_of(key) == Some(value)))
    }

    pub fn is_excluded_from(&self, member: &Member) -> bool {
        member.profile.excluded.matches(&self.connector)
    }

    /// Returns whether the member may run the connector, if it accepts units at all.
    pub fn allow(&self, member: &Member) -> bool {
        self.are_labels_on(member) && !self.is_excluded_from(member)
    }
}

impl Default for Constraints {
    fn default() -> Self {
        Constraints::NONE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_pattern_matches_every_name() {
        let matches = |patterns: &[&str], name| {
            NamePatterns::new(patterns.iter().copied().map(str::to_owned).collect()).matches(name)
        };

        assert!(matches(&["web-*", "shop-*"], "shop-a/b") && matches(&["a\\*"], "a*"));
        assert!(!matches(&["shop-*"], "web-shop-a") && !matches(&["a\\*"], "ab") && !matches(&[], "a"));
        assert!(matches(&["shop-["], "web"));
    }
}
