//! Reads one snapshot of a table as rows of text, one file at a time.

use arrow_array::RecordBatch;
use connect_api::async_trait;
use connect_copy::{RowBatch, RowStream};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};

use super::text;
use crate::catalog::Table;
use crate::error::Result;
use crate::files::{Files, Rows};
use crate::snapshot::Edit;

pub(super) struct Scan {
    columns: Vec<String>,
    batches: BoxStream<'static, Result<Rows>>,
}

impl Scan {
    /// A missing table has no rows, and a missing column is null.
    pub async fn start(table: Option<Table>, columns: Vec<String>) -> Result<Scan> {
        let Some(table) = table else { return Ok(Scan { columns, batches: stream::empty().boxed() }) };

        let schema = table.metadata.current_schema();
        let fields = schema.as_struct().fields();
        let mut field_ids: Vec<i32> = fields.iter().filter(|it| columns.contains(&it.name)).map(|it| it.id).collect();

        // The rows count even if all their columns are missing.
        if field_ids.is_empty() {
            field_ids.extend(fields.first().map(|field| field.id));
        }

        let files = Files::new(&table, schema.clone())?;
        let readers = stream::iter(Edit::load(&table).await?.files).then(move |file| {
            let (files, field_ids) = (files.clone(), field_ids.clone());
            async move { files.read(&file, &field_ids).await }
        });

        Ok(Scan { columns, batches: readers.try_flatten().boxed() })
    }

    fn to_rows(&self, batch: &RecordBatch) -> Result<RowBatch> {
        let cells = |name: &String| match batch.column_by_name(name) {
            Some(array) => text::cells(name, array),
            None => Ok(vec![None; batch.num_rows()]),
        };
        let columns: Vec<_> = self.columns.iter().map(cells).collect::<Result<_>>()?;

        let mut rows = RowBatch::new(columns.len());
        for row in 0..batch.num_rows() {
            columns.iter().for_each(|cells| rows.push(cells[row].as_deref().map(str::as_bytes)));
        }
        Ok(rows)
    }
}

#[async_trait]
impl RowStream for Scan {
    async fn next(&mut self) -> connect_api::Result<Option<RowBatch>> {
        let Some(rows) = self.batches.try_next().await? else { return Ok(None) };

        Ok(Some(self.to_rows(&rows.batch)?))
    }
}
