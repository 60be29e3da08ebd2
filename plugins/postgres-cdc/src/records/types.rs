//! Maps column types to value formats, which determine how the values are represented in records.

use std::collections::HashMap;

use connect_capture::{ColumnName, ColumnSize, ColumnTransform, TransformRule};

use super::format::{JSON, LTREE, Shape, TSVECTOR, UUID, ValueFormat, XML};
use super::modes::{BinaryMode, DecimalMode, TimeMode};
use super::oid::{self, NO_MODIFIER};
use super::settings::{RecordSettings, TypeModes};
use super::structured::TemporalKind;
use crate::{Column, Relation, TypeKind};

/// Maximum nesting depth of domains.
const MAX_DOMAIN_DEPTH: usize = 32;

/// The largest precision of a decimal in Iceberg and most warehouses.
const DECIMAL_DIGITS_MAX: i32 = 38;

/// The OIDs of built-in types are below this.
const BUILT_IN_OIDS_END: u32 = 10_000;

static BASE: TypeKind = TypeKind::Base;

/// Catalog types by OID. Holds the element types of arrays and the base types of domains.
#[derive(Debug, Clone, Default)]
pub struct TypeCatalog(HashMap<u32, (String, TypeKind)>);

/// A type with its modifier.
#[derive(Clone, Copy)]
struct ResolvedType<'a> {
    oid: u32,
    modifier: i32,
    name: &'a str,
    kind: &'a TypeKind,
}

impl TypeCatalog {
    /// Adds or replaces a type.
    pub fn insert(&mut self, oid: u32, name: impl Into<String>, kind: TypeKind) {
        self.0.insert(oid, (name.into(), kind));
    }

    /// Returns the types that the table's columns depend on and that have not been added yet. Those may depend on
    /// further types, so call this again after adding them.
    pub fn unresolved_oids(&self, relation: &Relation) -> Vec<u32> {
        let mut missing = vec![];
        for details in relation.columns.iter().filter_map(|column| column.details.as_ref()) {
            let mut kind = Some(&details.kind);
            for _ in 0..MAX_DOMAIN_DEPTH {
                let oid = match kind {
                    Some(TypeKind::Domain { base_oid, .. }) => *base_oid,
                    Some(TypeKind::Array { element_oid }) => *element_oid,
                    _ => break,
                };
                kind = self.0.get(&oid).map(|(_, kind)| kind);
                if kind.is_none() && !missing.contains(&oid) {
                    missing.push(oid);
                }
            }
        }
        missing
    }

    /// Returns the name of a column's base type, or of its element type if that is an array.
    pub(crate) fn element_type_name<'a>(&'a self, column: &'a Column) -> &'a str {
        match self.base_type(column) {
            ResolvedType { kind: TypeKind::Array { element_oid }, .. } => self.get(*element_oid, NO_MODIFIER).name,
            base_type => base_type.name,
        }
    }

    /// See [`connect_change_events::server_text::schema`].
    fn server_type_name(&self, column: &Column) -> String {
        let base_type = self.base_type(column);
        let schema = if base_type.oid < BUILT_IN_OIDS_END { "pg_catalog." } else { "" };
        let brackets = if matches!(base_type.kind, TypeKind::Array { .. }) { "[]" } else { "" };

        format!("{schema}{}{brackets}", self.element_type_name(column))
    }

    fn get(&self, oid: u32, modifier: i32) -> ResolvedType<'_> {
        let (name, kind) = self.0.get(&oid).map_or(("", &BASE), |(name, kind)| (name.as_str(), kind));
        ResolvedType { oid, modifier, name, kind }
    }

    /// Returns a column's type, resolving domains to their base type.
    fn base_type<'a>(&'a self, column: &'a Column) -> ResolvedType<'a> {
        let (oid, modifier) = (column.type_oid, column.modifier);
        let mut base_type = match &column.details {
            Some(details) => ResolvedType { oid, modifier, name: &details.type_name, kind: &details.kind },
            None => self.get(oid, modifier),
        };
        for _ in 0..MAX_DOMAIN_DEPTH {
            let TypeKind::Domain { base_oid, modifier } = base_type.kind else { break };
            base_type = self.get(*base_oid, if *modifier == NO_MODIFIER { base_type.modifier } else { *modifier });
        }
        base_type
    }
}

