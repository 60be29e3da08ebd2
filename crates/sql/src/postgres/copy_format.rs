//! Encodes rows in the formats of `COPY`, so that the server stores the same values as with `INSERT`.

use connect_api::Value;

use super::assignable;
use super::element::{ElementType, FieldBuffer};
use crate::table::Column;
use crate::text::write_value;
use crate::zone::Zone;

const BINARY_HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";
const BINARY_TRAILER: &[u8] = &(-1_i16).to_be_bytes();
const TEXT_NULL: &[u8] = b"\\N";

/// The format of a copy, with what it needs to know about each column.
pub(super) enum CopyFormat<'a> {
    Binary(Vec<ElementType>),
    /// Takes the server more time, but works for every type. The string is a buffer for one value.
    Text(Vec<TextColumn<'a>>, String),
}

impl<'a> CopyFormat<'a> {
    /// Returns the fastest format that can express the first row. A value that it cannot express usually occurs in
    /// every row.
    pub fn choose(columns: &[&'a Column], first_row: &[&Value], zone: &Zone) -> Option<CopyFormat<'a>> {
        let elements = columns.iter().map(|column| ElementType::native(&column.base_type)).collect::<Option<_>>();
        let text_columns = columns.iter().map(|column| TextColumn::new(&column.base_type)).collect();
        let text = CopyFormat::Text(text_columns, String::new());

        let mut formats = elements.map(CopyFormat::Binary).into_iter().chain([text]);
        formats.find_map(|mut format| format.put_row(&mut FieldBuffer(vec![]), first_row, zone).then_some(format))
    }

    pub fn name(&self) -> &'static str {
        match self {
            CopyFormat::Binary(_) => "binary",
            CopyFormat::Text(..) => "text",
        }
    }

    /// Returns the bytes that precede the rows, and those that follow them.
    pub fn header_and_trailer(&self) -> (&'static [u8], &'static [u8]) {
        match self {
            CopyFormat::Binary(_) => (BINARY_HEADER, BINARY_TRAILER),
            CopyFormat::Text(..) => (&[], &[]),
        }
    }

    /// Appends a row. Returns false, and appends nothing, if a value needs a cast to fit its column.
    pub fn put_row(&mut self, out: &mut FieldBuffer, row: &[&Value], zone: &Zone) -> bool {
        let start = out.0.len();
        let result = match self {
            CopyFormat::Binary(elements) => put_binary_row(out, elements, row, zone),
            CopyFormat::Text(columns, text) => put_text_row(&mut out.0, columns, text, row, zone),
        };

        if result.is_none() {
            out.0.truncate(start);
        }
        result.is_some()
    }
}

fn put_binary_row(out: &mut FieldBuffer, elements: &[ElementType], row: &[&Value], zone: &Zone) -> Option<()> {
    out.0.extend_from_slice(&i16::try_from(elements.len()).ok()?.to_be_bytes());

    elements.iter().zip(row).try_for_each(|(element, value)| out.put_value(*element, value, zone))
}

pub(super) struct TextColumn<'a> {
    base_type: &'a str,
    /// The binary type in which `INSERT` would send the values. Without one, it sends their text too.
    element: Option<ElementType>,
}

impl<'a> TextColumn<'a> {
    fn new(base_type: &'a str) -> Self {
        TextColumn { base_type, element: ElementType::candidates(base_type).first().copied() }
    }

    /// Returns whether the server reads the text of a value as `INSERT` would store the value.
    fn reads_text_of(&self, value: &Value) -> bool {
        use ElementType::{Bool, Bytea, Date, Float4, Float8, Int2, Int4, Int8, Numeric, Time, Timestamp, TimestampTz};

        match (self.element, value) {
            (None, _) => assignable::check(self.base_type, value).is_ok(),
            (
                Some(Int2 | Int4 | Int8 | Numeric),
                Value::Int8(_) | Value::Int16(_) | Value::Int32(_) | Value::Int64(_),
            )
            | (Some(Numeric), Value::Decimal(_))
            | (Some(Bool), Value::Boolean(_))
            | (Some(Float4), Value::Float32(_))
            | (Some(Float8), Value::Float64(_))
            | (Some(Bytea), Value::Bytes(_))
            | (Some(Date), Value::Date(_))
            | (Some(Time), Value::Time(_))
            | (Some(Timestamp | TimestampTz), Value::Timestamp(_)) => true,
            _ => false,
        }
    }
}

