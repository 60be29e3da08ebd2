//! Converts the rows of `information_schema.COLUMNS`.

use connect_sql::Product;
use connect_sql::lexer::{TokenKind, first_token, scan};

use crate::table::{Column, ColumnType};
use crate::values::Charset;

#[derive(Debug, Default)]
pub(crate) struct CatalogColumn {
    pub name: String,
    /// Such as `int(10) unsigned`.
    pub sql_type: String,
    /// Like `collation`, this is empty or `binary` unless the column has characters.
    pub charset: String,
    pub collation: String,
    pub is_nullable: bool,
    pub is_in_key: bool,
    pub is_selectable: bool,
    pub is_auto_increment: bool,
    /// Empty unless the column is generated.
    pub expression: String,
}

impl CatalogColumn {
    pub(super) fn to_column(&self) -> Result<Column, String> {
        let CatalogColumn { name, sql_type, charset, .. } = self;

        let column_type = self.column_type().ok_or_else(|| {
            let full_type = format!("{sql_type} {charset}");
            let remedy = "change its type, or exclude the table";

            format!("the column `{name}` has the unsupported type {}; {remedy}", full_type.trim_end())
        })?;

        Ok(Column { name: name.clone(), column_type, is_nullable: self.is_nullable })
    }

    /// Returns whether the server considers two values equal only if their events are.
    pub(super) fn is_compared_exactly(&self) -> bool {
        use ColumnType::{Binary, Char, Integer, Uuid, VarBinary, VarChar};

        match self.column_type() {
            Some(Integer { .. } | Binary { .. } | VarBinary { .. } | Uuid) => true,
            Some(Char { .. }) => self.collation.ends_with("_bin"),
            // Other binary collations ignore the spaces at the end, which only this type keeps.
            Some(VarChar { .. }) => self.collation.ends_with("_0900_bin") || self.collation.ends_with("_nopad_bin"),
            _ => false,
        }
    }

    fn column_type(&self) -> Option<ColumnType> {
        parse_type(&self.sql_type, Charset::from_name(&self.charset))
    }
}

/// Reads a type as the catalog prints it. Returns `None` if it is unsupported.
pub(crate) fn parse_type(sql_type: &str, charset: Option<Charset>) -> Option<ColumnType> {
    let name = sql_type.split(['(', ' ']).next()?;
    let mut arguments = sql_type.split(['(', ',', ')']).skip(1);
    let length: u32 = arguments.next().and_then(|it| it.parse().ok()).unwrap_or(0);

    let precision = u8::try_from(length).ok();
    let integer = |bytes| ColumnType::Integer { bytes, is_unsigned: sql_type.contains("unsigned") };

    Some(match name {
        "enum" => ColumnType::Enum { labels: labels(sql_type) },
        "set" => ColumnType::Set { labels: labels(sql_type) },
        _ if sql_type.contains("COMPRESSED") => return None,
        "tinyint" => integer(1),
        "smallint" => integer(2),
        "mediumint" => integer(3),
        "int" => integer(4),
        "bigint" => integer(8),
        "decimal" => ColumnType::Decimal { precision: precision?, scale: arguments.next()?.parse().ok()? },
        "float" => ColumnType::Float,
        "double" => ColumnType::Double,
        "bit" => ColumnType::Bit { bits: precision? },
        "year" => ColumnType::Year,
        "date" => ColumnType::Date,
        "time" => ColumnType::Time { precision: precision? },
        "datetime" => ColumnType::DateTime { precision: precision? },
        "timestamp" => ColumnType::Timestamp { precision: precision? },
        "char" => ColumnType::Char { length, charset: charset? },
        "varchar" => ColumnType::VarChar { length, charset: charset? },
        "tinytext" => ColumnType::Text { size: 1, charset: charset? },
        "text" => ColumnType::Text { size: 2, charset: charset? },
        "mediumtext" => ColumnType::Text { size: 3, charset: charset? },
        "longtext" => ColumnType::Text { size: 4, charset: charset? },
        "binary" => ColumnType::Binary { length },
        "varbinary" => ColumnType::VarBinary { length },
        "tinyblob" => ColumnType::Blob { size: 1 },
        "blob" => ColumnType::Blob { size: 2 },
        "mediumblob" => ColumnType::Blob { size: 3 },
        "longblob" => ColumnType::Blob { size: 4 },
        "json" => ColumnType::Json,
        "geometry" | "point" | "linestring" | "polygon" | "multipoint" | "multilinestring" | "multipolygon"
        | "geometrycollection" | "geomcollection" => ColumnType::Geometry,
        "vector" => ColumnType::Vector { dimensions: length },
        "uuid" => ColumnType::Uuid,
        "inet4" => ColumnType::Inet4,
        "inet6" => ColumnType::Inet6,
        _ => return None,
    })
}

