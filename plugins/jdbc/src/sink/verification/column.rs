//! Chooses how one column of the target is read and compared.

use connect_api::Logical;
use connect_change_events::{FieldType, TimeUnit};
use connect_copy::ComparedField;
use jiff::Timestamp;

use super::normal_form::Form;
use crate::sink::capacity::Capacity;
use crate::sink::cells::Binding;
use crate::sink::layout::ColumnField;
use crate::text::write_timestamp;
use crate::{Column, Dialect, Product, Settings, Zone};

pub(super) struct ComparedColumn {
    /// The position among the fields of the layout.
    pub field: usize,
    pub definition: Column,
    pub exists: bool,
    pub form: Form,
    /// Whether the source's own text has the same normal form as the stored value.
    pub has_source_text: bool,
    pub needs_conversion: bool,
    capacity: Capacity,
    /// `db.timezone`, if the column has local times.
    zone: Option<Zone>,
}

impl ComparedColumn {
    pub fn new(
        settings: &Settings,
        replicates: bool,
        compared: &ComparedField,
        field: &ColumnField,
        column: Option<&Column>,
    ) -> ComparedColumn {
        let definition = column.cloned().unwrap_or_default();
        let binding = Binding::new(settings.dialect().product, field, &definition);
        let source_type = compared.source_type.as_deref();
        let needs_conversion = binding.needs_conversion(replicates);
        let capacity = binding.capacity;

        let logical = field.schema.logical().filter(|_| !needs_conversion);
        let is_local = logical == Some(Logical::Timestamp) && capacity.is_temporal() && !definition.is_zone_aware();
        let form = match (logical, binding.product) {
            (Some(Logical::Date), Product::Sqlite) => Form::Time(FieldType::Timestamp(TimeUnit::Millis)),
            _ => form_of(binding, &field.field_type, source_type.unwrap_or_default()),
        };

        ComparedColumn {
            field: compared.position,
            exists: column.is_some(),
            form,
            has_source_text: source_type.is_some_and(|source_type| has_source_text(binding, source_type)),
            needs_conversion,
            capacity,
            zone: (is_local && settings.zone != Zone::UTC).then(|| settings.zone.clone()),
            definition,
        }
    }

    #[inline]
    pub fn write_stored(&self, text: &[u8], out: &mut Vec<u8>) {
        match self.zone.as_ref().and_then(|zone| to_utc(text, zone)) {
            Some(instant) => self.form.write(instant.as_bytes(), out),
            None => self.form.write(text, out),
        }
    }

    /// Returns an expression that the driver reads without loss.
    pub fn expression(&self, dialect: Dialect) -> String {
        let name = dialect.quote(&self.definition.name);

        match (dialect.product, self.capacity) {
            _ if !self.exists => "NULL".to_owned(),
            (Product::Postgres, _) => name,
            (Product::Sqlite, _) => format!(r"iif(typeof({name}) = 'blob', '\x' || lower(hex({name})), {name})"),
            (Product::MySql, Capacity::Bits) => {
                let length: u32 =
                    self.definition.type_name.trim_matches(|c: char| !c.is_ascii_digit()).parse().unwrap_or(1);
                format!("LPAD(BIN({name}), {length}, '0')")
            }
            (Product::MySql, Capacity::Bytes(_) | Capacity::Geometry | Capacity::Float32 | Capacity::Float64) => name,
            (Product::MySql, Capacity::Chars(_) | Capacity::Text(_) | Capacity::Json) => name,
            (Product::MySql, _) => format!("CAST({name} AS CHAR)"),
        }
    }

    pub fn text_or_empty(&self, dialect: Dialect) -> String {
        let text_type = if dialect.product == Product::MySql { "CHAR" } else { "TEXT" };

        format!("COALESCE(CAST({} AS {text_type}), '')", dialect.quote(&self.definition.name))
    }

    /// Returns whether the database is certain to find a value by its normal form.
    pub fn can_look_up(&self, product: Product) -> bool {
        let is_found = match (&self.form, self.capacity) {
            (_, Capacity::Bytes(_) | Capacity::Bits | Capacity::Other) if product != Product::Postgres => false,
            (Form::Exact, _) => true,
            (Form::Padded, _) => is_padded(&self.definition) && product != Product::Sqlite,
            (Form::Number, Capacity::Integer { .. } | Capacity::Decimal(_) | Capacity::NumericAffinity) => true,
            (Form::Time(_), capacity) => capacity.is_temporal() && self.zone.is_none(),
            _ => false,
        };

        self.exists && is_found
    }

    pub fn literal(&self, dialect: Dialect, text: &str) -> String {
        // MySQL would compare a string with a number as a float.
        let is_number = self.capacity.is_number() && text.parse().is_ok_and(f64::is_finite);

        if is_number && dialect.product == Product::MySql { text.to_owned() } else { dialect.text_literal(text) }
    }
}

fn form_of(binding: Binding<'_>, field_type: &FieldType, source_type: &str) -> Form {
    let Binding { product, column, capacity, .. } = binding;
    let keeps_json = product == Product::Postgres && (source_type == "jsonb" || column.type_word() == "json");

    match field_type {
        FieldType::Array(elements) => Form::Array(Box::new(form_of(binding, elements, source_type))),
        // `decimal.handling.mode` can turn these into floats or strings.
        _ if matches!(source_type, "numeric" | "money") => Form::Number,
        FieldType::Boolean => Form::Boolean,
        FieldType::Int16 | FieldType::Int32 | FieldType::Int64 if matches!(capacity, Capacity::Integer { .. }) => {
            Form::Exact
        }
        FieldType::Int16 | FieldType::Int32 | FieldType::Int64 | FieldType::Decimal(_) => Form::Number,
        FieldType::Float32 => Form::Float32,
        FieldType::Float64 => Form::Float64,
        FieldType::Date
        | FieldType::Time(_)
        | FieldType::ZonedTime
        | FieldType::Timestamp(_)
        | FieldType::ZonedTimestamp => Form::Time(field_type.clone()),
        FieldType::Interval(unit) => Form::Interval(*unit),
        _ if source_type == "bpchar" || is_padded(column) => Form::Padded,
        // The column parses the string that it gets.
        FieldType::Text if capacity.is_temporal() => Form::Time(FieldType::ZonedTimestamp),
        FieldType::Text if capacity == Capacity::Boolean => Form::Boolean,
        _ if capacity == Capacity::Json && !keeps_json && *field_type == binding.field.field_type => Form::Json,
        _ => Form::Exact,
    }
}

fn has_source_text(binding: Binding<'_>, source_type: &str) -> bool {
    let Binding { product, column, capacity, field, .. } = binding;

    match field.field_type.element() {
        // `binary.handling.mode` can encode the bytes.
        field_type if source_type == "bytea" => *field_type == FieldType::Bytes,
        _ if product == Product::Postgres && column.type_word() == source_type => true,
        FieldType::Geometry | FieldType::SparseVector => false,
        _ => source_type != "hstore" && !matches!(capacity, Capacity::Bytes(_)),
    }
}

fn is_padded(column: &Column) -> bool {
    matches!(column.type_word(), "character" | "bpchar" | "char") && !column.base_type.contains("varying")
}

fn to_utc(local: &[u8], zone: &Zone) -> Option<String> {
    let local: Timestamp = format!("{}Z", str::from_utf8(local).ok()?).parse().ok()?;

    let mut text = String::new();
    write_timestamp(&mut text, zone.to_utc(local.as_microsecond()), &Zone::UTC).ok()?;
    Some(text)
}
