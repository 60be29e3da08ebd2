//! Lists the database's tables, with the facts that decide whether and how each one can be published.

use std::collections::{HashMap, HashSet};
use std::iter::successors;

use connect_api::tables::{TableState, TableStatus};
use tokio_postgres::types::Type;

use crate::connector::definition::TABLE_EXCLUDE_LIST;
use crate::connector::identity::Identity;
use crate::connector::incremental::qualified;
use crate::connector::insert_only;
use crate::connector::membership::with_published;
use crate::connector::publication::{ExistingPublication, Publication, TableName};
use crate::connector::session::{SqlSession, get};
use crate::connector::startup::SourceOpener;
use crate::connector::write_safety::{ALTER_SOURCE_REMEDY, IdentityFacts, WriteHazard};
use crate::stream::identifier;

/// A table that the configuration can select.
#[derive(Debug, Clone, Default)]
pub(in crate::connector) struct SelectedTable {
    pub oid: u32,
    pub name: TableName,
    pub is_partition: bool,
    pub is_published: bool,
    pub is_partitioned: bool,
    pub identity: IdentityFacts,
    pub current_identity: Identity,
    /// The identity that would use its key.
    pub key_identity: Option<Identity>,
    pub is_in_extension: bool,
    /// The transaction that has last changed its row in `pg_class`.
    pub version: i64,
    pub is_owned: bool,
    /// Whether this is a partition whose changes are published under the name of a table above it.
    pub(super) has_published_ancestor: bool,
    pub(super) has_published_partition: bool,
    /// The partitioned tables above it.
    pub(super) ancestors: Vec<u32>,
    /// The tables below it, at any depth.
    pub partitions: Vec<u32>,
    /// Whether the user cannot publish one of its partitions by itself.
    pub has_unowned_partition: bool,
    /// Whether it is a [split](crate::connector::split) table, or a partition of one whose changes the server does not send.
    pub is_withheld: bool,
    /// Whether the publication of the partitions of split tables names it.
    pub is_in_parts: bool,
    /// Whether the [`insert_only`] publication has it or a table above it, and the main one does not.
    pub is_insert_only: bool,
    /// Whether the server has counted an update or a delete on it or on a partition. Set only with that publication.
    pub has_rewrites: bool,
    /// Whether its present replica identity lets a copy follow its changes.
    pub has_usable_key: bool,
    /// Whether it stores large values, and its key could be its identity. Set only if the connector prefers keys.
    pub is_full_expensive: bool,
    /// Whether the publication has a column list or a row filter for it.
    pub is_restricted: bool,
    /// Whether that column list omits a column of its primary key, or that row filter uses another column.
    pub(super) is_restricted_beyond_key: bool,
    /// The table itself or one of its partitions, if that is not safe to publish. A split table is judged by itself.
    pub hazard: Option<(TableName, WriteHazard)>,
}

impl SelectedTable {
    /// Returns the name as the filters see it.
    pub fn qualified_name(&self) -> String {
        format!("{}.{}", self.name.0, self.name.1)
    }

    pub fn is_safe(&self) -> bool {
        self.hazard.is_none()
    }

    /// Returns whether it has rows whose updates and deletes are published.
    pub fn stores_published_rows(&self) -> bool {
        !self.is_partitioned
            && !self.is_withheld
            && !self.is_insert_only
            && (self.is_published || self.has_published_ancestor)
    }

    pub fn is_split(&self) -> bool {
        self.is_partitioned && self.is_withheld
    }

    pub fn has_primary_key(&self) -> bool {
        self.key_identity == Some(Identity::Default)
    }

    /// Returns whether the default replica identity of a new partition suffices, because it inherits the primary key.
    pub fn has_safe_new_partitions(&self) -> bool {
        self.has_primary_key() && !self.is_restricted_beyond_key
    }

    /// Returns its OID, and the OIDs of the partitioned tables above it.
    pub fn with_ancestors(&self) -> impl Iterator<Item = u32> {
        self.ancestors.iter().copied().chain([self.oid])
    }