impl RecordSettings {
    /// Returns the rule that applies to a column.
    pub(super) fn rule(&self, name: ColumnName<'_>, column: &Column, types: &TypeCatalog) -> Option<&TransformRule> {
        let (format, _) = self.value_format(column, types, None);

        self.rules.rule(
            name,
            matches!(format, Some(ValueFormat::Bytes(BinaryMode::Bytes) | ValueFormat::Unknown(BinaryMode::Bytes))),
        )
    }

    /// Like [`TypeModes::value_format`], but applies `exact.values`.
    pub(super) fn value_format(
        &self,
        column: &Column,
        types: &TypeCatalog,
        transform: Option<&ColumnTransform>,
    ) -> (Option<ValueFormat>, ColumnSize) {
        use ValueFormat::{Boolean, Bytes, Enum, Int16, Int32, Int64, NamedString, ServerText, Text};

        let (usual, size) = self.modes.value_format(column, types);

        let format = match usual {
            // A part of the server's text would be no valid value.
            _ if !self.is_exact || matches!(transform, Some(ColumnTransform::Truncate(_))) => usual,
            Some(Boolean | Int16 | Int32 | Int64 | Text | Enum(_) | NamedString(UUID) | Bytes(BinaryMode::Bytes)) => {
                usual
            }
            _ => Some(ServerText { type_name: types.server_type_name(column), usual: usual.map(Box::new) }),
        };
        (format, size)
    }
}

impl TypeModes {
    /// Returns a column's value format and size. A column without a format is omitted from records.
    pub fn value_format(&self, column: &Column, types: &TypeCatalog) -> (Option<ValueFormat>, ColumnSize) {
        let base_type = types.base_type(column);
        let element_oid = match base_type.kind {
            TypeKind::Array { element_oid } => *element_oid,
            _ => base_type.oid,
        };
        let value_format = self.format_for_type(base_type, types);
        let size = match value_format {
            // A vector's modifier is its number of dimensions, or `NO_MODIFIER` if that is unconstrained.
            Some(ValueFormat::Vector | ValueFormat::HalfVector | ValueFormat::SparseVector) => {
                ColumnSize { length: base_type.modifier, scale: 0 }
            }
            _ => oid::column_size(element_oid, base_type.modifier),
        };
        (value_format, size)
    }

    fn format_for_type(&self, resolved: ResolvedType<'_>, types: &TypeCatalog) -> Option<ValueFormat> {
        let known_format = match resolved.kind {
            TypeKind::Array { element_oid } => return self.array(types.get(*element_oid, resolved.modifier), types),
            TypeKind::Enum(labels) => Some(ValueFormat::Enum(labels.clone())),
            _ => self.built_in(resolved.oid, resolved.modifier).or_else(|| self.extension_format(resolved.name)),
        };
        known_format.or_else(|| self.unknown())
    }

    fn array(&self, elements: ResolvedType<'_>, types: &TypeCatalog) -> Option<ValueFormat> {
        let value_format = match elements.oid {
            // Debezium omits these arrays regardless of `include.unknown.datatypes`.
            oid::MONEY | oid::NAME | oid::INTERVAL | oid::VARBIT | oid::XML | oid::POINT | oid::REFCURSOR => None,
            _ if matches!(elements.kind, TypeKind::Domain { .. }) => self.unknown(),
            _ => self.format_for_type(elements, types),
        };
        value_format.map(|value_format| ValueFormat::Array(Box::new(value_format)))
    }

    fn unknown(&self) -> Option<ValueFormat> {
        self.includes_unknown.then_some(ValueFormat::Unknown(self.binary))
    }