/// Replaces a type from MariaDB's log with the declared type, if that is logged in this way.
pub(super) fn refine(logged: &mut ColumnType, current: Option<&CatalogColumn>, previous: Option<&Column>) {
    let declared = current.and_then(CatalogColumn::column_type).or_else(|| Some(previous?.column_type.clone()));
    let Some(declared) = declared else { return };
    let has_old_format = current.is_some_and(|column| column.sql_type.contains("mariadb-5.3"));

    let expected = match declared {
        ColumnType::Uuid | ColumnType::Inet6 => ColumnType::Binary { length: 16 },
        ColumnType::Inet4 => ColumnType::Binary { length: 4 },
        ColumnType::Vector { dimensions } => ColumnType::VarBinary { length: dimensions.saturating_mul(4) },
        ColumnType::Time { .. } if has_old_format => ColumnType::Time { precision: 0 },
        ColumnType::DateTime { .. } if has_old_format => ColumnType::DateTime { precision: 0 },
        ColumnType::Timestamp { .. } if has_old_format => ColumnType::Timestamp { precision: 0 },
        _ => return,
    };

    if *logged == expected {
        *logged = declared;
    }
}

fn labels(sql_type: &str) -> Vec<String> {
    let tokens = scan(sql_type, |rest| first_token(rest, Product::MySql));
    let mut labels = Vec::new();

    for token in tokens.filter(|token| token.kind == TokenKind::Quoted) {
        let body = token.text.get(1..token.text.len() - 1).unwrap_or_default();
        let is_hex = sql_type[..token.start].ends_with('x');

        labels.push(if is_hex { binary_label(body) } else { unescape(body) });
    }
    labels
}

/// MySQL prints a label in hexadecimal if it is not `utf8mb3`. Table maps have `?` for such characters.
fn binary_label(digits: &str) -> String {
    let bytes = crate::hex::decode(digits).unwrap_or_default();

    String::from_utf8_lossy(&bytes).replace(|c: char| c.len_utf8() > 3 || c == char::REPLACEMENT_CHARACTER, "?")
}

fn unescape(body: &str) -> String {
    let mut characters = body.chars();
    let next = || match characters.next()? {
        '\'' => characters.next(),
        '\\' => characters.next().map(|escaped| match escaped {
            '0' => '\0',
            'n' => '\n',
            'r' => '\r',
            other => other,
        }),
        other => Some(other),
    };

    std::iter::from_fn(next).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn column(sql_type: &str) -> CatalogColumn {
        CatalogColumn { sql_type: sql_type.into(), charset: "latin1".into(), ..CatalogColumn::default() }
    }

    #[test]
    fn parses_types() {
        for (printed, expected) in [
            ("int(10) unsigned zerofill", Some("int unsigned")),
            ("decimal(65,30) unsigned", Some("decimal(65,30)")),
            ("varchar(1000)", Some("varchar(1000)")),
            ("time(2) /* mariadb-5.3 */", Some("time(2)")),
            (r"enum('a''b,','c\\\n','','COMPRESSED',x'61ff')", Some(r"enum('a''b,','c\\\n','','COMPRESSED','a?')")),
            ("varchar(5) /*M!100301 COMPRESSED*/", None),
            ("xmltype", None),
        ] {
            assert_eq!(column(printed).column_type().map(|it| it.sql()).as_deref(), expected);
        }
    }

    #[test]
    fn refines_from_the_catalog_or_else_from_the_previous_definition() {
        for (logged, current, previous, expected) in [
            ("binary(16)", Some("uuid"), "binary(16)", "uuid"),
            ("binary(16)", Some("binary(16)"), "uuid", "binary(16)"),
            ("binary(16)", None, "inet6", "inet6"),
            ("binary(8)", Some("uuid"), "uuid", "binary(8)"),
            ("time", Some("time(2) /* mariadb-5.3 */"), "time", "time(2)"),
            ("time", Some("time(2)"), "time", "time"),
        ] {
            let mut logged = column(logged).column_type().unwrap();
            refine(&mut logged, current.map(column).as_ref(), column(previous).to_column().ok().as_ref());

            assert_eq!(logged.sql(), expected);
        }
    }
}
