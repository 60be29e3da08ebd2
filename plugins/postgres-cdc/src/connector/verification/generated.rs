//! Adds the generated columns that the server does not publish to a verification. The target computes them itself, and
//! gets other values if it has another function, collation or locale.

use connect_api::Result;
use connect_change_events::{FieldType, TimeUnit};
use connect_copy::{SourceColumn, SourceShape};
use tokio_postgres::types::Type;

use super::column_type;
use crate::Column;
use crate::connector::catalog;
use crate::connector::session::{SqlSession, get};
use crate::connector::structure::Structure;
use crate::records::{RecordFactory, TableRecordBuilder};

/// Selects the columns `$2` of the table `$1` that the user may read.
const READABLE_COLUMNS: &str = "\
    SELECT a.attname::text, a.atttypid, a.atttypmod, t.typcategory = 'A' FROM pg_catalog.pg_attribute a \
    JOIN pg_catalog.pg_type t ON t.oid = a.atttypid WHERE a.attrelid = $1 AND a.attname::text = ANY($2) \
    AND pg_catalog.has_column_privilege(a.attrelid, a.attnum, 'SELECT') ORDER BY a.attnum";

/// Appends the columns to the shape. It skips one that is hidden, or is computed from a hidden one.
pub(super) async fn add_columns(
    session: &SqlSession,
    factory: &RecordFactory,
    records: &TableRecordBuilder,
    shape: &mut SourceShape,
) -> Result<()> {
    let stated = Structure::load(session, factory, records).await?.to_shape(records, None);
    let computable = stated.columns.into_iter().filter(|column| column.generation.is_some());
    let names: Vec<String> = computable.map(|it| it.name).filter(|it| shape.generated_columns.contains(it)).collect();

    let table = records.relation().id;
    let rows = session.query(READABLE_COLUMNS, &[(&table, Type::OID), (&names, Type::TEXT_ARRAY)]).await?;

    for row in &rows {
        let column =
            Column { name: get(row, 0)?, type_oid: get(row, 1)?, modifier: get(row, 2)?, is_key: false, details: None };
        let types = catalog::types(session, [column.type_oid].into()).await?;
        let type_name = types.element_type_name(&column);

        let field_type = match (records.value_rules().is_exact, get(row, 3)?) {
            (true, _) => FieldType::ServerText(type_name.to_owned()),
            (false, true) => FieldType::Array(Box::new(field_type(type_name))),
            (false, false) => field_type(type_name),
        };

        shape.comparable_generated_columns.push((shape.columns.len(), field_type));
        shape.columns.push(SourceColumn { column_type: column_type(type_name, None), name: column.name.clone() });
    }
    Ok(())
}

/// Only another PostgreSQL server can be expected to print the remaining types in the same way.
fn field_type(type_name: &str) -> FieldType {
    match type_name {
        "bool" => FieldType::Boolean,
        "int2" | "int4" | "int8" => FieldType::Int64,
        "numeric" => FieldType::Decimal(None),
        "float4" => FieldType::Float32,
        "float8" => FieldType::Float64,
        "text" | "varchar" | "bpchar" => FieldType::Text,
        "json" | "jsonb" => FieldType::Json,
        "uuid" => FieldType::Uuid,
        "bytea" => FieldType::Bytes,
        "date" => FieldType::Date,
        "time" => FieldType::Time(TimeUnit::Micros),
        "timestamp" => FieldType::Timestamp(TimeUnit::Micros),
        "timestamptz" => FieldType::ZonedTimestamp,
        _ => FieldType::ServerText(type_name.to_owned()),
    }
}
