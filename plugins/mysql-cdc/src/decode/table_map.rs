//! Builds a table's definition from a table map with full metadata.

use mysql_async::consts::ColumnType as WireType;

use super::TableMap;
use super::cell::{Label, Layout};
use super::input::{Input, Malformed, is_set};
use crate::session::Flavor;
use crate::table::{Column, ColumnType, TableDefinition, TableName};
use crate::values::temporal::PRECISION_MAX;
use crate::values::{Charset, Collations};

const BINARY_COLLATION: u32 = 63;
const COMPRESSED_TYPES: [u8; 2] = [140, 141];

const NO_NAMES: &str = "the binary log has no column names; run `SET GLOBAL binlog_row_metadata = 'FULL'`, and also \
    set it in the server's configuration";

pub(super) fn parse(body: &[u8], flavor: Flavor, collations: &Collations) -> Result<TableMap, String> {
    let mut input = Input::new(body);
    let name = TableName { database: read_name(&mut input)?, name: read_name(&mut input)? };
    let codes = input.packed_bytes()?;
    let sizes = Input::new(input.packed_bytes()?);
    let nullable = input.bitmap(codes.len())?;

    let metadata = Metadata::parse(input)?;
    if metadata.names.is_empty() {
        return Err(NO_NAMES.into());
    }

    let mut reader = TypeReader { flavor, collations, sizes, metadata, signs_read: 0 };
    let mut columns = Vec::new();
    let mut layouts = Vec::new();
    for (index, code) in codes.iter().enumerate() {
        let name = String::from_utf8_lossy(reader.metadata.names.packed_bytes()?).into_owned();
        let (column_type, layout) =
            reader.read(*code).map_err(|cause| format!("cannot read the column `{name}`: {cause}"))?;

        columns.push(Column { name, column_type, is_nullable: is_set(nullable, index) });
        layouts.push(layout);
    }

    // MySQL does not log the hidden columns of its indexes.
    let hash_columns = columns.iter().rev().take_while(|column| flavor == Flavor::MariaDb && is_hash(column)).count();
    columns.truncate(columns.len() - hash_columns);
    layouts.truncate(columns.len());

    if columns.is_empty() || !reader.is_finished() || reader.metadata.key.iter().any(|index| *index >= columns.len()) {
        return Err(Malformed.into());
    }

    Ok(TableMap { definition: TableDefinition { name, columns, key: reader.metadata.key }, layouts, hash_columns })
}

fn read_name(input: &mut Input<'_>) -> Result<String, Malformed> {
    let name = input.packed_bytes()?;
    let _terminator = input.byte()?;
    Ok(String::from_utf8_lossy(name).into_owned())
}

fn is_hash(column: &Column) -> bool {
    column.column_type == ColumnType::Integer { bytes: 8, is_unsigned: true }
        && column.name.strip_prefix("DB_ROW_HASH_").is_some_and(|number| number.parse::<u16>().is_ok())
}

/// The optional fields of a table map. Each has entries only for the columns that it applies to.
#[derive(Default)]
struct Metadata<'a> {
    signs: &'a [u8],
    names: Input<'a>,
    string_collations: CollationList<'a>,
    label_collations: CollationList<'a>,
    enum_labels: Input<'a>,
    set_labels: Input<'a>,
    dimensions: Input<'a>,
    key: Vec<usize>,
}

impl<'a> Metadata<'a> {
    fn parse(mut input: Input<'a>) -> Result<Metadata<'a>, Malformed> {
        let mut metadata = Metadata::default();

        while !input.is_empty() {
            let tag = input.byte()?;
            let bytes = input.packed_bytes()?;
            let field = Input::new(bytes);

            match tag {
                1 => metadata.signs = bytes,
                2 => metadata.string_collations = CollationList::with_default(field)?,
                3 => metadata.string_collations.entries = field,
                4 => metadata.names = field,
                5 => metadata.set_labels = field,
                6 => metadata.enum_labels = field,
                8 => metadata.key = read_numbers(field)?,
                // Each column is followed by the length of its prefix. If prefixes are unique, so are whole values.
                9 => metadata.key = read_numbers(field)?.into_iter().step_by(2).collect(),
                10 => metadata.label_collations = CollationList::with_default(field)?,
                11 => metadata.label_collations.entries = field,
                13 => metadata.dimensions = field,
                _ => {}
            }
        }

        Ok(metadata)
    }
}

fn read_numbers(mut input: Input<'_>) -> Result<Vec<usize>, Malformed> {
    std::iter::from_fn(|| (!input.is_empty()).then(|| input.packed())).collect()
}

/// Has either a collation for each column, or a default and the positions and collations of the other columns.
#[derive(Default)]
struct CollationList<'a> {
    default: Option<usize>,
    entries: Input<'a>,
    position: usize,
}

