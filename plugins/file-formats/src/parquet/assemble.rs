//! Decodes batches of column values, and puts rows together from them.

use bytes::Bytes;
use bytestring::ByteString;
use connect_api::{Decimal, SchemaRef, Struct, Value};
use num_bigint::BigInt;
use parquet::column::page::PageReader;
use parquet::column::reader::{ColumnReader, ColumnReaderImpl, get_column_reader};
use parquet::data_type::{ByteArray, DataType, Int96};
use parquet::errors::{ParquetError, Result};
use parquet::schema::types::ColumnDescPtr;

use super::debezium;
use super::node::{Kind, Leaf, Node};

/// A physical value.
enum Cell {
    Boolean(bool),
    Int32(i32),
    Int64(i64),
    Int96(Int96),
    Float(f32),
    Double(f64),
    Bytes(Bytes),
}

/// Shares long values instead of copying them, because a dictionary can repeat one in every row.
fn bytes(array: ByteArray) -> Cell {
    const MAX_COPIED_BYTES: usize = 256;
    let is_short = array.len() <= MAX_COPIED_BYTES;
    Cell::Bytes(if is_short { Bytes::copy_from_slice(array.data()) } else { Bytes::from_owner(array) })
}

/// Reads one column of a row group.
pub(super) struct Cursor {
    descriptor: ColumnDescPtr,
    reader: ColumnReader,
    definitions: Vec<i16>,
    repetitions: Vec<i16>,
    /// The index of the next level.
    next: usize,
    cells: std::vec::IntoIter<Cell>,
}

impl Cursor {
    pub fn new(descriptor: ColumnDescPtr, pages: Box<dyn PageReader>) -> Self {
        let reader = get_column_reader(descriptor.clone(), pages);
        let cells = Vec::new().into_iter();
        Cursor { descriptor, reader, definitions: Vec::new(), repetitions: Vec::new(), next: 0, cells }
    }

    /// Skips `skip` rows, and decodes the `rows` rows after them.
    pub fn load(&mut self, skip: usize, rows: usize) -> Result<()> {
        if self.next != self.definitions.len() {
            return Err(self.inconsistent());
        }
        self.next = 0;
        self.definitions.clear();
        self.repetitions.clear();
        let batch = Batch { skip, rows, definitions: &mut self.definitions, repetitions: &mut self.repetitions };
        let cells = match &mut self.reader {
            ColumnReader::BoolColumnReader(reader) => batch.read(reader, Cell::Boolean),
            ColumnReader::Int32ColumnReader(reader) => batch.read(reader, Cell::Int32),
            ColumnReader::Int64ColumnReader(reader) => batch.read(reader, Cell::Int64),
            ColumnReader::Int96ColumnReader(reader) => batch.read(reader, Cell::Int96),
            ColumnReader::FloatColumnReader(reader) => batch.read(reader, Cell::Float),
            ColumnReader::DoubleColumnReader(reader) => batch.read(reader, Cell::Double),
            ColumnReader::ByteArrayColumnReader(reader) => batch.read(reader, bytes),
            ColumnReader::FixedLenByteArrayColumnReader(reader) => batch.read(reader, |array| bytes(array.into())),
        };
        let in_column = |error| ParquetError::General(format!("column {}: {}", self.descriptor.path(), cause(error)));
        self.cells = cells.map_err(in_column)?.into_iter();
        Ok(())
    }

    fn definition(&self) -> Result<i16> {
        self.definitions.get(self.next).copied().ok_or_else(|| self.inconsistent())
    }

    fn repetition(&self) -> i16 {
        self.repetitions.get(self.next).copied().unwrap_or(0)
    }

    #[cold]
    fn inconsistent(&self) -> ParquetError {
        ParquetError::General(format!("the levels of column {} contradict the schema", self.descriptor.path()))
    }
}

/// Returns the message of an error without the library's prefix.
pub(super) fn cause(error: ParquetError) -> String {
    match error {
        ParquetError::General(message) => message,
        other => other.to_string(),
    }
}

struct Batch<'a> {
    skip: usize,
    rows: usize,
    definitions: &'a mut Vec<i16>,
    repetitions: &'a mut Vec<i16>,
}

impl Batch<'_> {
    fn read<T: DataType>(self, reader: &mut ColumnReaderImpl<T>, cell: impl Fn(T::T) -> Cell) -> Result<Vec<Cell>> {
        let skipped = if self.skip > 0 { reader.skip_records(self.skip)? } else { 0 };
        let mut values = Vec::new();
        let (rows, _, levels) =
            reader.read_records(self.rows, Some(self.definitions), Some(self.repetitions), &mut values)?;
        if (skipped, rows) != (self.skip, self.rows) {
            return Err(ParquetError::General("it has fewer rows than its row group".into()));
        }
        // A required column has no levels.
        self.definitions.resize(levels, 0);
        Ok(values.into_iter().map(cell).collect())
    }
}

/// Assembles the next row. The inner error describes a value that is invalid for its type. The cursors have then still
/// moved past the row.
pub(super) fn assemble(root: &Node, cursors: &mut [Cursor]) -> Result<Result<Value, String>> {
    let mut assembler = Assembler { cursors, invalid: None };
    let value = assembler.value(root)?;
    if let Some(cursor) = assembler.cursors.iter().find(|cursor| cursor.repetition() != 0) {
        return Err(cursor.inconsistent());
    }
    Ok(assembler.invalid.map_or(Ok(value), Err))
}

struct Assembler<'a> {
    cursors: &'a mut [Cursor],
    invalid: Option<String>,
}

