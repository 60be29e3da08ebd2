//! Reads what follows a column's name in `ADD`, `MODIFY` or `CHANGE`.

use super::cursor::Cursor;
use crate::catalog::parse_type;
use crate::values::{Charset, Literal};

const TYPE_WORDS: &str = "TINYINT|SMALLINT|MEDIUMINT|INT|INTEGER|BIGINT|BOOL|BOOLEAN|BIT|DECIMAL|NUMERIC|DEC|FLOAT|\
    REAL|DOUBLE|PRECISION|SIGNED|UNSIGNED|ZEROFILL|YEAR|DATE|TIME|DATETIME|TIMESTAMP|NATIONAL|CHAR|CHARACTER|NCHAR|\
    VARCHAR|NVARCHAR|VARYING|TINYTEXT|TEXT|MEDIUMTEXT|LONGTEXT|BINARY|VARBINARY|TINYBLOB|BLOB|MEDIUMBLOB|LONGBLOB|\
    ENUM|SET|JSON|UUID|INET4|INET6|VECTOR|GEOMETRY|POINT|LINESTRING|POLYGON|MULTIPOINT|MULTILINESTRING|MULTIPOLYGON|\
    GEOMETRYCOLLECTION";

const INTEGER_TYPES: [&str; 5] = ["tinyint", "smallint", "mediumint", "int", "bigint"];

/// The types whose arguments are in a table's definition. `DOUBLE(7,2)`, for example, is not one.
const TYPES_WITH_ARGUMENTS: [&str; 12] = [
    "decimal",
    "char",
    "varchar",
    "binary",
    "varbinary",
    "bit",
    "time",
    "datetime",
    "timestamp",
    "enum",
    "set",
    "vector",
];

/// A column that is not generated, and does not declare a primary or foreign key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Declaration {
    /// As the catalog prints it. It is `None` if the type restricts values in a way that no definition shows.
    pub sql_type: Option<String>,
    /// `None` stands for the table's default.
    pub charset: Option<Charset>,
    pub is_nullable: bool,
    pub is_auto_increment: bool,
    default: ColumnDefault,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum ColumnDefault {
    #[default]
    Absent,
    Null,
    Constant(Literal),
    /// An expression, `ON UPDATE`, or more than one default.
    Other,
}

/// The parts of a declaration, as the statement has them.
#[derive(Default)]
struct Parts<'a> {
    /// In lower case.
    type_words: Vec<String>,
    arguments: Option<Cursor<'a>>,
    charset: Option<String>,
    collation: Option<String>,
    says_null: bool,
    says_not_null: bool,
    is_auto_increment: bool,
    default: ColumnDefault,
}

impl Declaration {
    /// Returns `None` unless every word is known.
    pub(super) fn read(mut sql: Cursor<'_>) -> Option<Declaration> {
        let mut parts = Parts::default();
        while !sql.is_empty() {
            parts.read_next(&mut sql)?;
        }

        if parts.says_null && parts.says_not_null {
            return None;
        }

        // Without `explicit_defaults_for_timestamp`, a timestamp is required and has a default.
        let is_timestamp = parts.type_words.first()? == "timestamp";
        let is_required = parts.says_not_null || parts.is_auto_increment || (is_timestamp && !parts.says_null);

        let charset_name = parts.charset.as_deref().or_else(|| parts.collation.as_deref()?.split('_').next());
        let charset = charset_name.and_then(Charset::from_name);
        let has_unknown_charset = charset_name.is_some() && charset.is_none();

        Some(Declaration {
            sql_type: parts.catalog_type().filter(|_| !has_unknown_charset),
            charset,
            is_nullable: !is_required,
            is_auto_increment: parts.is_auto_increment,
            default: parts.default,
        })
    }

    /// Returns whether a new column with this declaration is null in all rows.
    pub(super) fn starts_as_null(&self) -> bool {
        self.is_nullable && matches!(self.default, ColumnDefault::Absent | ColumnDefault::Null)
    }

    /// Returns the constant that a new column with this declaration has in all rows.
    pub(super) fn initial_value(&self) -> Option<Literal> {
        let sql_type = self.sql_type.as_ref().filter(|_| !self.is_auto_increment)?;
        let column_type = parse_type(sql_type, self.charset.or(Some(Charset::Utf8Mb4)))?;

        let literal = match &self.default {
            ColumnDefault::Absent if !self.is_nullable => Literal::Implicit,
            // Without a strict mode, MySQL ignores the default of a `TEXT`.
            ColumnDefault::Constant(_) if self.is_nullable && sql_type.ends_with("text") => return None,
            ColumnDefault::Constant(literal) => literal.clone(),
            _ => return None,
        };
        literal.value(&column_type).is_some().then_some(literal)
    }

    pub(super) fn is_datetime(&self) -> bool {
        self.sql_type.as_ref().is_some_and(|sql_type| sql_type.starts_with("datetime"))
    }
}

