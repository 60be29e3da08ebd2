//! Warns if the target publishes the position table, because a subscriber stops at a table that it lacks.

use connect_api::Value;

use super::{PositionTable, location};
use crate::error::Result;
use crate::grants::text;
use crate::{Database, Dialect, Product};

/// Says for each publication whether it has all tables or lists the table `$2` of the schema `$1`, which may not exist
/// yet. The last column says whether the server can publish whole schemas, which came with version 15.
const PUBLICATIONS: &str = "\
    SELECT p.pubname::text AS name, p.puballtables OR EXISTS (SELECT 1 FROM pg_catalog.pg_publication_rel r \
    JOIN pg_catalog.pg_class c ON c.oid = r.prrelid JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
    WHERE r.prpubid = p.oid AND n.nspname = $1::text::name AND c.relname = $2::text::name) AS has_table, \
    pg_catalog.to_regclass('pg_catalog.pg_publication_namespace') IS NOT NULL AS has_schemas \
    FROM pg_catalog.pg_publication p";

const SCHEMA_PUBLICATIONS: &str = "\
    SELECT p.pubname::text AS name FROM pg_catalog.pg_publication p \
    JOIN pg_catalog.pg_publication_namespace s ON s.pnpubid = p.oid \
    JOIN pg_catalog.pg_namespace n ON n.oid = s.pnnspid WHERE n.nspname = $1::text::name";

/// The most publications that a warning names.
const NAMES_MAX: usize = 10;

pub struct PublicationWarning {
    pub message: String,
    pub remedy: String,
}

impl PositionTable {
    /// Returns a warning if a publication includes the table, or will once the table exists.
    pub async fn check_publications(&self, database: &Database) -> Result<Option<PublicationWarning>> {
        let Some(schema) = self.name.schema.as_deref().filter(|_| database.dialect().product == Product::Postgres)
        else {
            return Ok(None);
        };

        let rows = database.fetch_plain(PUBLICATIONS, &[schema, &self.name.name]).await?;
        let flag = |row: &[Value], index: usize| row.get(index) == Some(&Value::Boolean(true));
        let mut names: Vec<String> = rows.iter().filter(|row| flag(row, 1)).map(|row| text(row, 0).into()).collect();

        if rows.iter().any(|row| flag(row, 2)) {
            let rows = database.fetch_plain(SCHEMA_PUBLICATIONS, &[schema]).await?;
            names.extend(rows.iter().map(|row| text(row, 0).to_owned()));
        }

        names.sort_unstable();
        names.dedup();
        names.truncate(NAMES_MAX);

        Ok((!names.is_empty()).then(|| self.publication_warning(schema, &names)))
    }

    fn publication_warning(&self, schema: &str, publications: &[String]) -> PublicationWarning {
        let dialect = Dialect::new(Product::Postgres);
        let noun = if publications.len() == 1 { "publication" } else { "publications" };

        let message = format!(
            "the sink's table {} is part of the target's {noun} {}, so a subscriber that lacks it stops",
            self.name,
            publications.join(", ")
        );
        let remedy = format!(
            "Run this on each subscriber: CREATE SCHEMA IF NOT EXISTS {}; {};",
            dialect.quote(schema),
            location::create_table(dialect, &self.name)
        );

        PublicationWarning { message, remedy }
    }
}
