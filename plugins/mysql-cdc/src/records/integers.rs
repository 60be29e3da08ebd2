//! Sends `BIGINT UNSIGNED` and `TINYINT` with the types that Debezium gives them by default, if the settings say so.

use connect_api::{SchemaBuilder, SchemaType, Value};
use connect_capture::modes;

use crate::settings::{BIGINT_UNSIGNED_MODE, TINYINT_MODE};
use crate::table::{Column, ColumnType};

const BIGINT_UNSIGNED: ColumnType = ColumnType::Integer { bytes: 8, is_unsigned: true };
const TINYINT: ColumnType = ColumnType::Integer { bytes: 1, is_unsigned: false };

modes! {
    /// `bigint.unsigned.handling.mode`
    pub(crate) BigintMode {
        Precise => "precise",
        /// The upper half of the values becomes negative.
        Long => "long",
    }

    /// `tinyint.handling.mode`
    pub(crate) TinyintMode {
        Int16 => "int16",
        Int8 => "int8",
    }
}

/// `None` if the user has not chosen a mode.
#[derive(Clone, Copy, Default)]
pub(crate) struct IntegerModes {
    pub bigint: Option<BigintMode>,
    pub tinyint: Option<TinyintMode>,
}

/// A type whose fields differ from Debezium's by default.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct IntegerDifference {
    pub sql_type: &'static str,
    pub setting: &'static str,
    pub default_mode: &'static str,
    pub debezium_mode: &'static str,
}

impl IntegerDifference {
    const BIGINT: IntegerDifference = IntegerDifference {
        sql_type: "BIGINT UNSIGNED",
        setting: BIGINT_UNSIGNED_MODE,
        default_mode: "precise",
        debezium_mode: "long",
    };
    const TINYINT: IntegerDifference =
        IntegerDifference { sql_type: "TINYINT", setting: TINYINT_MODE, default_mode: "int16", debezium_mode: "int8" };

    pub const ALL: [IntegerDifference; 2] = [IntegerDifference::BIGINT, IntegerDifference::TINYINT];
}

impl IntegerModes {
    pub fn unchosen_difference(self, column_type: &ColumnType) -> Option<IntegerDifference> {
        match *column_type {
            BIGINT_UNSIGNED if self.bigint.is_none() => Some(IntegerDifference::BIGINT),
            TINYINT if self.tinyint.is_none() => Some(IntegerDifference::TINYINT),
            _ => None,
        }
    }

    pub(super) fn column_schema(self, column: &Column) -> SchemaBuilder {
        let Some(schema) = self.schema(&column.column_type) else { return column.schema() };

        if column.is_optional() { schema.optional() } else { schema }
    }

    /// Returns `None` if the column keeps its default type.
    pub(super) fn schema(self, column_type: &ColumnType) -> Option<SchemaBuilder> {
        match *column_type {
            BIGINT_UNSIGNED if self.bigint == Some(BigintMode::Long) => Some(SchemaBuilder::new(SchemaType::Int64)),
            TINYINT if self.tinyint == Some(TinyintMode::Int8) => Some(SchemaBuilder::new(SchemaType::Int8)),
            _ => None,
        }
    }
}

/// Converts the value of a column for which [`IntegerModes::schema`] has a type.
pub(super) fn narrow(value: &mut Value) {
    let narrowed = match &*value {
        Value::Decimal(number) => u64::try_from(&number.unscaled).ok().map(|it| Value::Int64(it.cast_signed())),
        Value::Int16(number) => i8::try_from(*number).ok().map(Value::Int8),
        _ => None,
    };

    if let Some(narrowed) = narrowed {
        *value = narrowed;
    }
}