    /// Returns whether nothing sends its rows, under any name.
    pub fn is_unpublished(&self) -> bool {
        !(self.is_published || self.has_published_ancestor || self.has_published_partition)
    }

    pub fn is_missing_from(&self, publication: &ExistingPublication) -> bool {
        !self.is_published && !self.has_published_ancestor && !publication.contains(&self.name)
    }

    /// Returns why the table must not be published: the server would then reject its updates and deletes.
    pub(super) fn identity_problem(
        &self,
        publication: &Publication,
        existing: &ExistingPublication,
    ) -> Option<TableStatus> {
        let (part, hazard) = self.hazard.as_ref().filter(|_| existing.operations.needs_replica_identity())?;

        let mut status = hazard.status(TableState::NotCaptured, part, &publication.name);
        if *hazard == WriteHazard::NoIdentity && publication.suggests_alter_source() {
            status.problem = status.problem.map(|problem| format!("{problem}. {ALTER_SOURCE_REMEDY}"));
        }
        Some(status)
    }

    pub(super) fn add_statement(&self, publication: &Publication) -> String {
        format!("ALTER PUBLICATION {} ADD TABLE ONLY {}", identifier(&publication.name), qualified(&self.name))
    }

    pub(super) fn not_captured(&self, publication: &Publication, reason: &str) -> TableStatus {
        let status = TableStatus::new(TableState::NotCaptured).with_problem(format!("it is not captured: {reason}"));

        status.with_statement(self.add_statement(publication))
    }

    /// Returns why the connector cannot publish the table.
    pub(super) fn obstacle(&self, opener: &SourceOpener, existing: &ExistingPublication) -> Option<TableStatus> {
        let publication = &opener.settings.publication;

        if let Some(name) = opener.excluded_as(self) {
            let problem = format!(
                "it is not captured, because {TABLE_EXCLUDE_LIST} has its former name {name}. Change that entry to the \
                 new name, or remove it to copy the table"
            );
            return Some(
                TableStatus::new(TableState::NotCaptured).with_problem(problem).with_setting(TABLE_EXCLUDE_LIST),
            );
        }

        let foreign = || (!self.is_owned).then(|| self.not_captured(publication, "only its owner can publish it"));

        self.identity_problem(publication, existing).filter(|_| !existing.takes_only_inserts(self)).or_else(foreign)
    }

    /// Returns why the connector cannot publish this partition of a split table.
    pub(super) fn partition_obstacle(
        &self,
        publication: &Publication,
        existing: &ExistingPublication,
    ) -> Option<TableStatus> {
        let problem = "it is not captured: only its owner can publish it. Give it the owner of its table";
        let foreign = || (!self.is_owned).then(|| TableStatus::new(TableState::NotCaptured).with_problem(problem));

        self.identity_problem(publication, existing).or_else(foreign)
    }

    /// Returns whether its key would be a usable identity. `root` is the highest table above it.
    fn can_use_key(&self, root: Option<&SelectedTable>) -> bool {
        let has_key_identity =
            |root: &SelectedTable| root.has_primary_key() && root.current_identity == Identity::Default;
        let is_restricted = root.unwrap_or(self).is_restricted;

        self.key_identity.is_some() && root.is_none_or(has_key_identity) && !is_restricted
    }

    /// `root` is the highest table above it, whose key its events have.
    fn is_identity_usable(&self, root: Option<&SelectedTable>) -> bool {
        self.identity.hazard().is_none()
            && match (&self.current_identity, root) {
                (Identity::Full, _) => true,
                (Identity::Default, root) => root.is_none_or(SelectedTable::has_primary_key),
                (_, root) => root.is_none() && !self.has_primary_key(),
            }
    }
}