    fn built_in(&self, type_oid: u32, modifier: i32) -> Option<ValueFormat> {
        let size = oid::column_size(type_oid, modifier);
        if self.times == TimeMode::Structured
            && let Some(kind) = TemporalKind::for_type(type_oid)
        {
            return Some(ValueFormat::Structured(kind, size.scale));
        }
        Some(match type_oid {
            oid::BOOL => ValueFormat::Boolean,
            oid::INT2 => ValueFormat::Int16,
            oid::INT4 => ValueFormat::Int32,
            oid::INT8 | oid::OID => ValueFormat::Int64,
            oid::FLOAT4 => ValueFormat::Float32,
            oid::FLOAT8 => ValueFormat::Float64,
            oid::NUMERIC => self.numeric(modifier, size),
            oid::MONEY => ValueFormat::Money { mode: self.decimals, scale: self.money_scale },
            oid::CHAR | oid::NAME | oid::TEXT | oid::VARCHAR | oid::BPCHAR => ValueFormat::Text,
            oid::INET | oid::CIDR | oid::MACADDR | oid::MACADDR8 => ValueFormat::Text,
            oid::INT4RANGE | oid::INT8RANGE | oid::NUMRANGE => ValueFormat::Text,
            oid::DATERANGE | oid::TSRANGE | oid::TSTZRANGE => ValueFormat::Text,
            oid::JSON | oid::JSONB => ValueFormat::NamedString(JSON),
            oid::XML => ValueFormat::NamedString(XML),
            oid::UUID => ValueFormat::NamedString(UUID),
            oid::TSVECTOR => ValueFormat::NamedString(TSVECTOR),
            oid::BYTEA => ValueFormat::Bytes(self.binary),
            oid::BIT | oid::VARBIT if size.length > 1 => ValueFormat::Bits(size.length),
            oid::BIT | oid::VARBIT => ValueFormat::Bit,
            oid::DATE => ValueFormat::Date(self.times.timestamp_unit(size.scale)),
            oid::TIME => ValueFormat::Time(self.times.time_unit(size.scale)),
            oid::TIMESTAMP => ValueFormat::Timestamp(self.times.timestamp_unit(size.scale)),
            oid::TIMETZ => ValueFormat::TimeInUtc,
            oid::TIMESTAMPTZ => ValueFormat::TimestampInUtc { digits: size.scale },
            oid::INTERVAL => ValueFormat::Interval(self.intervals),
            oid::POINT => ValueFormat::Point,
            oid::CIRCLE => ValueFormat::Circle,
            oid::LINE => ValueFormat::Line,
            oid::BOX => ValueFormat::Shape(Shape::Box),
            oid::LSEG => ValueFormat::Shape(Shape::Segment),
            oid::PATH => ValueFormat::Shape(Shape::Path),
            oid::POLYGON => ValueFormat::Shape(Shape::Polygon),
            _ => return None,
        })
    }

    fn numeric(&self, modifier: i32, size: ColumnSize) -> ValueFormat {
        match self.decimals {
            DecimalMode::Double => ValueFormat::Float64,
            DecimalMode::Text => ValueFormat::DecimalString { scale: size.scale },
            DecimalMode::PreciseOrText if modifier == NO_MODIFIER || size.length > DECIMAL_DIGITS_MAX => {
                ValueFormat::ShortestDecimal
            }
            DecimalMode::Precise if modifier == NO_MODIFIER => ValueFormat::VariableDecimal,
            DecimalMode::Precise | DecimalMode::PreciseOrText => {
                ValueFormat::Decimal { precision: size.length, scale: size.scale }
            }
        }
    }

