//! The publication, which says whose changes the server sends. It is made where it is missing.

use std::collections::{BTreeSet, HashSet};

use connect_api::{ConnectError, Result};
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::definition::{PUBLICATION_AUTOCREATE_MODE, PUBLICATION_NAME};
use super::filter::Tables;
use super::session::{Session, get};
use crate::stream::identifier;

const PUBLICATION: &str = "SELECT p.puballtables FROM pg_catalog.pg_publication p WHERE p.pubname = $1";

/// A publication waits for whoever works on one of its tables, and nobody who reads or writes waits behind it. The
/// clean-up of the server gives way, but only to those who wait for longer than its `deadlock_timeout` of a second.
const LOCK_WAIT: &str = "SET LOCAL lock_timeout = '10s'";

/// The tables that a publication names, and not their partitions.
const MEMBERS: &str = "\
    SELECT n.nspname::text, c.relname::text FROM pg_catalog.pg_publication_rel r \
    JOIN pg_catalog.pg_publication p ON p.oid = r.prpubid JOIN pg_catalog.pg_class c ON c.oid = r.prrelid \
    JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE p.pubname = $1 ORDER BY 1, 2";

/// The schemas that a publication names, all of whose tables it has.
const SCHEMAS: &str = "\
    SELECT n.nspname::text FROM pg_catalog.pg_publication_namespace s \
    JOIN pg_catalog.pg_publication p ON p.oid = s.pnpubid JOIN pg_catalog.pg_namespace n ON n.oid = s.pnnspid \
    WHERE p.pubname = $1";
/// The first version that publishes whole schemas.
const WITH_SCHEMAS: u32 = 15;

/// Those that a publication may name.
const TABLES: &str = "\
    SELECT n.nspname::text, c.relname::text FROM pg_catalog.pg_class c \
    JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
    WHERE c.relkind::text = ANY($1) AND c.relpersistence = 'p' ORDER BY 1, 2";

/// The tables whose changes come of a publication, with those of its schemas.
const PUBLISHED: &str = "\
    SELECT p.schemaname::text, p.tablename::text FROM pg_catalog.pg_publication_tables p \
    WHERE p.pubname = $1 ORDER BY 1, 2";

/// The tables of a publication whose rows the server cannot name in a change.
const WITHOUT_IDENTITY: &str = "\
    SELECT t.schemaname::text, t.tablename::text FROM pg_catalog.pg_publication_tables t \
    JOIN pg_catalog.pg_publication p ON p.pubname = t.pubname \
    JOIN pg_catalog.pg_namespace n ON n.nspname = t.schemaname \
    JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname = t.tablename \
    WHERE t.pubname = $1 AND (p.pubupdate OR p.pubdelete) AND c.relkind = 'r' AND c.relreplident <> 'f' \
    AND NOT EXISTS (SELECT FROM pg_catalog.pg_index i WHERE i.indrelid = c.oid \
    AND (c.relreplident = 'd' AND i.indisprimary OR c.relreplident = 'i' AND i.indisreplident)) ORDER BY 1, 2";

/// Tables that are no partitions: whether these are published under their own names is a matter of the publication.
const WHOLE_TABLES: &str = "\
    SELECT n.nspname::text, c.relname::text FROM pg_catalog.pg_class c \
    JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
    WHERE c.relkind = 'r' AND NOT c.relispartition AND c.relpersistence = 'p' ORDER BY 1, 2";

/// Partitions that come under their own names, each behind the table that they are all of.
const PARTITIONS: &str = "\
    SELECT rn.nspname::text, r.relname::text, p.schemaname::text, p.tablename::text \
    FROM pg_catalog.pg_publication_tables p JOIN pg_catalog.pg_namespace n ON n.nspname = p.schemaname \
    JOIN pg_catalog.pg_class c ON c.relnamespace = n.oid AND c.relname = p.tablename \
    JOIN pg_catalog.pg_class r ON r.oid = pg_catalog.pg_partition_root(c.oid) \
    JOIN pg_catalog.pg_namespace rn ON rn.oid = r.relnamespace \
    WHERE p.pubname = $1 AND c.relispartition ORDER BY 1, 2, 3, 4";
/// The first version that publishes partitions as one table.
const WITH_ROOTS: u32 = 13;