/// The condition on a table `c` for [`SelectedTable::is_restricted_beyond_key`]. Only partitioned tables are examined.
const IS_RESTRICTED_BEYOND_KEY: &str = "\
    c.relkind = 'p' AND EXISTS (SELECT FROM pg_catalog.pg_publication_rel r \
    JOIN pg_catalog.pg_index i ON i.indrelid = r.prrelid AND i.indisprimary \
    JOIN pg_catalog.pg_attribute a ON a.attrelid = r.prrelid AND a.attnum > 0 \
    WHERE r.prpubid = (SELECT id FROM pub) AND r.prrelid = c.oid \
    AND CASE WHEN a.attnum = ANY((i.indkey::int2[])[0:i.indnkeyatts - 1]) THEN a.attnum <> ALL(r.prattrs) \
    ELSE strpos(r.prqual::text, ':varattno ' || a.attnum || ' ') > 0 END)";

/// Returns the condition that the table `c` has stored a value outside of its row, if the connector needs to know. It
/// relies on statistics, because reading the size would lock the table.
pub(in crate::connector) fn has_large_values(publication: &Publication) -> &'static str {
    if !publication.prefers_keys {
        return "false";
    }

    "c.reltoastrelid <> 0 AND (pg_catalog.pg_stat_get_tuples_inserted(c.reltoastrelid) > 0 \
     OR coalesce((SELECT t.relpages > 0 FROM pg_catalog.pg_class t WHERE t.oid = c.reltoastrelid), false))"
}

/// Builds the query for [`list_tables`]. It locks no table, and so sees all of them as of one moment.
fn tables_query(version: u32, publication: &Publication) -> String {
    let kinds = if version >= 13 { "'r', 'p'" } else { "'r'" };
    let is_restricted = match version {
        15.. => {
            "c.oid IN (SELECT r.prrelid FROM pg_catalog.pg_publication_rel r JOIN pub ON pub.id = r.prpubid \
             WHERE r.prattrs IS NOT NULL OR r.prqual IS NOT NULL)"
        }
        _ => "false",
    };
    let is_restricted_beyond_key = if version >= 15 { IS_RESTRICTED_BEYOND_KEY } else { "false" };

    format!(
        "{} SELECT c.oid, n.nspname::text, c.relname::text, c.relispartition, p.id IS NOT NULL, c.relkind = 'p', \
         pg_catalog.pg_has_role(c.relowner, 'USAGE'), \
         (SELECT i.inhparent FROM pg_catalog.pg_inherits i WHERE i.inhrelid = c.oid AND c.relispartition), {}, \
         {is_restricted}, {}, c.xmin::text::int8, c.oid IN (SELECT d.objid FROM pg_catalog.pg_depend d \
         WHERE d.refclassid = 'pg_catalog.pg_extension'::regclass AND d.classid = 'pg_catalog.pg_class'::regclass \
         AND d.deptype = 'e'), c.oid IN (SELECT id FROM withheld), \
         c.oid IN (SELECT r.prrelid FROM pg_catalog.pg_publication_rel r WHERE r.prpubid = (SELECT parts FROM split)), \
         {is_restricted_beyond_key}, {}, c.oid IN (SELECT r.prrelid FROM pg_catalog.pg_publication_rel r \
         WHERE r.prpubid = (SELECT id FROM inserts) EXCEPT SELECT r.prrelid FROM pg_catalog.pg_publication_rel r \
         WHERE r.prpubid = (SELECT id FROM pub)), CASE WHEN EXISTS (SELECT FROM inserts) THEN {} ELSE false END \
         FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
         LEFT JOIN published p ON p.id = c.oid WHERE c.relkind IN ({kinds}) AND c.relpersistence = 'p' ORDER BY 2, 3",
        with_published(version),
        IdentityFacts::select_list(version, publication.is_dedicated()),
        Identity::select_list(version),
        has_large_values(publication),
        insert_only::has_rewrites("c.oid"),
    )
}

