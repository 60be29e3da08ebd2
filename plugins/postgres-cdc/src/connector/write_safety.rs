//! Decides whether a table is safe to publish. On a published table that is not, the server rejects every application's
//! `UPDATE` and `DELETE`, even while no connector runs.

use connect_api::tables::{TableState, TableStatus};

use super::incremental::qualified;
use super::publication::TableName;
use crate::stream::identifier;

/// The first PostgreSQL version that can publish generated columns, and requires that for those in a replica identity.
pub(super) const GENERATED_MIN_VERSION: u32 = 18;
pub(super) const PUBLISH_GENERATED: &str = "publish_generated_columns = stored";

pub(super) const ALTER_SOURCE_REMEDY: &str = "With --alter-source, the copy sets replica identities itself";

/// The conditions on a table `c` for the [`IdentityFacts`]. A partition has the column names of its root, but not the
/// numbers.
const IS_OUTSIDE_COLUMN_LIST: &str = "\
    c.relkind = 'r' AND EXISTS (SELECT FROM pg_catalog.pg_publication_rel r \
    WHERE r.prpubid = (SELECT id FROM pub) AND r.prattrs IS NOT NULL \
    AND r.prrelid IN (c.oid, pg_catalog.pg_partition_root(c.oid)::oid) \
    AND (c.relreplident = 'f' OR EXISTS (SELECT FROM pg_catalog.pg_index i JOIN pg_catalog.pg_attribute a \
    ON a.attrelid = c.oid AND a.attnum = ANY((i.indkey::int2[])[0:i.indnkeyatts - 1]) \
    JOIN pg_catalog.pg_attribute l ON l.attrelid = r.prrelid AND l.attname = a.attname \
    WHERE i.indrelid = c.oid AND l.attnum <> ALL(r.prattrs) \
    AND (c.relreplident = 'd' AND i.indisprimary OR c.relreplident = 'i' AND i.indisreplident))))";
/// The filter is searched in its stored form, because `pg_get_expr` locks the table.
const IS_OUTSIDE_ROW_FILTER: &str = "\
    c.relkind = 'r' AND c.relreplident <> 'f' AND EXISTS (SELECT FROM pg_catalog.pg_publication_rel r \
    JOIN pg_catalog.pg_attribute l ON l.attrelid = r.prrelid \
    AND strpos(r.prqual::text, ':varattno ' || l.attnum || ' ') > 0 \
    WHERE r.prpubid = (SELECT id FROM pub) AND r.prqual IS NOT NULL AND r.prrelid IN (SELECT id FROM published) \
    AND r.prrelid IN (c.oid, pg_catalog.pg_partition_root(c.oid)::oid) \
    AND NOT EXISTS (SELECT FROM pg_catalog.pg_index i JOIN pg_catalog.pg_attribute a \
    ON a.attrelid = c.oid AND a.attnum = ANY((i.indkey::int2[])[0:i.indnkeyatts - 1]) \
    WHERE i.indrelid = c.oid AND a.attname = l.attname \
    AND (c.relreplident = 'd' AND i.indisprimary OR c.relreplident = 'i' AND i.indisreplident)))";
const HAS_ANY_ROW_FILTER: &str = "\
    ARRAY[c.oid, pg_catalog.pg_partition_root(c.oid)::oid] && ARRAY(SELECT r.prrelid \
    FROM pg_catalog.pg_publication_rel r WHERE r.prqual IS NOT NULL)";
const HAS_ANY_COLUMN_LIST: &str = "\
    ARRAY[c.oid, pg_catalog.pg_partition_root(c.oid)::oid] && ARRAY(SELECT r.prrelid \
    FROM pg_catalog.pg_publication_rel r JOIN pg_catalog.pg_publication o ON o.oid = r.prpubid \
    WHERE r.prattrs IS NOT NULL AND (o.pubupdate OR o.pubdelete))";
const ANY_OMITS_STORED_COLUMN: &str = "\
    EXISTS (SELECT FROM pg_catalog.pg_attribute a WHERE a.attrelid = c.oid AND a.attgenerated = 's') \
    AND EXISTS (SELECT FROM pg_catalog.pg_publication o, pg_catalog.pg_class m \
    WHERE m.oid = ANY(c.oid || ARRAY(SELECT pg_catalog.pg_partition_ancestors(c.oid)::oid)) \
    AND (o.pubupdate OR o.pubdelete) AND o.pubgencols <> 's' AND (o.puballtables \
    OR (o.oid, m.oid) IN (SELECT r.prpubid, r.prrelid FROM pg_catalog.pg_publication_rel r) \
    OR (o.oid, m.relnamespace) IN (SELECT s.pnpubid, s.pnnspid FROM pg_catalog.pg_publication_namespace s)))";

/// Why a table is not safe to publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteHazard {
    NoIdentity,
    /// There is no replica identity, and `FULL` alone would lead to [`WriteHazard::StoredColumn`].
    NoIdentityWithStoredColumn,
    /// The publication's column list does not cover the replica identity. No list covers `FULL`.
    ColumnList,
    /// The publication's row filter uses a column outside of the replica identity.
    RowFilter,
    /// The replica identity has a stored generated column that the publication omits.
    StoredColumn,
    /// The replica identity is `FULL`, or would have to be, and no publication can have a virtual generated column.
    VirtualColumn,
}

/// What the catalog says about a table's replica identity.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct IdentityFacts {
    pub is_full: bool,
    /// Whether the identity's index has an unpublished generated column. `None` if there is no usable index.
    pub index_has_stored_column: Option<bool>,
    /// Whether the table has an unpublished stored generated column.
    pub has_stored_column: bool,
    pub has_virtual_column: bool,
    pub is_outside_column_list: bool,
    /// Whether any publication of its updates or deletes has a column list or omits a stored generated column.
    pub is_partly_published: bool,
    pub is_outside_row_filter: bool,
}