/// `publication.autocreate.mode`
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Creation {
    Disabled,
    AllTables,
    /// Those whose changes are read.
    Filtered,
    NoTables,
}

/// The settings about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Publication {
    pub name: String,
    pub creation: Creation,
    /// Whether partitions are published as one table.
    pub has_roots: bool,
}

/// A publication that is there.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Found {
    has_all_tables: bool,
    /// Schemas with all of their tables.
    schemas: Vec<String>,
    tables: Vec<Name>,
}

/// Schema and name of a table.
type Name = (String, String);

impl Creation {
    pub fn of_word(word: &str) -> Option<Creation> {
        Some(match word.to_ascii_lowercase().as_str() {
            "disabled" => Creation::Disabled,
            "all_tables" => Creation::AllTables,
            "filtered" => Creation::Filtered,
            "no_tables" => Creation::NoTables,
            _ => return None,
        })
    }
}

impl Publication {
    /// Sees to it that it is there, and has the tables that it should have.
    pub async fn prepare(&self, session: &Session, chosen: &Tables) -> Result<()> {
        let name: &str = &self.name;
        let rows = session.rows(PUBLICATION, &[(&name, Type::TEXT)]).await?;
        let found = match rows.first() {
            Some(row) => {
                let members = session.rows(MEMBERS, &[(&name, Type::TEXT)]).await?;
                let has_schemas = session.version() >= WITH_SCHEMAS;
                let schemas = if has_schemas { session.rows(SCHEMAS, &[(&name, Type::TEXT)]).await? } else { vec![] };
                let schemas = schemas.iter().map(|row| get(row, 0)).collect::<connect_sql::Result<Vec<String>>>()?;
                Some(Found { has_all_tables: get(row, 0)?, schemas, tables: names(&members)? })
            }
            None => None,
        };
        let wanted = if self.creation == Creation::Filtered { self.wanted(session, chosen).await? } else { vec![] };
        if let Some(statement) = self.statement(found.as_ref(), &wanted)? {
            tracing::info!(statement, "the publication is made, or changed");
            let done = session.execute(&format!("{LOCK_WAIT}; {statement}")).await;
            done.map_err(|error| error.within(format_args!("{statement} (see {PUBLICATION_AUTOCREATE_MODE})")))?;
        }
        self.say_what_it_lacks(session, chosen).await?;
        self.say_what_comes_in_parts(session, chosen).await
    }

    /// This breaks programs that have nothing to do with the connector, and outlasts it.
    pub async fn say_what_cannot_be_changed(&self, session: &Session) -> Result<()> {
        let name: &str = &self.name;
        let tables = names(&session.rows(WITHOUT_IDENTITY, &[(&name, Type::TEXT)]).await?)?;
        if !tables.is_empty() {
            tracing::warn!(
                tables = listed(&tables),
                publication = name,
                "the server refuses UPDATE and DELETE of published tables without a primary key: give them one, or \
                 REPLICA IDENTITY FULL, or publish the chosen tables alone by {PUBLICATION_AUTOCREATE_MODE}=filtered"
            );
        }
        Ok(())
    }

    /// A publication that somebody else has made may lack tables that the settings name.
    async fn say_what_it_lacks(&self, session: &Session, chosen: &Tables) -> Result<()> {
        if !chosen.are_named() && chosen.signals().is_none() {
            return Ok(());
        }
        let name: &str = &self.name;
        let tables = names(&session.rows(WHOLE_TABLES, &[]).await?)?;
        if let Some((schema, name)) = chosen.signals().filter(|signals| !tables.contains(signals)) {
            tracing::warn!(schema, name, "there is no table with signals: make it, and restart the connector");
        }
        let published = names(&session.rows(PUBLISHED, &[(&name, Type::TEXT)]).await?)?;
        if let Some(remedy) = self.remedy(&tables, &published, chosen) {
            tracing::warn!(remedy, "the publication lacks tables that the settings choose: nothing is read of them");
        }
        Ok(())
    }

