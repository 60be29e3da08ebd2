//! Parses the entries of the access file, which give grants to users and groups.

use std::collections::BTreeMap;

use openssl::sha::sha256;

use crate::{ANONYMOUS, Grant, Role};

/// The prefix of an entry for a group.
const GROUP_PREFIX: &str = "group.";

/// The name of the entry for every user who has signed in.
const AUTHENTICATED: &str = "authenticated";

/// An entry of the access file or a users file that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidEntry {
    pub name: String,
    pub reason: String,
}

/// The content of the access file. The default grants nothing.
#[derive(Debug, Clone, Default)]
pub struct Rules {
    users: BTreeMap<String, Vec<Grant>>,
    groups: BTreeMap<String, Vec<Grant>>,
    authenticated: Vec<Grant>,
    /// The grants of every client, including those that have signed in.
    anonymous: Vec<Grant>,
    /// A hash of the entries, which does not depend on their order or on comments.
    pub(crate) hash: u64,
}

impl Rules {
    pub fn parse(entries: &BTreeMap<String, String>) -> Result<Rules, InvalidEntry> {
        let digest = sha256(serde_json::json!(entries).to_string().as_bytes());
        let hash = digest.first_chunk().copied().map_or(0, u64::from_be_bytes);
        let mut rules = Rules { hash, ..Rules::default() };
        for (name, value) in entries {
            let invalid = |reason| InvalidEntry { name: name.clone(), reason };
            if name.is_empty() || value.trim().is_empty() {
                return Err(invalid("expected NAME=ROLE PATTERN, as in `ci=edit shop-*`".into()));
            }
            let mut grants: Vec<Grant> = value.split(',').map(str::parse).collect::<Result<_, _>>().map_err(invalid)?;
            for grant in &mut grants {
                grant.is_public = name == ANONYMOUS;
            }
            match (name.as_str(), name.strip_prefix(GROUP_PREFIX)) {
                (ANONYMOUS, _) => rules.anonymous = grants,
                (AUTHENTICATED, _) => rules.authenticated = grants,
                (_, Some(group)) => _ = rules.groups.insert(group.to_owned(), grants),
                (user, None) => _ = rules.users.insert(user.to_owned(), grants),
            }
        }
        Ok(rules)
    }

    /// Returns the entry's name and the pattern for each `edit` grant, unless that entry also grants `admin`.
    pub(crate) fn editors(&self) -> Vec<(String, &str)> {
        let users = self.users.iter().map(|(user, grants)| (user.clone(), grants));
        let groups = self.groups.iter().map(|(group, grants)| (format!("{GROUP_PREFIX}{group}"), grants));
        let shared = [(AUTHENTICATED.to_owned(), &self.authenticated), (ANONYMOUS.to_owned(), &self.anonymous)];

        let mut editors = Vec::new();

        for (name, grants) in users.chain(groups).chain(shared) {
            if grants.iter().all(|grant| grant.role < Role::Admin) {
                let edits = grants.iter().filter(|grant| grant.role == Role::Edit);
                editors.extend(edits.map(|grant| (name.clone(), grant.pattern())));
            }
        }

        editors
    }

    pub(crate) fn has_groups(&self) -> bool {
        !self.groups.is_empty()
    }

    pub(crate) fn mentions_group(&self, group: &str) -> bool {
        self.groups.contains_key(group)
    }

    /// Returns all grants that apply to a user, or to a client that has not signed in.
    pub(crate) fn grants(&self, user: Option<&str>, groups: &[String]) -> Vec<Grant> {
        let own = user.and_then(|user| self.users.get(user)).into_iter();
        let of_groups = groups.iter().filter_map(|group| self.groups.get(group));
        let shared = user.map(|_| &self.authenticated).into_iter().chain([&self.anonymous]);
        own.chain(of_groups).chain(shared).flatten().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(entries: &[(&str, &str)]) -> Result<Rules, InvalidEntry> {
        Rules::parse(&entries.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect())
    }

    #[test]
    fn grants_of_user_groups_and_everyone_add_up() {
        let rules = parse(&[
            ("ann", "edit a-*"),
            ("group.shop", "operate shop-*, view web-*"),
            ("authenticated", "view demo"),
            ("anonymous", "monitor"),
        ]);
        let rules = rules.unwrap();
        let patterns = |user, groups: &[String]| {
            rules.grants(user, groups).iter().map(Grant::pattern).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(patterns(Some("ann"), &["shop".into(), "other".into()]), "a-* shop-* web-* demo *");
        assert_eq!(patterns(None, &[]), "*");
        // Users and groups have separate names.
        assert_eq!(patterns(Some("group.shop"), &["ann".into()]), "demo *");
    }

    #[test]
    fn one_invalid_entry_rejects_the_file() {
        for entry in [("bob", "root"), ("bob", ""), ("bob", "view *,"), ("", "view")] {
            assert_eq!(parse(&[("ann", "admin"), entry]).unwrap_err().name, entry.0);
        }
    }
}