    /// Maps extension types by name, because their OIDs differ between databases.
    fn extension_format(&self, type_name: &str) -> Option<ValueFormat> {
        Some(match type_name {
            "citext" | "isbn" => ValueFormat::Text,
            "hstore" => ValueFormat::Hstore(self.hstore),
            "ltree" => ValueFormat::NamedString(LTREE),
            "geometry" => ValueFormat::Geometry,
            "geography" => ValueFormat::Geography,
            "vector" => ValueFormat::Vector,
            "halfvec" => ValueFormat::HalfVector,
            "sparsevec" => ValueFormat::SparseVector,
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::modes::{HstoreMode, IntervalMode};
    use crate::{ColumnDetails, ReplicaIdentity};

    const MODES: TypeModes = TypeModes {
        decimals: DecimalMode::Precise,
        money_scale: 2,
        times: TimeMode::Adaptive,
        intervals: IntervalMode::Number,
        hstore: HstoreMode::Json,
        binary: BinaryMode::Bytes,
        includes_unknown: false,
    };
    const CUSTOM_TYPE_OID: u32 = 16_384;

    fn column(type_oid: u32, type_name: &str, kind: TypeKind) -> Column {
        let details = ColumnDetails {
            type_name: type_name.to_owned(),
            kind,
            is_nullable: true,
            default: None,
            is_generated: false,
            primary_key_position: None,
        };
        Column { name: "a".to_owned(), type_oid, modifier: NO_MODIFIER, is_key: false, details: Some(details) }
    }

    fn value_format(column: &Column, types: &TypeCatalog) -> Option<ValueFormat> {
        MODES.value_format(column, types).0
    }

    #[test]
    fn domains_resolve_to_base_type() {
        let modifier = ((10 << 16) | 2) + 4;
        let mut types = TypeCatalog::default();
        let price =
            column(CUSTOM_TYPE_OID, "price", TypeKind::Domain { base_oid: CUSTOM_TYPE_OID + 1, modifier: NO_MODIFIER });
        let relation = Relation {
            id: 1,
            schema: "public".to_owned(),
            name: "t".to_owned(),
            identity: ReplicaIdentity::Default,
            columns: vec![price.clone(), price.clone()],
        };
        assert_eq!(types.unresolved_oids(&relation), [CUSTOM_TYPE_OID + 1]);
        types.insert(CUSTOM_TYPE_OID + 1, "amount", TypeKind::Domain { base_oid: oid::NUMERIC, modifier });
        assert_eq!(types.unresolved_oids(&relation), [oid::NUMERIC]);
        types.insert(oid::NUMERIC, "numeric", TypeKind::Base);
        assert!(types.unresolved_oids(&relation).is_empty());
        assert_eq!(value_format(&price, &types), Some(ValueFormat::Decimal { precision: 10, scale: 2 }));
    }

    #[test]
    fn structured_mode_applies_to_all_temporal_types() {
        let structured = TypeModes { times: TimeMode::Structured, ..MODES };
        let value_format =
            |type_oid| structured.value_format(&column(type_oid, "", TypeKind::Base), &TypeCatalog::default()).0;
        assert_eq!(value_format(oid::DATE), Some(ValueFormat::Structured(TemporalKind::Date, 0)));
        assert_eq!(value_format(oid::TIMESTAMPTZ), Some(ValueFormat::Structured(TemporalKind::TimestampInZone, 6)));
        assert_eq!(value_format(oid::INTERVAL), Some(ValueFormat::Structured(TemporalKind::Interval, 6)));
        assert_eq!(value_format(oid::INT4), Some(ValueFormat::Int32));
    }

    #[test]
    fn vector_length_is_number_of_dimensions() {
        let mut vector = column(CUSTOM_TYPE_OID, "vector", TypeKind::Base);
        for modifier in [NO_MODIFIER, 3] {
            vector.modifier = modifier;
            assert_eq!(
                MODES.value_format(&vector, &TypeCatalog::default()).1,
                ColumnSize { length: modifier, scale: 0 }
            );
        }
    }

    #[test]
    fn array_format_follows_element_type() {
        let mut types = TypeCatalog::default();
        types.insert(CUSTOM_TYPE_OID, "mood", TypeKind::Enum(vec!["ok".to_owned()]));
        types.insert(CUSTOM_TYPE_OID + 1, "price", TypeKind::Domain { base_oid: oid::NUMERIC, modifier: NO_MODIFIER });
        let array = |element_oid| value_format(&column(1, "_a", TypeKind::Array { element_oid }), &types);
        assert_eq!(array(oid::INT4), Some(ValueFormat::Array(Box::new(ValueFormat::Int32))));
        assert_eq!(
            array(CUSTOM_TYPE_OID),
            Some(ValueFormat::Array(Box::new(ValueFormat::Enum(vec!["ok".to_owned()]))))
        );
        assert_eq!(array(oid::MONEY), None);
        assert_eq!(array(CUSTOM_TYPE_OID + 1), None, "arrays of domains are treated as unknown");
    }

    #[test]
    fn unknown_types_become_bytes_if_enabled() {
        let address = column(CUSTOM_TYPE_OID, "address", TypeKind::Composite);
        let modes = TypeModes { includes_unknown: true, ..MODES };
        assert_eq!(value_format(&address, &TypeCatalog::default()), None);
        assert_eq!(
            modes.value_format(&address, &TypeCatalog::default()).0,
            Some(ValueFormat::Unknown(BinaryMode::Bytes))
        );
        let citext = column(CUSTOM_TYPE_OID, "citext", TypeKind::Base);
        assert_eq!(value_format(&citext, &TypeCatalog::default()), Some(ValueFormat::Text));
    }
}