    /// Where partitions come under their own names, nothing may come under that of their table.
    async fn say_what_comes_in_parts(&self, session: &Session, chosen: &Tables) -> Result<()> {
        if !chosen.are_named() || session.version() < WITH_ROOTS {
            return Ok(());
        }
        let name: &str = &self.name;
        let partitions = session.rows(PARTITIONS, &[(&name, Type::TEXT)]).await?;
        let pair = |row: &Row| Ok(((get(row, 0)?, get(row, 1)?), (get(row, 2)?, get(row, 3)?)));
        let partitions = partitions.iter().map(pair).collect::<connect_sql::Result<Vec<(Name, Name)>>>()?;
        let unread = in_unread_parts(&partitions, chosen);
        if !unread.is_empty() {
            let tables = listed(&unread);
            let remedy = format!("ALTER PUBLICATION {} SET (publish_via_partition_root)", identifier(name));
            tracing::warn!(tables, remedy, "nothing is read of tables whose partitions have names that are not chosen");
        }
        Ok(())
    }

    /// The statement that adds the tables which are chosen and not published, if there are any.
    fn remedy(&self, tables: &[Name], published: &[Name], chosen: &Tables) -> Option<String> {
        let published: HashSet<&Name> = published.iter().collect();
        let is_missing = |table: &&Name| chosen.names(&table.0, &table.1) && !published.contains(table);
        let missing: Vec<Name> = tables.iter().filter(is_missing).cloned().collect();
        let name = identifier(&self.name);
        (!missing.is_empty()).then(|| format!("ALTER PUBLICATION {name} ADD TABLE {}", listed(&missing)))
    }

    async fn wanted(&self, session: &Session, chosen: &Tables) -> Result<Vec<Name>> {
        // Older servers publish partitions alone.
        let kinds: &[&str] = if session.version() >= 13 { &["r", "p"] } else { &["r"] };
        let rows = session.rows(TABLES, &[(&kinds, Type::TEXT_ARRAY)]).await?;
        Ok(names(&rows)?.into_iter().filter(|(schema, name)| chosen.has(schema, name)).collect())
    }

    /// The statements that are needed.
    fn statement(&self, found: Option<&Found>, wanted: &[Name]) -> Result<Option<String>> {
        let name = identifier(&self.name);
        let options = if self.has_roots { " WITH (publish_via_partition_root = true)" } else { "" };
        let refused = |setting: &str, why: String| Err(ConnectError::config(format!("{setting}: {why}")));
        match (self.creation, found) {
            (Creation::Disabled, None) => {
                let remedy = format!("Make it (CREATE PUBLICATION), or choose another {PUBLICATION_AUTOCREATE_MODE}");
                refused(PUBLICATION_NAME, format!("there is no publication {name}. {remedy}"))
            }
            (Creation::AllTables, None) => Ok(Some(format!("CREATE PUBLICATION {name} FOR ALL TABLES{options}"))),
            (Creation::NoTables, None) => Ok(Some(format!("CREATE PUBLICATION {name}{options}"))),
            (Creation::Filtered, _) if wanted.is_empty() => {
                refused(PUBLICATION_AUTOCREATE_MODE, "no table is chosen that could be published".to_owned())
            }
            (Creation::Filtered, None) => {
                Ok(Some(format!("CREATE PUBLICATION {name} FOR TABLE {}{options}", listed(wanted))))
            }
            (Creation::Filtered, Some(Found { has_all_tables: true, .. })) => refused(
                PUBLICATION_AUTOCREATE_MODE,
                format!("the publication {name} is there for all tables. Drop it, or choose all_tables"),
            ),
            // Somebody else has made it, and may read it. SET would take its schemas out.
            (Creation::Filtered, Some(Found { schemas, tables, .. })) if !schemas.is_empty() => {
                let is_missing = |table: &&Name| !schemas.contains(&table.0) && !tables.contains(table);
                let missing: Vec<Name> = wanted.iter().filter(is_missing).cloned().collect();
                Ok((!missing.is_empty()).then(|| format!("ALTER PUBLICATION {name} ADD TABLE {}", listed(&missing))))
            }
            (Creation::Filtered, Some(Found { tables, .. })) if tables != wanted => {
                Ok(Some(format!("ALTER PUBLICATION {name} SET TABLE {}", listed(wanted))))
            }
            (_, Some(_)) => Ok(None),
        }
    }
}

/// The tables that the settings name, and that come under the names of partitions which these leave out.
fn in_unread_parts(partitions: &[(Name, Name)], chosen: &Tables) -> Vec<Name> {
    let is_unread = |(table, part): &&(Name, Name)| chosen.names(&table.0, &table.1) && !chosen.has(&part.0, &part.1);
    let tables: BTreeSet<&Name> = partitions.iter().filter(is_unread).map(|(table, _)| table).collect();
    tables.into_iter().cloned().collect()
}

