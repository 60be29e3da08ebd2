//! Represents the `publish` option of a publication, which lists the operations that the server streams.

use std::fmt;

/// The operations of a publication, with their codes in `skipped.operations`.
const ALL: [(&str, &str); 4] = [("insert", "c"), ("update", "u"), ("delete", "d"), ("truncate", "t")];

/// A set of operations: insert, update, delete and truncate, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Operations(pub [bool; 4]);

impl Operations {
    /// Returns the operations for which `accepts` returns `true` when it is called with the operation's code.
    pub fn matching(accepts: impl Fn(&str) -> bool) -> Operations {
        Operations(ALL.map(|(_, code)| accepts(code)))
    }

    pub fn union(self, other: Operations) -> Operations {
        Operations(std::array::from_fn(|index| self.0[index] || other.0[index]))
    }

    pub fn without(self, other: Operations) -> Operations {
        Operations(std::array::from_fn(|index| self.0[index] && !other.0[index]))
    }

    /// Removes the operations that this server version cannot publish. PostgreSQL 10 cannot publish truncations.
    pub fn supported_by(self, version: u32) -> Operations {
        if version < 11 { self.without_truncate() } else { self }
    }

    pub fn without_truncate(self) -> Operations {
        self.without(Operations([false, false, false, true]))
    }

    pub fn is_empty(self) -> bool {
        !self.0.contains(&true)
    }

    pub fn has_truncate(self) -> bool {
        let [.., truncate] = self.0;
        truncate
    }

    pub fn has_all_row_changes(self) -> bool {
        let [insert, update, delete, _truncate] = self.0;
        insert && update && delete
    }

    /// Returns whether the set includes updates or deletes. The server rejects a published UPDATE or DELETE on a table
    /// without a replica identity.
    pub fn needs_replica_identity(self) -> bool {
        let [_insert, update, delete, _truncate] = self.0;
        update || delete
    }
}

impl fmt::Display for Operations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&str> = ALL.iter().zip(self.0).filter(|(_, has)| *has).map(|((name, _), _)| *name).collect();
        f.write_str(&names.join(", "))
    }
}
