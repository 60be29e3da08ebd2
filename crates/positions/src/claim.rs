//! Decides whether the positions in a table show that it belongs to a copy.

use connect_change_events::SourceId;
use serde::{Deserialize, Serialize};

use crate::state::{State, Table};
use crate::store::{Row, log_of};

/// The database that a table is copied from. This is a stored format, so a new field needs a default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceDatabase {
    pub name: String,
    /// `None` if the events have no stamps, or come from version 0.5.
    pub id: Option<SourceId>,
}

impl SourceDatabase {
    fn may_be(&self, other: &SourceDatabase) -> bool {
        self.name == other.name && self.id.zip(other.id).is_none_or(|(id, other)| id.is_related_to(&other))
    }
}

impl From<&Table> for SourceDatabase {
    fn from(table: &Table) -> SourceDatabase {
        SourceDatabase { name: table.source.as_table().database.to_owned(), id: table.source_id }
    }
}

/// Says which copy writes a table, or wants to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// The ID of its stored row.
    pub id: String,
    pub connector: String,
    pub topic: String,
    /// `None` until an event has named it.
    pub source: Option<SourceDatabase>,
}

impl Claim {
    /// Returns the claim to the table that a row has added last.
    pub fn of(row: &Row) -> Claim {
        let state = State::decode(&row.state);

        Claim::with_source(row, state.as_ref().and_then(|state| state.tables.last()).map(SourceDatabase::from))
    }

    pub(crate) fn with_source(row: &Row, source: Option<SourceDatabase>) -> Claim {
        Claim { id: row.id.clone(), connector: row.connector.clone(), topic: row.topic.clone(), source }
    }

    /// Returns whether a table with these claims belongs to this copy.
    ///
    /// A new store or topic gives a copy another ID, and so does a new name of its sink. It then continues the table
    /// unless that is known to come from another database.
    pub fn is_among(&self, claims: &[Claim]) -> bool {
        if claims.iter().any(|claim| claim.id == self.id) {
            return true;
        }

        // The position of an ended copy stays in the table, and one from version 0.5 would admit every server.
        let requires_id = claims.iter().any(Claim::identifies_source);
        let mut candidates = claims.iter().filter(|claim| claim.identifies_source() || !requires_id);

        candidates.any(|claim| self.continues(claim))
    }

    fn identifies_source(&self) -> bool {
        self.source.as_ref().is_some_and(|source| source.id.is_some())
    }

    fn continues(&self, earlier: &Claim) -> bool {
        let has_same_names = self.connector == earlier.connector && self.topic == earlier.topic;
        let has_same_log = log_of(&self.id).is_some_and(|log| log_of(&earlier.id) == Some(log));
        let sources = self.source.as_ref().zip(earlier.source.as_ref());

        (has_same_names || has_same_log) && sources.is_none_or(|(own, other)| own.may_be(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `log` stands for the topic's ID.
    fn claim(connector: &str, log: u64, database: &str, server: Option<u32>) -> Claim {
        let id = server.map(|server| SourceId::new(server, [server]));

        Claim {
            id: format!("{connector:0>16}{log:016x}"),
            connector: connector.to_owned(),
            topic: "shop.public.orders".to_owned(),
            source: Some(SourceDatabase { name: database.to_owned(), id }),
        }
    }

    #[test]
    fn table_is_continued_only_from_the_same_database() {
        let owner = [claim("sink", 1, "shop", Some(7))];

        for (case, candidate, expected) in [
            ("an upgraded server", claim("sink", 1, "shop", Some(8)), true),
            ("a lost store", claim("sink", 2, "shop", Some(7)), true),
            ("a source of version 0.5", claim("sink", 2, "shop", None), true),
            ("a renamed sink", claim("renamed", 1, "shop", Some(7)), true),
            ("another server", claim("sink", 2, "shop", Some(8)), false),
            ("another database", claim("sink", 2, "crm", Some(7)), false),
            ("another copy", claim("other", 2, "shop", Some(7)), false),
        ] {
            assert_eq!(candidate.is_among(&owner), expected, "{case}");
        }
    }

    #[test]
    fn position_of_version_0_5_counts_until_a_later_one_identifies_the_source() {
        let mut claims = vec![claim("sink", 1, "shop", None)];
        let production = claim("sink", 2, "shop", Some(7));
        assert!(production.is_among(&claims));

        claims.push(production);
        assert!(claim("sink", 3, "shop", Some(7)).is_among(&claims));
        assert!(!claim("sink", 4, "shop", Some(8)).is_among(&claims));
    }
}
