//! Describes the columns and keys of the selected tables, for the test of a copy's sink.

use connect_api::{CapturedTable, Result};
use tokio_postgres::Row;
use tokio_postgres::types::Type;

use super::Checks;
use super::tables::Tables;
use crate::connector::catalog;
use crate::connector::session::get;
use crate::records::{RecordFactory, TableRecordBuilder};
use crate::{Column, Relation, ReplicaIdentity};

impl Checks<'_> {
    pub(super) async fn report_definitions(&self, tables: &Tables, records: &RecordFactory) -> Result<()> {
        if !self.settings.publication.is_for_copy && !self.settings.provides_shapes {
            return Ok(());
        }

        let oids: Vec<u32> = tables.matching.iter().filter(|it| !it.is_partition).map(|table| table.oid).collect();
        let query = relations_query(self.session.version(), records.skips_nullable_indexes());

        let rows = self.session.query(&query, &[(&oids, Type::OID_ARRAY)]).await?;
        let relations: Vec<Relation> = rows.iter().map(parse_relation).collect::<Result<_>>()?;

        let type_oids = relations.iter().flat_map(|it| &it.columns).map(|column| column.type_oid).collect();
        let types = catalog::types(self.session, type_oids).await?;

        // The task reports a table for which it cannot build records.
        let builders = relations.iter().filter_map(|relation| records.table(relation, &types).ok());
        let definitions = builders.map(|builder| definition(&builder)).collect();

        self.amend_captured_tables(|captured| captured.definitions = definitions);
        Ok(())
    }
}

/// Builds the query for the tables `$1`. It locks none of them.
fn relations_query(version: u32, skips_nullable_indexes: bool) -> String {
    let key = catalog::key_query(version, "c.oid", skips_nullable_indexes);

    format!(
        "SELECT c.oid, n.nspname::text, c.relname::text, l.labels, l.type_oids, l.modifiers, l.numbers, \
         coalesce(({key})::int4[], '{{}}') \
         FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace, \
         LATERAL (SELECT array_agg(a.attname::text ORDER BY a.attnum) AS labels, \
         array_agg(a.atttypid ORDER BY a.attnum) AS type_oids, array_agg(a.atttypmod ORDER BY a.attnum) AS modifiers, \
         array_agg(a.attnum::int4 ORDER BY a.attnum) AS numbers \
         FROM pg_catalog.pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped) l \
         WHERE c.oid = ANY($1) AND l.labels IS NOT NULL"
    )
}

fn parse_relation(row: &Row) -> Result<Relation> {
    let names: Vec<String> = get(row, 3)?;
    let type_oids: Vec<u32> = get(row, 4)?;
    let modifiers: Vec<i32> = get(row, 5)?;
    let numbers: Vec<i32> = get(row, 6)?;
    let key: Vec<i32> = get(row, 7)?;

    let column = |(index, name): (usize, String)| Column {
        name,
        type_oid: type_oids[index],
        modifier: modifiers[index],
        is_key: key.contains(&numbers[index]),
        details: None,
    };

    let columns = names.into_iter().enumerate().map(column).collect();
    Ok(Relation {
        id: get(row, 0)?,
        schema: get(row, 1)?,
        name: get(row, 2)?,
        identity: ReplicaIdentity::Default,
        columns,
    })
}

fn definition(records: &TableRecordBuilder) -> CapturedTable {
    let relation = records.relation();
    let schemas = records.row_schema().fields().iter().map(|field| field.schema.clone());

    let columns = records.column_names().map(str::to_owned).zip(schemas).collect();
    let has_key = !records.key_positions().is_empty();

    CapturedTable::new((Some(relation.schema.clone()), relation.name.clone()), columns, has_key)
}
