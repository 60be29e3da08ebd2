//! Collects the problems and warnings of a migration, with one message for each kind and subject.

use std::collections::BTreeMap;

use connect_rest_model::MigrationProblem;

/// The most names that one message lists.
const LISTED_NAMES_MAX: usize = 10;
/// The same for a message whose names the user has to go through.
const CHECKLIST_NAMES_MAX: usize = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Unavailable,
    Selection,
    Lost,
    Suspended,
    Untranslatable,
    Retention,
    /// A group's state in the target cluster is in the way.
    Target,
    /// The members of a group cannot be listed, or records that may have been skipped cannot be compared.
    Unverified,
    /// Records may have been skipped, which only a comparison can rule out.
    Uncompared,
    Active,
    Writing,
    Undiscovered,
    Copying,
    Searching,
}

impl Kind {
    fn as_str(self) -> &'static str {
        match self {
            Kind::Unavailable => MigrationProblem::UNAVAILABLE,
            Kind::Selection => "selection",
            Kind::Lost => "lost",
            Kind::Suspended => "suspended",
            Kind::Untranslatable => "untranslatable",
            Kind::Retention => "retention",
            Kind::Target => "target",
            Kind::Unverified => "unverified",
            Kind::Uncompared => MigrationProblem::UNCOMPARED,
            Kind::Active => "active",
            Kind::Writing => "writing",
            Kind::Undiscovered => MigrationProblem::UNDISCOVERED,
            Kind::Copying => "copying",
            Kind::Searching => "searching",
        }
    }

    pub fn is_temporary(self) -> bool {
        matches!(
            self,
            Kind::Unavailable | Kind::Active | Kind::Writing | Kind::Undiscovered | Kind::Copying | Kind::Searching
        )
    }

    pub fn problem(self, subject: Subject, message: String) -> MigrationProblem {
        let (topic, group) = match subject {
            Subject::Flow => (None, None),
            Subject::Topic(topic) => (Some(topic.to_owned()), None),
            Subject::Group(group) => (None, Some(group.to_owned())),
        };

        MigrationProblem { kind: self.as_str().to_owned(), temporary: self.is_temporary(), topic, group, message }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject<'a> {
    Flow,
    Topic(&'a str),
    Group(&'a str),
}

#[derive(Default)]
pub struct Findings<'a> {
    /// The first message of each kind, and the number of further ones.
    problems: BTreeMap<Subject<'a>, BTreeMap<Kind, (String, usize)>>,
    pub warnings: Vec<String>,
}

impl<'a> Findings<'a> {
    pub fn add(&mut self, subject: Subject<'a>, kind: Kind, message: String) {
        let kinds = self.problems.entry(subject).or_default();

        kinds.entry(kind).and_modify(|(_, others)| *others += 1).or_insert((message, 0));
    }

    pub fn kinds(&self, subject: Subject<'a>) -> Vec<Kind> {
        self.problems.get(&subject).into_iter().flat_map(BTreeMap::keys).copied().collect()
    }

    pub fn problems(&self) -> Vec<MigrationProblem> {
        let mut problems = Vec::new();
        for (subject, kinds) in &self.problems {
            for (kind, (message, others)) in kinds {
                let suffix = if *others > 0 { format!(" (and {others} more)") } else { String::new() };
                problems.push(kind.problem(*subject, format!("{message}{suffix}")));
            }
        }
        problems
    }
}

/// Joins the first few names.
pub fn list(names: impl IntoIterator<Item = impl ToString>) -> String {
    join(names, LISTED_NAMES_MAX)
}

/// Joins all names, unless there are very many.
pub fn checklist(names: impl IntoIterator<Item = impl ToString>) -> String {
    join(names, CHECKLIST_NAMES_MAX)
}

fn join(names: impl IntoIterator<Item = impl ToString>, limit: usize) -> String {
    let mut names = names.into_iter();
    let listed: Vec<String> = names.by_ref().take(limit).map(|name| name.to_string()).collect();

    match names.count() {
        0 => listed.join(", "),
        others => format!("{} and {others} more", listed.join(", ")),
    }
}