impl IdentityFacts {
    /// Returns the select list of the fields, for the table `c` and the [publication](super::membership) `pub`. If that
    /// does not exist yet, `will_have_generated` describes it.
    pub fn select_list(version: u32, will_have_generated: bool) -> String {
        let has_column = |condition: &str| match version {
            GENERATED_MIN_VERSION.. => format!(
                "EXISTS (SELECT FROM pg_catalog.pg_attribute a WHERE a.attrelid = c.oid AND NOT a.attisdropped \
                 AND {condition})"
            ),
            _ => "false".to_owned(),
        };

        // A column list takes precedence over the publication's option.
        let is_unpublished = format!(
            "a.attgenerated = 's' AND NOT coalesce((SELECT bool_or(l.attnum = ANY(r.prattrs)) \
             FROM pg_catalog.pg_publication_rel r JOIN pub ON pub.id = r.prpubid \
             JOIN pg_catalog.pg_attribute l ON l.attrelid = r.prrelid AND l.attname = a.attname \
             WHERE r.prrelid IN (c.oid, pg_catalog.pg_partition_root(c.oid)::oid)), \
             (SELECT has_generated FROM pub), {will_have_generated})"
        );

        format!(
            "c.relreplident = 'f', (SELECT {} FROM pg_catalog.pg_index i WHERE i.indrelid = c.oid AND i.indimmediate \
             AND (c.relreplident = 'd' AND i.indisprimary OR c.relreplident = 'i' AND i.indisreplident) LIMIT 1), \
             {}, {}, {}, {}, {}",
            has_column(&format!("{is_unpublished} AND a.attnum = ANY((i.indkey::int2[])[0:i.indnkeyatts - 1])")),
            has_column(&is_unpublished),
            has_column("a.attgenerated = 'v'"),
            match version {
                15.. => format!("{HAS_ANY_COLUMN_LIST} AND {IS_OUTSIDE_COLUMN_LIST}"),
                _ => "false".to_owned(),
            },
            match version {
                GENERATED_MIN_VERSION.. => format!("{HAS_ANY_COLUMN_LIST} OR {ANY_OMITS_STORED_COLUMN}"),
                15.. => HAS_ANY_COLUMN_LIST.to_owned(),
                _ => "false".to_owned(),
            },
            match version {
                15.. => format!("{HAS_ANY_ROW_FILTER} AND {IS_OUTSIDE_ROW_FILTER}"),
                _ => "false".to_owned(),
            },
        )
    }

    pub fn hazard(self) -> Option<WriteHazard> {
        match self.index_has_stored_column {
            _ if self.is_outside_column_list => Some(WriteHazard::ColumnList),
            Some(false) if self.is_outside_row_filter => Some(WriteHazard::RowFilter),
            Some(has_stored_column) => has_stored_column.then_some(WriteHazard::StoredColumn),
            None if self.has_virtual_column => Some(WriteHazard::VirtualColumn),
            None if self.is_full => self.has_stored_column.then_some(WriteHazard::StoredColumn),
            None if self.has_stored_column => Some(WriteHazard::NoIdentityWithStoredColumn),
            None => Some(WriteHazard::NoIdentity),
        }
    }

    /// Returns whether the table would be safe with `REPLICA IDENTITY FULL`.
    pub fn allows_full(self) -> bool {
        !(self.has_stored_column || self.has_virtual_column || self.is_partly_published)
    }
}

impl WriteHazard {
    pub fn cause(self) -> &'static str {
        match self {
            WriteHazard::NoIdentity | WriteHazard::NoIdentityWithStoredColumn => {
                "it has no primary key or replica identity"
            }
            WriteHazard::ColumnList => "the publication's column list does not cover its replica identity",
            WriteHazard::RowFilter => "its replica identity lacks a column of the publication's row filter",
            WriteHazard::StoredColumn => "its replica identity includes a generated column that is not published",
            WriteHazard::VirtualColumn => {
                "it has a virtual generated column, and so needs a primary key with REPLICA IDENTITY DEFAULT, or \
                 REPLICA IDENTITY USING INDEX"
            }
        }
    }

    /// Returns the statement that makes the table safe, unless a user has to choose a key.
    pub fn statement(self, table: &TableName, publication: &str) -> Option<String> {
        match self {
            WriteHazard::NoIdentity => Some(format!("ALTER TABLE {} REPLICA IDENTITY FULL", qualified(table))),
            WriteHazard::StoredColumn => {
                Some(format!("ALTER PUBLICATION {} SET ({PUBLISH_GENERATED})", identifier(publication)))
            }
            WriteHazard::NoIdentityWithStoredColumn => {
                let publish = WriteHazard::StoredColumn.statement(table, publication)?;
                let set_full = WriteHazard::NoIdentity.statement(table, publication)?;
                Some(format!("{publish}; {set_full}"))
            }
            WriteHazard::VirtualColumn | WriteHazard::ColumnList | WriteHazard::RowFilter => None,
        }
    }

    pub fn problem(self, state: TableState) -> String {
        let effect = match state {
            TableState::NotCaptured => "it is not captured",
            _ => "the server rejects every UPDATE and DELETE on it while it is published",
        };

        format!("{effect}, because {}", self.cause())
    }

    pub fn status(self, state: TableState, table: &TableName, publication: &str) -> TableStatus {
        let mut status = TableStatus::new(state).with_problem(self.problem(state));

        status.statement = self.statement(table, publication);
        status
    }
}