impl<'a> CollationList<'a> {
    fn with_default(mut entries: Input<'a>) -> Result<CollationList<'a>, Malformed> {
        let default = Some(entries.packed()?);
        Ok(CollationList { default, entries, position: 0 })
    }

    fn read_id(&mut self) -> Result<usize, Malformed> {
        let position = self.position;
        self.position += 1;

        if let Some(default) = self.default {
            let mut ahead = self.entries;
            if ahead.packed() != Ok(position) {
                return Ok(default);
            }
            self.entries = ahead;
        }

        self.entries.packed()
    }

    /// Returns the next column's character set, or `None` if it is binary.
    fn read(&mut self, collations: &Collations) -> Result<Option<Charset>, String> {
        let id = u32::try_from(self.read_id()?).map_err(|_| Malformed)?;
        if id == BINARY_COLLATION {
            return Ok(None);
        }

        collations.get(id).map(Some).ok_or_else(|| match collations.charset_name(id) {
            Some(name) => format!("the character set {name} is unsupported; convert the column to utf8mb4"),
            None => format!("the server does not list its collation, which has the ID {id}; choose another one"),
        })
    }
}

/// Reads the types of the columns in order.
struct TypeReader<'a> {
    flavor: Flavor,
    collations: &'a Collations,
    /// Lengths and precisions, in up to two bytes for each column.
    sizes: Input<'a>,
    metadata: Metadata<'a>,
    signs_read: usize,
}

