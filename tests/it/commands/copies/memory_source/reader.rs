//! Reads the source for a verification. Its rows have no versions.

use connect_api::{FieldMap, Props, Record, Result, Value, async_trait};
use connect_copy::{
    ColumnType, EventKind, Key, LogPosition, Row, RowStream, Source, SourceColumn, SourceShape, SourceTable,
};

use super::{Change, QUALIFIED_TABLE, SENT, events, memory, read_log, snapshot};

pub(super) struct Reader {
    props: Props,
    shape: SourceShape,
}

impl Reader {
    pub(super) fn new(props: &Props) -> Reader {
        let column = |name: &str| SourceColumn { name: name.to_owned(), column_type: ColumnType::default() };
        let shape = SourceShape {
            columns: vec![column("id"), column("note")],
            key: vec![0],
            fields: vec![0, 1],
            has_copy_markers: true,
            ..SourceShape::default()
        };

        Reader { props: props.clone(), shape }
    }
}

#[async_trait]
impl Source for Reader {
    async fn tables(&mut self) -> Result<Vec<String>> {
        Ok(vec![QUALIFIED_TABLE.to_owned()])
    }

    async fn open(&self, _table: &str) -> Result<Box<dyn SourceTable>> {
        Ok(Box::new(Reader::new(&self.props)))
    }

    async fn position(&self) -> Result<LogPosition> {
        Ok(LogPosition(read_log(&self.props).len().to_string()))
    }

    fn has_sent(&self, offset: &FieldMap, _table: &str, position: &LogPosition) -> bool {
        offset.get(SENT).and_then(Value::as_i64) >= position.0.parse().ok()
    }
}

#[async_trait]
impl SourceTable for Reader {
    fn shape(&self) -> &SourceShape {
        &self.shape
    }

    fn event(&self, row: Row<'_>, kind: EventKind) -> Result<Record> {
        let [id, note] = [0, 1].map(|index| row.cell(index).map(|text| String::from_utf8_lossy(text).into_owned()));
        let id = id.map_or(0, |id| id.parse().unwrap());
        let operation = if kind == EventKind::Read { "r" } else { "u" };

        Ok(events::change(&self.props, &Change { operation, id, note }))
    }

    async fn read(&self, _keys: Option<&[Key]>) -> Result<Box<dyn RowStream>> {
        let log = read_log(&self.props);

        Ok(memory::row_stream(3, snapshot(&log).flat_map(|row| [Some(row.id.to_string()), row.note, None])))
    }
}