fn names(rows: &[Row]) -> connect_sql::Result<Vec<Name>> {
    rows.iter().map(|row| Ok((get(row, 0)?, get(row, 1)?))).collect()
}

/// Names of tables in statements.
fn listed(tables: &[Name]) -> String {
    let quoted = tables.iter().map(|(schema, name)| format!("{}.{}", identifier(schema), identifier(name)));
    quoted.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn statement(creation: Creation, found: Option<Found>, wanted: &[Name]) -> Result<Option<String>> {
        let publication = Publication { name: "shop".to_owned(), creation, has_roots: false };
        publication.statement(found.as_ref(), wanted)
    }

    fn orders() -> Vec<Name> {
        vec![("public".to_owned(), "or\"ders".to_owned())]
    }

    #[test]
    fn a_publication_is_made_where_it_is_missing() {
        for (creation, made) in [
            (Creation::AllTables, "CREATE PUBLICATION \"shop\" FOR ALL TABLES"),
            (Creation::NoTables, "CREATE PUBLICATION \"shop\""),
            (Creation::Filtered, "CREATE PUBLICATION \"shop\" FOR TABLE \"public\".\"or\"\"ders\""),
        ] {
            assert_eq!(statement(creation, None, &orders()).unwrap().as_deref(), Some(made));
        }
        assert!(statement(Creation::Disabled, None, &[]).unwrap_err().message().starts_with(PUBLICATION_NAME));
        assert!(statement(Creation::Filtered, None, &[]).is_err());
    }

    #[test]
    fn tables_that_are_missing_are_named_with_what_to_do() {
        let publication = Publication { name: "shop".to_owned(), creation: Creation::AllTables, has_roots: false };
        let chosen = Tables::named("public.*").unwrap();
        let named = |name: &str| ("public".to_owned(), name.to_owned());
        let tables = [named("items"), named("orders"), ("other".to_owned(), "users".to_owned())];
        let remedy = |published: &[Name]| publication.remedy(&tables, published, &chosen);
        let added = "ALTER PUBLICATION \"shop\" ADD TABLE \"public\".\"items\"";
        assert_eq!(remedy(&[named("orders")]).as_deref(), Some(added));
        assert_eq!(remedy(&tables), None);
    }

    /// Without a word, nothing would be read of them.
    #[test]
    fn tables_that_come_as_partitions_are_named() {
        let named = |name: &str| ("public".to_owned(), name.to_owned());
        let partitions = [("orders", "orders_1"), ("orders", "orders_2"), ("users", "users_1")];
        let partitions = partitions.map(|(table, part)| (named(table), named(part)));
        let unread = |list: &str| in_unread_parts(&partitions, &Tables::named(list).unwrap());
        assert_eq!(unread("public.orders"), [named("orders")]);
        assert!(unread("public.orders.*").is_empty(), "the partitions are chosen, too");
    }

    #[test]
    fn one_that_is_there_is_used() {
        let found = |has_all_tables, tables| Some(Found { has_all_tables, schemas: vec![], tables });
        for creation in [Creation::Disabled, Creation::AllTables, Creation::NoTables, Creation::Filtered] {
            assert_eq!(statement(creation, found(false, orders()), &orders()).unwrap(), None, "{creation:?}");
        }
        let changed = statement(Creation::Filtered, found(false, vec![]), &orders()).unwrap().unwrap();
        assert!(changed.starts_with("ALTER PUBLICATION \"shop\" SET TABLE \"public\""), "{changed}");
        assert!(statement(Creation::Filtered, found(true, vec![]), &orders()).is_err());
    }

    /// Others may read it, too.
    #[test]
    fn one_with_whole_schemas_keeps_them() {
        for (schema, tables, changed) in [
            ("public", vec![], None),
            ("sales", orders(), None),
            ("sales", vec![], Some("ALTER PUBLICATION \"shop\" ADD TABLE \"public\".\"or\"\"ders\"")),
        ] {
            let found = Found { has_all_tables: false, schemas: vec![schema.to_owned()], tables };
            let statement = statement(Creation::Filtered, Some(found), &orders()).unwrap();
            assert_eq!(statement.as_deref(), changed, "{schema}");
        }
    }
}