impl<'a> Parts<'a> {
    fn read_next(&mut self, sql: &mut Cursor<'a>) -> Option<()> {
        if sql.eat("NULL") {
            self.says_null = true;
        } else if sql.eat("NOT NULL") {
            self.says_not_null = true;
        } else if sql.eat("AUTO_INCREMENT") {
            self.is_auto_increment = true;
        } else if sql.eat("CHARACTER SET") || sql.eat("CHARSET") {
            self.charset = Some(sql.keyword()?);
        } else if sql.eat("COLLATE") {
            self.collation = Some(sql.keyword()?);
        } else if sql.eat("COMMENT|AFTER|SRID") {
            sql.skip();
        } else if sql.eat("UNIQUE KEY") || sql.eat("UNIQUE|CHECK|VISIBLE|INVISIBLE|FIRST") {
            sql.group();
        } else if sql.eat("DEFAULT") {
            let default = read_default(take_value(sql));
            self.default = if self.default == ColumnDefault::Absent { default } else { ColumnDefault::Other };
        } else if sql.eat("ON UPDATE") {
            take_value(sql);
            self.default = ColumnDefault::Other;
        } else if sql.is_at(TYPE_WORDS) {
            self.type_words.push(sql.keyword()?);
            self.arguments = sql.group().or(self.arguments);
        } else {
            return None;
        }
        Some(())
    }

    fn catalog_type(&self) -> Option<String> {
        let words: Vec<&str> = self.type_words.iter().map(String::as_str).collect();
        let (name, modifiers) = words.split_first()?;

        let name = match *name {
            "integer" => "int",
            "bool" | "boolean" => "tinyint",
            "numeric" | "dec" => "decimal",
            "character" => "char",
            other => other,
        };
        let is_integer = INTEGER_TYPES.contains(&name);

        let arguments = match self.arguments {
            Some(arguments) => Some(plain_arguments(arguments)?),
            None => None,
        };

        Some(match (name, modifiers, arguments) {
            (_, [] | ["signed"], _) if is_integer => name.to_owned(),
            (_, ["unsigned" | "zerofill"] | ["unsigned", "zerofill"], _) if is_integer => format!("{name} unsigned"),
            ("decimal", [], None) => "decimal(10,0)".to_owned(),
            ("decimal", [], Some(precision)) if !precision.contains(',') => format!("decimal({precision},0)"),
            ("char" | "binary" | "bit", [], None) => format!("{name}(1)"),
            (_, [], Some(arguments)) if TYPES_WITH_ARGUMENTS.contains(&name) => format!("{name}({arguments})"),
            (_, [], None) | ("double", ["precision"], None) => name.to_owned(),
            _ => return None,
        })
    }
}

/// Returns `None` unless each argument is a number, or a string whose meaning does not depend on `sql_mode`.
fn plain_arguments(arguments: Cursor<'_>) -> Option<String> {
    let plain = |item: Cursor<'_>| match item.tokens {
        [token] if is_digits(token.text) || is_plain_string(token.text) => Some(token.text.to_owned()),
        _ => None,
    };

    let items: Vec<String> = arguments.items().map(plain).collect::<Option<_>>()?;
    Some(items.join(","))
}

/// Consumes a literal, a function call or an expression in parentheses.
fn take_value<'a>(sql: &mut Cursor<'a>) -> Cursor<'a> {
    let mut value = *sql;
    sql.eat("-|+");

    let length = match sql.tokens {
        [open, ..] if open.text == "(" => 0,
        [whole, dot, fraction, ..] if is_digits(whole.text) && dot.text == "." && is_digits(fraction.text) => 3,
        // As in `b'1'` or `_utf8mb4'a'`.
        [_, string, ..] if string.text.starts_with('\'') => 2,
        _ => 1,
    };

    for _ in 0..length {
        sql.skip();
    }
    sql.group();

    value.tokens = &value.tokens[..value.tokens.len() - sql.tokens.len()];
    value
}

fn read_default(mut value: Cursor<'_>) -> ColumnDefault {
    let is_expression = value.is_at("(");
    let value = value.group().unwrap_or(value);

    let words: Vec<&str> = value.tokens.iter().map(|token| token.text).collect();
    let number = |digits: &str| ColumnDefault::Constant(Literal::Number(digits.to_owned()));

    match words[..] {
        [_] if value.is_at("NULL") && !is_expression => ColumnDefault::Null,
        [_] if value.is_at("FALSE") => number("0"),
        [_] if value.is_at("TRUE") => number("1"),
        ["b" | "B", "'0'"] => number("0"),
        ["b" | "B", "'1'"] => number("1"),
        [digits] | ["-", digits] if is_digits(digits) => number(&words.concat()),
        [whole, ".", fraction] | ["-", whole, ".", fraction] if is_digits(whole) && is_digits(fraction) => {
            number(&words.concat())
        }
        [string] if is_plain_string(string) => {
            let text = string.get(1..string.len() - 1).unwrap_or_default();

            ColumnDefault::Constant(Literal::Text(text.replace("''", "'")))
        }
        _ => ColumnDefault::Other,
    }
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_plain_string(text: &str) -> bool {
    text.starts_with('\'') && !text.contains('\\')
}