impl TypeReader<'_> {
    /// Returns whether all entries are used. Otherwise, some may have been applied to the wrong columns.
    fn is_finished(&self) -> bool {
        let Metadata { signs, names, string_collations, label_collations, .. } = &self.metadata;

        signs.len() == self.signs_read.div_ceil(8)
            && [self.sizes, *names, string_collations.entries, label_collations.entries].iter().all(Input::is_empty)
    }

    fn read(&mut self, code: u8) -> Result<(ColumnType, Layout), String> {
        use WireType::*;

        if COMPRESSED_TYPES.contains(&code) {
            return Err("compressed columns are unsupported; remove COMPRESSED, or exclude the table".into());
        }

        let fixed = match WireType::try_from(code) {
            Ok(MYSQL_TYPE_TINY) => self.integer(1)?,
            Ok(MYSQL_TYPE_SHORT) => self.integer(2)?,
            Ok(MYSQL_TYPE_INT24) => self.integer(3)?,
            Ok(MYSQL_TYPE_LONG) => self.integer(4)?,
            Ok(MYSQL_TYPE_LONGLONG) => self.integer(8)?,
            Ok(MYSQL_TYPE_NEWDECIMAL) => self.decimal()?,
            Ok(MYSQL_TYPE_FLOAT | MYSQL_TYPE_DOUBLE) => self.float()?,
            Ok(MYSQL_TYPE_BIT) => self.bit()?,
            Ok(MYSQL_TYPE_YEAR) => self.year()?,
            Ok(MYSQL_TYPE_DATE | MYSQL_TYPE_NEWDATE) => ColumnType::Date,
            Ok(MYSQL_TYPE_TIME2) => ColumnType::Time { precision: self.size(0, PRECISION_MAX)? },
            Ok(MYSQL_TYPE_DATETIME2) => ColumnType::DateTime { precision: self.size(0, PRECISION_MAX)? },
            Ok(MYSQL_TYPE_TIMESTAMP2) => ColumnType::Timestamp { precision: self.size(0, PRECISION_MAX)? },
            Ok(MYSQL_TYPE_TIME) => return Ok((ColumnType::Time { precision: 0 }, Layout::OldTemporal)),
            Ok(MYSQL_TYPE_DATETIME) => return Ok((ColumnType::DateTime { precision: 0 }, Layout::OldTemporal)),
            Ok(MYSQL_TYPE_TIMESTAMP) => return Ok((ColumnType::Timestamp { precision: 0 }, Layout::OldTemporal)),
            Ok(MYSQL_TYPE_VARCHAR) => return self.varchar(),
            Ok(MYSQL_TYPE_STRING) => return self.fixed_string(),
            Ok(kind @ (MYSQL_TYPE_BLOB | MYSQL_TYPE_JSON | MYSQL_TYPE_GEOMETRY | MYSQL_TYPE_VECTOR)) => {
                return self.blob(kind);
            }
            _ => return Err(format!("the type with the code {code} is unsupported; change it, or exclude the table")),
        };

        Ok((fixed, Layout::Fixed))
    }

    fn size(&mut self, min: u8, max: u8) -> Result<u8, Malformed> {
        let size = self.sizes.byte()?;
        if (min..=max).contains(&size) { Ok(size) } else { Err(Malformed) }
    }

    fn read_is_unsigned(&mut self) -> Result<bool, Malformed> {
        let byte = self.metadata.signs.get(self.signs_read / 8).ok_or(Malformed)?;
        let mask = 0x80 >> (self.signs_read % 8);

        self.signs_read += 1;
        Ok(byte & mask != 0)
    }

    fn charset(&mut self) -> Result<Option<Charset>, String> {
        self.metadata.string_collations.read(self.collations)
    }

    fn integer(&mut self, bytes: u8) -> Result<ColumnType, Malformed> {
        Ok(ColumnType::Integer { bytes, is_unsigned: self.read_is_unsigned()? })
    }

    fn year(&mut self) -> Result<ColumnType, Malformed> {
        if self.read_is_unsigned()? { Ok(ColumnType::Year) } else { Err(Malformed) }
    }

    fn decimal(&mut self) -> Result<ColumnType, Malformed> {
        self.read_is_unsigned()?;

        let precision = self.size(1, u8::MAX)?;
        Ok(ColumnType::Decimal { precision, scale: self.size(0, precision)? })
    }

    fn float(&mut self) -> Result<ColumnType, Malformed> {
        self.read_is_unsigned()?;

        match self.sizes.byte()? {
            4 => Ok(ColumnType::Float),
            8 => Ok(ColumnType::Double),
            _ => Err(Malformed),
        }
    }

    fn bit(&mut self) -> Result<ColumnType, Malformed> {
        match self.size(0, 7)? + 8 * self.size(0, 8)? {
            bits @ 1..=64 => Ok(ColumnType::Bit { bits }),
            _ => Err(Malformed),
        }
    }

    fn varchar(&mut self) -> Result<(ColumnType, Layout), String> {
        let bytes = self.sizes.little_endian(2)? as u32;
        let column_type = match self.charset()? {
            Some(charset) => ColumnType::VarChar { length: bytes / charset.max_bytes(), charset },
            None => ColumnType::VarBinary { length: bytes },
        };

        Ok((column_type, string_layout(bytes)))
    }

    /// Reads `CHAR`, `BINARY`, `ENUM` or `SET`, which share a type code.
    fn fixed_string(&mut self) -> Result<(ColumnType, Layout), String> {
        // These bits of the actual type's code hold the high bits of the length, inverted.
        const LENGTH_BITS: u8 = 0x30;

        let code = self.sizes.byte()?;
        match WireType::try_from(code | LENGTH_BITS) {
            Ok(WireType::MYSQL_TYPE_ENUM) => {
                let charset = self.metadata.label_collations.read(self.collations)?;
                let labels = read_labels(&mut self.metadata.enum_labels, charset)?;
                Ok((
                    ColumnType::Enum { labels: as_in_catalog(&labels) },
                    Layout::Enum { bytes: self.size(1, 2)?, labels },
                ))
            }
            Ok(WireType::MYSQL_TYPE_SET) => {
                let charset = self.metadata.label_collations.read(self.collations)?;
                let labels = read_labels(&mut self.metadata.set_labels, charset)?;
                Ok((
                    ColumnType::Set { labels: as_in_catalog(&labels) },
                    Layout::Set { bytes: self.size(1, 8)?, labels },
                ))
            }
            Ok(WireType::MYSQL_TYPE_STRING) => {
                let bytes = u32::from(!code & LENGTH_BITS) << 4 | u32::from(self.sizes.byte()?);
                let column_type = match self.charset()? {
                    Some(charset) => ColumnType::Char { length: bytes / charset.max_bytes(), charset },
                    None => ColumnType::Binary { length: bytes },
                };
                Ok((column_type, string_layout(bytes)))
            }
            _ => Err(Malformed.into()),
        }
    }

    fn blob(&mut self, kind: WireType) -> Result<(ColumnType, Layout), String> {
        let size = self.size(1, 4)?;

        let column_type = match kind {
            WireType::MYSQL_TYPE_JSON => ColumnType::Json,
            WireType::MYSQL_TYPE_GEOMETRY => {
                // Only MariaDB lists a collation for a geometry.
                if self.flavor == Flavor::MariaDb {
                    self.charset()?;
                }
                ColumnType::Geometry
            }
            WireType::MYSQL_TYPE_VECTOR => {
                self.charset()?;
                ColumnType::Vector { dimensions: self.metadata.dimensions.packed()?.try_into().map_err(|_| Malformed)? }
            }
            _ => self.charset()?.map_or(ColumnType::Blob { size }, |charset| ColumnType::Text { size, charset }),
        };

        Ok((column_type, Layout::Prefixed(size)))
    }
}

fn string_layout(max_bytes: u32) -> Layout {
    Layout::Prefixed(if max_bytes > 255 { 2 } else { 1 })
}

fn read_labels(input: &mut Input<'_>, charset: Option<Charset>) -> Result<Vec<Label>, Malformed> {
    let charset = charset.unwrap_or(Charset::Utf8Mb4);
    let mut labels = Vec::new();

    for _ in 0..input.packed()? {
        let (text, is_lossy) = charset.decode(input.packed_bytes()?);
        labels.push(Label { text: text.into_owned().into(), is_lossy });
    }

    Ok(labels)
}

/// Returns the labels with `?` for the characters that the catalog cannot print in `utf8mb3`.
fn as_in_catalog(labels: &[Label]) -> Vec<String> {
    let print = |label: &Label| {
        label.text.replace(|c: char| c.len_utf8() > 3 || label.is_lossy && c == char::REPLACEMENT_CHARACTER, "?")
    };

    labels.iter().map(print).collect()
}