impl Assembler<'_> {
    fn value(&mut self, node: &Node) -> Result<Value> {
        let first = &mut self.cursors[node.columns.start];
        let (definition, present) = (first.definition()?, i16::from(node.definition));
        match &node.kind {
            _ if node.optional && definition == present - 1 => self.absent(node, definition, Value::Null),
            Kind::Leaf(leaf) => {
                let cell = first.cells.next().filter(|_| definition == present).ok_or_else(|| first.inconsistent())?;
                first.next += 1;
                Ok(convert(leaf, &node.schema, cell).unwrap_or_else(|| {
                    let path = first.descriptor.path();
                    self.invalid
                        .get_or_insert_with(|| format!("column {path} has a value that is invalid for its type"));
                    Value::Null
                }))
            }
            Kind::Struct(fields) => {
                let mut values = Vec::with_capacity(fields.len());
                for field in fields {
                    values.push(self.value(field)?);
                }
                Ok(Struct::from_values(node.schema.clone(), values).map(Value::from).unwrap_or_else(|_| {
                    self.invalid.get_or_insert_with(|| "a struct does not match the stored schema".into());
                    Value::Null
                }))
            }
            Kind::List { .. } if definition == present => {
                self.absent(node, definition, Value::Array(Default::default()))
            }
            Kind::Map { .. } if definition == present => self.absent(node, definition, Value::Map(Default::default())),
            Kind::List { repetition, element } => {
                self.repeat(node, *repetition, |this| this.value(element)).map(Value::from)
            }
            Kind::Map { repetition, key, value } => {
                self.repeat(node, *repetition, |this| Ok((this.value(key)?, this.value(value)?))).map(Value::from)
            }
        }
    }

    /// Moves past a null or an empty collection, which has one level in each column below it.
    fn absent(&mut self, node: &Node, definition: i16, value: Value) -> Result<Value> {
        for cursor in &mut self.cursors[node.columns.clone()] {
            if cursor.definition()? != definition {
                return Err(cursor.inconsistent());
            }
            cursor.next += 1;
        }
        Ok(value)
    }

    fn repeat<T>(&mut self, node: &Node, repetition: u8, item: impl Fn(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.cursors[node.columns.start].repetition() == i16::from(repetition) {
            items.push(item(self)?);
        }
        Ok(items)
    }
}

fn convert(leaf: &Leaf, schema: &SchemaRef, cell: Cell) -> Option<Value> {
    let text = |bytes: Bytes| ByteString::try_from(bytes).ok().map(Value::String);
    Some(match (leaf, cell) {
        (Leaf::Boolean, Cell::Boolean(value)) => value.into(),
        (Leaf::Int8, Cell::Int32(number)) => Value::Int8(number.try_into().ok()?),
        (Leaf::Int16, Cell::Int32(number)) => Value::Int16(number.try_into().ok()?),
        (Leaf::Int32, Cell::Int32(number)) => number.into(),
        (Leaf::Int64, Cell::Int64(number)) => number.into(),
        (Leaf::UnsignedInt32, Cell::Int32(number)) => Value::Int64(number.cast_unsigned().into()),
        (Leaf::UnsignedInt64, Cell::Int64(number)) => Decimal::new(number.cast_unsigned(), 0).into(),
        (Leaf::Float16, Cell::Bytes(bytes)) => float16(u16::from_le_bytes(bytes[..].try_into().ok()?)).into(),
        (Leaf::Float32, Cell::Float(number)) => number.into(),
        (Leaf::Float64, Cell::Double(number)) => number.into(),
        (Leaf::String | Leaf::AnyAsJson, Cell::Bytes(bytes)) => text(bytes)?,
        (Leaf::JsonString, Cell::Bytes(bytes)) => {
            debezium::unquote_json(&bytes).map(Value::from).or_else(|| text(bytes))?
        }
        (Leaf::Bytes, Cell::Bytes(bytes)) => bytes.into(),
        (Leaf::Date, Cell::Int32(days)) => Value::Date(days),
        (Leaf::Time, Cell::Int32(millis)) => Value::Time(millis),
        (Leaf::Timestamp, Cell::Int64(millis)) => Value::Timestamp(millis),
        (Leaf::Decimal(decimal), Cell::Int32(number)) => decimal.read(number).into(),
        (Leaf::Decimal(decimal), Cell::Int64(number)) => decimal.read(number).into(),
        (Leaf::Decimal(decimal), Cell::Bytes(bytes)) => decimal.read(BigInt::from_signed_bytes_be(&bytes)).into(),
        (Leaf::Temporal32(infinities), Cell::Int32(number)) => Value::Int32(infinities.swap(number.into()) as i32),
        (Leaf::Temporal64(infinities), Cell::Int64(number)) => infinities.swap(number).into(),
        (Leaf::Uuid, Cell::Bytes(bytes)) => debezium::format_uuid(&bytes).into(),
        (Leaf::ZonedTimestamp, Cell::Int64(micros)) => debezium::format_zoned_timestamp(micros)?.into(),
        (Leaf::Int96, Cell::Int96(words)) => debezium::format_int96(words.data())?.into(),
        (Leaf::VariableScaleDecimal, Cell::Bytes(bytes)) => debezium::parse_variable_decimal(schema, &bytes)?,
        _ => return None,
    })
}

/// Widens an IEEE 754 half-precision number, which is always exact.
pub(super) fn float16(bits: u16) -> f32 {
    let (exponent, fraction) = (u32::from(bits >> 10 & 0x1f), bits & 0x3ff);
    let magnitude = match exponent {
        0 => f32::from(fraction) / (1 << 24) as f32,
        0x1f if fraction == 0 => f32::INFINITY,
        0x1f => f32::NAN,
        _ => f32::from_bits((exponent + 127 - 15) << 23 | u32::from(fraction) << 13),
    };
    if bits >> 15 == 0 { magnitude } else { -magnitude }
}