/// Lists all tables that can be published, including system tables.
pub(in crate::connector) async fn list_tables(
    session: &SqlSession,
    publication: &Publication,
) -> connect_sql::Result<Vec<SelectedTable>> {
    let query = tables_query(session.version(), publication);
    let rows = session.query(&query, &[(&publication.name, Type::TEXT)]).await?;

    let (mut tables, mut parents) = (Vec::with_capacity(rows.len()), HashMap::new());
    for row in &rows {
        let mut table = SelectedTable {
            oid: get(row, 0)?,
            name: (get(row, 1)?, get(row, 2)?),
            is_partition: get(row, 3)?,
            is_published: get(row, 4)?,
            is_partitioned: get(row, 5)?,
            is_owned: get(row, 6)?,
            identity: IdentityFacts {
                is_full: get(row, 8)?,
                index_has_stored_column: get(row, 9)?,
                has_stored_column: get(row, 10)?,
                has_virtual_column: get(row, 11)?,
                is_outside_column_list: get(row, 12)?,
                is_partly_published: get(row, 13)?,
                is_outside_row_filter: get(row, 14)?,
            },
            is_restricted: get(row, 15)?,
            current_identity: Identity::from_code(get(row, 16)?),
            key_identity: get::<Option<&str>>(row, 17)?.map(Identity::from_code),
            version: get(row, 18)?,
            is_in_extension: get(row, 19)?,
            is_withheld: get(row, 20)?,
            is_in_parts: get(row, 21)?,
            is_restricted_beyond_key: get(row, 22)?,
            is_full_expensive: get(row, 23)?,
            is_insert_only: get(row, 24)?,
            has_rewrites: get(row, 25)?,
            ..SelectedTable::default()
        };
        table.hazard = table.identity.hazard().map(|hazard| (table.name.clone(), hazard));

        parents.extend(get::<Option<u32>>(row, 7)?.map(|parent| (table.oid, parent)));
        tables.push(table);
    }

    link_partitions(&mut tables, &parents);
    Ok(tables)
}

/// Updates the list as if the tables `oids` had been given a safe replica identity.
pub(in crate::connector) fn assume_safe(tables: &mut [SelectedTable], oids: &HashSet<u32>) {
    for table in tables.iter_mut() {
        let hazard = table.identity.hazard().filter(|_| !oids.contains(&table.oid));
        table.hazard = hazard.map(|hazard| (table.name.clone(), hazard));
        table.partitions.clear();
    }

    let parents = tables.iter().filter_map(|table| Some((table.oid, *table.ancestors.first()?))).collect();
    link_partitions(tables, &parents);
}

/// Sets the properties that depend on the partitions below a table, or on the tables above it.
fn link_partitions(tables: &mut [SelectedTable], parents: &HashMap<u32, u32>) {
    let indexes: HashMap<u32, usize> = tables.iter().enumerate().map(|(index, table)| (table.oid, index)).collect();

    for index in 0..tables.len() {
        let ancestors = successors(parents.get(&tables[index].oid), |oid| parents.get(*oid));
        tables[index].ancestors = ancestors.clone().copied().collect();

        let root = ancestors.clone().last().and_then(|oid| indexes.get(oid)).map(|root| &tables[*root]);
        let can_use_key = tables[index].can_use_key(root);
        tables[index].has_usable_key = tables[index].is_identity_usable(root);
        tables[index].is_full_expensive &= can_use_key;

        let oid = tables[index].oid;
        let is_unowned_leaf = !tables[index].is_partitioned && !tables[index].is_owned && !tables[index].is_in_parts;

        for &ancestor in ancestors.filter_map(|oid| indexes.get(oid)) {
            tables[index].has_published_ancestor |= tables[ancestor].is_published;
            tables[ancestor].has_published_partition |= tables[index].is_published;
            tables[index].is_insert_only |= tables[ancestor].is_insert_only;
            tables[ancestor].has_rewrites |= tables[index].has_rewrites;
            tables[ancestor].has_unowned_partition |= is_unowned_leaf;
            tables[ancestor].partitions.push(oid);

            if tables[ancestor].is_safe() && !tables[ancestor].is_split() {
                tables[ancestor].hazard = tables[index].hazard.clone();
            }
        }
    }
}
