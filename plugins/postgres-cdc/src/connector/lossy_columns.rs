//! Finds the columns whose values Debezium's default formats cannot hold. Such a value fails its record.
//!
//! A connector that had offsets before it knew this rule continues to omit the types that it has always omitted.

use std::collections::BTreeSet;

use connect_sql::Result;

use super::catalog;
use super::session::{SqlSession, get};
use super::settings::ConnectorSettings;
use super::startup::SourceOpener;
use crate::Column;
use crate::records::{Loss, RecordFactory};
use connect_copy::memo_keys::OMITTED_TYPES_KEY;

const COLUMNS: &str = "\
    SELECT c.oid, n.nspname::text, c.relname::text, a.attname::text, a.atttypid FROM pg_catalog.pg_class c \
    JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid \
    WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't' AND c.oid >= 16384 AND a.attnum > 0 \
    AND NOT a.attisdropped AND a.atttypid NOT IN (16, 20, 21, 23, 25, 1043, 1184) ORDER BY 2, 3, a.attnum";

pub(super) struct LossyColumn {
    /// `SCHEMA.TABLE.COLUMN`
    pub name: String,
    pub loss: Loss,
    type_oid: u32,
}

pub(super) async fn find(
    session: &SqlSession,
    settings: &ConnectorSettings,
    records: &RecordFactory,
) -> Result<Vec<LossyColumn>> {
    let mut columns = vec![];

    for row in session.query(COLUMNS, &[]).await? {
        let (schema, table, name): (&str, &str, String) = (get(&row, 1)?, get(&row, 2)?, get(&row, 3)?);
        let qualified = format!("{schema}.{table}");

        if settings.tables.matches(schema, table) && records.includes_column(get(&row, 0)?, &qualified, &name) {
            columns.push((
                qualified,
                Column { name, type_oid: get(&row, 4)?, modifier: -1, is_key: false, details: None },
            ));
        }
    }

    let types = catalog::types(session, columns.iter().map(|(_, column)| column.type_oid).collect()).await?;
    let lossy = |(table, column): (String, Column)| {
        let loss = records.loss(&column, &types)?;

        Some(LossyColumn { name: format!("{table}.{}", column.name), loss, type_oid: column.type_oid })
    };
    Ok(columns.into_iter().filter_map(lossy).collect())
}

/// Tells the records which types they may omit. The first task that gets here decides that for all later ones.
pub(super) async fn load_omitted_types(session: &SqlSession, opener: &SourceOpener) -> connect_api::Result<()> {
    let SourceOpener { settings, records, ledger, .. } = opener;
    let reporter = ledger.reporter();
    let memo = reporter.memos().await?.remove(OMITTED_TYPES_KEY);

    // Whatever an explicit setting lets the connector omit may stay omitted once that setting is removed.
    if !records.rejects_omissions() {
        if memo.is_some() {
            reporter.set_memo(OMITTED_TYPES_KEY, None);
        }
        return Ok(());
    }

    if let Some(types) = memo.and_then(|json| serde_json::from_str(&json).ok()) {
        records.set_omitted_types(types);
        return Ok(());
    }

    let mut types = BTreeSet::new();
    if opener.stored_offset().await?.is_some() {
        let columns = find(session, settings, records).await?;
        types.extend(columns.iter().filter(|column| column.loss == Loss::Omitted).map(|column| column.type_oid));
    }

    reporter.set_memo(OMITTED_TYPES_KEY, serde_json::to_string(&types).ok());
    records.set_omitted_types(types);
    reporter.flush().await
}
