//! Chooses how a column is compared. Each side describes its own column, and neither knows the other's types.

use connect_change_events::FieldType;

use crate::normal_form::Form;

/// What a column or its array elements hold, as far as the [`FieldType`] of its events may not show it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Content {
    Boolean,
    Integer,
    Decimal,
    /// Floats, or values that consist of them.
    Float32,
    Float64,
    Temporal,
    /// Dates or timestamps that are copied even if no calendar has them, as between MySQL servers.
    AnyDate,
    /// Text whose spaces at the end have no meaning.
    PaddedText,
    Bytes,
    /// A document that the database formats in its own way.
    ParsedJson,
    /// UUIDs, which the database accepts in several notations and prints in one.
    Uuid,
    /// Values whose text has no normal form.
    Proprietary,
    #[default]
    Other,
}

/// A column of either side. With the default, its values are compared by their [`FieldType`] alone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ColumnType {
    pub content: Content,
    /// The product and its name for the type. It is only tested for equality, which means that equal values have
    /// the same text in both columns.
    pub notation: Option<(&'static str, String)>,
    /// For a source that states its shapes, the SQL type that a target which follows them has.
    pub stated: Option<String>,
}

/// How a column is compared.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ColumnRule {
    pub form: Form,
    /// Whether the source's own value is compared, so that a lossy event shows. Otherwise it is the record's value.
    pub uses_source_value: bool,
    /// Whether the target tells a zero date from null.
    pub keeps_zero_dates: bool,
}

impl ColumnRule {
    /// The cell in which a source returns a zero date. No text of a database looks like it.
    pub const ZERO_DATE_CELL: &[u8] = b"\0zero date";

    /// `source` is `None` if a transformation has produced the field.
    pub fn new(field_type: &FieldType, source: Option<&ColumnType>, target: &ColumnType) -> ColumnRule {
        let pair = ColumnPair {
            source: source.map(|source| source.content).unwrap_or_default(),
            target: target.content,
            shares_notation: target.notation.is_some() && source.is_some_and(|it| it.notation == target.notation),
            is_array: matches!(field_type, FieldType::Array(_)),
        };

        ColumnRule {
            form: pair.form(field_type),
            uses_source_value: source.is_some() && pair.is_comparable(field_type),
            keeps_zero_dates: pair.source == Content::AnyDate && pair.target == Content::AnyDate,
        }
    }
}

struct ColumnPair {
    source: Content,
    target: Content,
    shares_notation: bool,
    is_array: bool,
}

impl ColumnPair {
    fn has(&self, content: Content) -> bool {
        self.source == content || self.target == content
    }

    fn form(&self, field_type: &FieldType) -> Form {
        match field_type {
            FieldType::Array(elements) => Form::Array(Box::new(self.form(elements))),
            FieldType::ServerText(_) => match self.source {
                Content::Float32 => Form::Floats { is_double: false },
                Content::Float64 => Form::Floats { is_double: true },
                _ => Form::Exact,
            },
            // `decimal.handling.mode` can turn these into floats or strings.
            _ if self.source == Content::Decimal => Form::Number,
            FieldType::Boolean => Form::Boolean,
            FieldType::Int16 | FieldType::Int32 | FieldType::Int64 if self.target == Content::Boolean => Form::Boolean,
            FieldType::Int16 | FieldType::Int32 | FieldType::Int64 if self.target == Content::Integer => Form::Exact,
            FieldType::Int16 | FieldType::Int32 | FieldType::Int64 | FieldType::Decimal(_) => Form::Number,
            FieldType::Float32 => Form::Float32,
            FieldType::Float64 => Form::Float64,
            FieldType::Date
            | FieldType::Time(_)
            | FieldType::ZonedTime
            | FieldType::Timestamp(_)
            | FieldType::ZonedTimestamp => Form::Time(field_type.clone()),
            FieldType::Interval(unit) => Form::Interval(*unit),
            FieldType::Text | FieldType::Bytes if self.target == Content::Uuid => Form::Uuid,
            _ if self.has(Content::PaddedText) => Form::Padded,
            // The column parses the string that it gets.
            FieldType::Text if self.target == Content::Temporal => Form::Time(FieldType::ZonedTimestamp),
            FieldType::Text if self.target == Content::Boolean => Form::Boolean,
            _ if self.has(Content::ParsedJson) && !self.shares_notation && !self.is_array => Form::Json,
            _ => Form::Exact,
        }
    }

    /// Returns whether the source's own value has the same normal form as the stored one.
    fn is_comparable(&self, field_type: &FieldType) -> bool {
        match field_type.element() {
            FieldType::ServerText(_) => true,
            // `binary.handling.mode` can encode the bytes.
            element if self.source == Content::Bytes => *element == FieldType::Bytes,
            _ if self.shares_notation => true,
            FieldType::Geometry | FieldType::SparseVector => false,
            _ => self.source != Content::Proprietary && self.target != Content::Bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(field_type: &FieldType, content: Content, products: [&'static str; 2]) -> (Form, bool) {
        let [source, target] =
            products.map(|product| ColumnType { content, notation: Some((product, "t".into())), stated: None });
        let rule = ColumnRule::new(field_type, Some(&source), &target);

        (rule.form, rule.uses_source_value)
    }

    #[test]
    fn type_name_counts_only_within_one_product() {
        assert_eq!(rule(&FieldType::Json, Content::ParsedJson, ["a", "a"]), (Form::Exact, true));
        assert_eq!(rule(&FieldType::Json, Content::ParsedJson, ["a", "b"]), (Form::Json, true));

        assert_eq!(rule(&FieldType::Json, Content::Proprietary, ["a", "a"]), (Form::Exact, true));
        assert_eq!(rule(&FieldType::Json, Content::Proprietary, ["a", "b"]), (Form::Exact, false));
    }

    #[test]
    fn rounded_decimal_is_compared_with_the_original_and_encoded_bytes_are_not() {
        assert_eq!(rule(&FieldType::Float64, Content::Decimal, ["a", "b"]), (Form::Number, true));
        assert_eq!(rule(&FieldType::Text, Content::Bytes, ["a", "b"]), (Form::Exact, false));
    }
}