fn put_text_row(
    out: &mut Vec<u8>,
    columns: &[TextColumn<'_>],
    text: &mut String,
    row: &[&Value],
    zone: &Zone,
) -> Option<()> {
    for (index, (column, value)) in columns.iter().zip(row).enumerate() {
        if index > 0 {
            out.push(b'\t');
        }

        match value {
            Value::Null => out.extend_from_slice(TEXT_NULL),
            Value::String(value) => put_escaped(out, value.as_bytes()),
            value if column.reads_text_of(value) => {
                text.clear();
                write_value(text, value, zone).ok()?;
                put_escaped(out, text.as_bytes());
            }
            _ => return None,
        }
    }

    out.push(b'\n');
    Some(())
}

fn put_escaped(out: &mut Vec<u8>, mut text: &[u8]) {
    while let Some(index) = text.iter().position(|byte| matches!(byte, b'\\' | b'\t' | b'\n' | b'\r')) {
        let escaped = match text[index] {
            b'\t' => b't',
            b'\n' => b'n',
            b'\r' => b'r',
            backslash => backslash,
        };

        out.extend_from_slice(&text[..index]);
        out.extend_from_slice(&[b'\\', escaped]);
        text = &text[index + 1..];
    }
    out.extend_from_slice(text);
}

#[cfg(test)]
mod tests {
    use connect_api::Decimal;

    use super::*;

    /// Returns the format that is chosen for a row, and the row's bytes.
    fn encode(cells: &[(&str, Value)]) -> Option<(&'static str, Vec<u8>)> {
        let column = |(base_type, _): &(&str, Value)| Column { base_type: (*base_type).into(), ..Column::default() };
        let columns: Vec<Column> = cells.iter().map(column).collect();
        let row: Vec<&Value> = cells.iter().map(|(_, value)| value).collect();

        let mut format = CopyFormat::choose(&Vec::from_iter(&columns), &row, &Zone::UTC)?;
        let mut out = FieldBuffer(vec![]);
        assert!(format.put_row(&mut out, &row, &Zone::UTC));
        Some((format.name(), out.0))
    }

    #[test]
    fn server_text_of_common_types_is_sent_in_binary() {
        let (format, bytes) = encode(&[
            ("numeric", Value::text("-12.50")),
            ("timestamp with time zone", Value::text("2000-01-01 00:00:00.000137+00")),
            ("uuid", Value::text("00000000-0000-0000-0000-0000000000ff")),
            ("text", Value::Null),
        ])
        .unwrap();

        let fields: [&[u8]; 5] = [
            &[0, 4],
            &[0, 0, 0, 12, 0, 2, 0, 0, 0x40, 0, 0, 2, 0, 12, 0x13, 0x88],
            &[0, 0, 0, 8, 0, 0, 0, 0, 0, 0, 0, 137],
            &[0, 0, 0, 16, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255],
            &[255; 4],
        ];
        assert_eq!((format, bytes), ("binary", fields.concat()));
    }

    #[test]
    fn other_types_are_sent_as_escaped_text() {
        let (format, bytes) = encode(&[
            ("bigint", Value::Int64(-7)),
            ("text", Value::text("a\tb\nc\rd\\.")),
            ("mood", Value::Null),
            ("bytea", Value::Bytes(vec![0, 0xaf].into())),
            ("text[]", Value::from(vec![Value::text("\"")])),
        ])
        .unwrap();

        let fields = ["-7", r"a\tb\nc\rd\\.", r"\N", r"\\x00af", r#"{"\\""}"#];
        assert_eq!((format, String::from_utf8(bytes).unwrap()), ("text", fields.join("\t") + "\n"));
    }

    #[test]
    fn value_whose_text_would_mean_something_else_is_not_copied() {
        for (base_type, value) in [
            ("double precision", Value::Float32(0.1)),
            ("integer", Value::Boolean(true)),
            ("integer", Value::from(Decimal::new(125, 1))),
            ("interval", Value::Int32(5)),
        ] {
            assert_eq!(encode(&[("mood", Value::Null), (base_type, value)]), None, "{base_type}");
        }
    }
}
