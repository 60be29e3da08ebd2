//! Generates random values with and without schemas, and strings to parse as values, for the comparison with Kafka's
//! Java classes. The generator favors edge cases.

use bytes::Bytes;
use connect_api::java_text::java_double;
use connect_api::schema::{self, logical};
use connect_api::{Decimal, Logical, SchemaAndValue, SchemaBuilder, SchemaRef, SchemaType, Struct, Value};
use num_bigint::BigInt;

/// The names of all fields and headers. Joining two of them with any delimiter never yields a third.
pub const NAMES: [&str; 7] = ["a", "b", "c", "in", "at", "x.y", "é"];
/// Maximum nesting depth of schemas and schemaless values.
pub const DEPTH_MAX: usize = 3;

const STRINGS: [&str; 32] = [
    "",
    "",
    " ",
    "x",
    "1",
    "-7",
    "+5",
    " 7 ",
    "300",
    "1.5",
    "1d",
    "1e3",
    "0x10",
    "99999999999",
    "1483425001864",
    "true",
    "TRUE",
    "false",
    "null",
    "NaN",
    "2017-01-03",
    "20170103",
    "06:30:01",
    "14:34:54.346Z",
    "2017-01-03T06:30:01.864Z",
    "Tue, 3 Jan 2017",
    "😀é",
    "\"\\\n\u{1}",
    "\u{7f}\u{2028}/",
    "[1,2]",
    "{\"a\":1}",
    "orders",
];

/// Header strings whose inferred type is not obvious.
const LITERALS: [&str; 14] = [
    "a b",
    "a:b",
    "\\:",
    "1,000",
    ".5",
    "5.",
    "1.0",
    "1e400",
    "1e-50",
    "１２",
    "true ",
    "2017-1-3",
    "0009-99-99",
    "24:00:00.000Z",
];

/// Characters that are significant in JSON.
const JSON_CHARS: [char; 26] = [
    '{', '}', '[', ']', ',', ':', '"', '\\', '0', '1', '2', '5', '7', '9', '.', 'e', 'E', '+', '-', 't', 'f', 'n', 'u',
    'a', ' ', 'é',
];

const NUMBERS: [f64; 16] = [
    0.0,
    -0.0,
    1.5,
    -2.5,
    0.1,
    1e-5,
    1e10,
    1e20,
    -1e20,
    2e23,
    3.4e38,
    1e-40,
    f64::MAX,
    f64::NAN,
    f64::INFINITY,
    f64::NEG_INFINITY,
];

/// A seeded generator, the only source of randomness.
pub struct Random(fastrand::Rng);

impl Random {
    pub fn new(seed: u64) -> Self {
        Random(fastrand::Rng::with_seed(seed))
    }

    /// Returns `true` with a probability of `percent` percent.
    pub fn chance(&mut self, percent: u32) -> bool {
        self.0.u32(..100) < percent
    }

    pub fn below(&mut self, end: usize) -> usize {
        self.0.usize(..end)
    }

    pub fn one_of<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    /// Returns a signed integer that fits in `bits` bits, often a boundary value.
    pub fn integer(&mut self, bits: u32) -> i64 {
        let min = i64::MIN >> (64 - bits);
        let max = !min;
        match self.below(8) {
            0 => 0,
            1 => 1,
            2 => -1,
            3 => min,
            4 => max,
            5 => min + 1,
            6 => self.0.i64(..) >> (64 - bits),
            _ => self.0.i64(-100..=100),
        }
    }

    fn float(&mut self) -> f64 {
        match self.below(4) {
            0 => self.one_of(&NUMBERS),
            1 => f64::from_bits(self.0.u64(..)),
            2 => f64::from(self.0.u32(..100_000)) / 100.0,
            _ => (self.0.f64() - 0.5) * 10f64.powi(self.0.i32(-20..=20)),
        }
    }

    fn bytes(&mut self) -> Bytes {
        let length = self.one_of(&[0, 1, 2, 4, 5, 8]);
        (0..length).map(|_| self.0.u8(..)).collect()
    }

    /// Returns a schema for the given nesting depth. A top-level schema is usually a struct.
    pub fn schema(&mut self, depth: usize) -> SchemaRef {
        const FIRST_LOGICAL: usize = 9;
        const ARRAY: usize = 13;
        const MAP: usize = 14;
        const STRUCT: usize = 15;
        let kind = match depth {
            0 if self.chance(80) => STRUCT,
            DEPTH_MAX.. => self.below(ARRAY),
            _ => self.below(STRUCT + 2),
        };
        let mut builder = match kind {
            0 => SchemaBuilder::new(SchemaType::Int8),
            1 => SchemaBuilder::new(SchemaType::Int16),
            2 => SchemaBuilder::new(SchemaType::Int32),
            3 => SchemaBuilder::new(SchemaType::Int64),
            4 => SchemaBuilder::new(SchemaType::Float32),
            5 => SchemaBuilder::new(SchemaType::Float64),
            6 => SchemaBuilder::new(SchemaType::Boolean),
            7 => SchemaBuilder::new(SchemaType::String),
            8 => SchemaBuilder::new(SchemaType::Bytes),
            FIRST_LOGICAL => logical::decimal(self.one_of(&[0, 2, 5])),
            10 => logical::date(),
            11 => logical::time(),
            12 => logical::timestamp(),
            ARRAY => SchemaBuilder::array(self.schema(depth + 1)),
            MAP => {
                let keys = if self.chance(70) { schema::STRING.clone() } else { self.schema(DEPTH_MAX) };
                SchemaBuilder::map(keys, self.schema(depth + 1))
            }
            _ => self.struct_schema(depth),
        };
        if self.chance(50) {
            builder = builder.optional();
        }
        // Do not rename logical types, because the name determines their type.
        if !(FIRST_LOGICAL..ARRAY).contains(&kind) && self.chance(10) {
            builder = builder.name(self.one_of(&["n", "m", ""])).version(self.one_of(&[1, 2, -1]));
            builder = builder.doc("d").parameter("p", "v");
        }
        if kind < STRUCT && self.chance(20) {
            let default = self.value(&builder.clone().build());
            if !default.is_null() {
                builder = builder.default_value(default);
            }
        }
        builder.build()
    }

    fn struct_schema(&mut self, depth: usize) -> SchemaBuilder {
        let count = self.below(6).max(usize::from(depth == 0));
        let mut builder = SchemaBuilder::new_struct();
        for name in self.distinct_names(count) {
            builder = builder.field(name, self.schema(depth + 1));
        }
        builder
    }

    fn distinct_names(&mut self, count: usize) -> Vec<&'static str> {
        let mut names = NAMES.to_vec();
        self.0.shuffle(&mut names);
        names.truncate(count);
        names
    }

    /// Returns a value that matches `schema`. Fields with a default may be omitted.
    pub fn value(&mut self, schema: &SchemaRef) -> Value {
        if schema.is_optional() && self.chance(20) {
            return Value::Null;
        }
        if let Some(logical) = schema.logical() {
            return self.logical(logical, schema);
        }
        match schema.schema_type() {
            SchemaType::Int8 => Value::Int8(self.integer(8) as i8),
            SchemaType::Int16 => Value::Int16(self.integer(16) as i16),
            SchemaType::Int32 => Value::Int32(self.integer(32) as i32),
            SchemaType::Int64 => Value::Int64(self.integer(64)),
            SchemaType::Float32 => Value::Float32(self.float() as f32),
            SchemaType::Float64 => Value::Float64(self.float()),
            SchemaType::Boolean => Value::Boolean(self.chance(50)),
            SchemaType::String => Value::text(self.one_of(&STRINGS)),
            SchemaType::Bytes => Value::Bytes(self.bytes()),
            SchemaType::Array(Some(items)) => {
                let items: Vec<Value> = (0..self.below(4)).map(|_| self.value(items)).collect();
                items.into()
            }
            SchemaType::Map(Some(keys), Some(values)) => {
                let mut entries: Vec<(Value, Value)> = Vec::new();
                for _ in 0..self.below(4) {
                    let (key, value) = (self.value(keys), self.value(values));
                    if entries.iter().all(|(known, _)| *known != key) {
                        entries.push((key, value));
                    }
                }
                entries.into()
            }
            SchemaType::Struct(fields) => {
                let mut values = Vec::new();
                for field in fields {
                    let is_omitted = field.schema.default_value().is_some() && self.chance(20);
                    values.push(if is_omitted { Value::Null } else { self.value(&field.schema) });
                }
                Struct::from_values(schema.clone(), values).unwrap().into()
            }
            other => panic!("the generator does not support {other:?}"),
        }
    }

    fn logical(&mut self, logical: Logical, schema: &SchemaRef) -> Value {
        match logical {
            Logical::Decimal => {
                let long = BigInt::from(10).pow(30u32);
                let unscaled = [BigInt::from(0), BigInt::from(-129), long, BigInt::from(self.integer(32))];
                Decimal::new(self.one_of(&unscaled), logical::scale_of(schema).unwrap()).into()
            }
            Logical::Date => {
                let arbitrary = self.0.i32(-100_000..100_000);
                Value::Date(self.one_of(&[0, 1, -1, 17_000, -200_000, 2_932_896, arbitrary]))
            }
            Logical::Time => {
                let arbitrary = self.0.i32(0..86_400_000);
                Value::Time(self.one_of(&[0, 1, 86_399_999, arbitrary]))
            }
            Logical::Timestamp => {
                let arbitrary = self.0.i64(..) >> 20;
                Value::Timestamp(self.one_of(&[
                    0,
                    1,
                    -1,
                    86_400_000,
                    1_483_425_001_864,
                    -62_135_596_800_000,
                    arbitrary,
                ]))
            }
        }
    }

    /// Returns a schemaless value for the given nesting depth. A top-level value is usually a map.
    pub fn schemaless(&mut self, depth: usize) -> Value {
        // Kinds below 4 are maps and lists, which are not allowed at the maximum depth.
        let kind = match depth {
            0 if self.chance(80) => 0,
            DEPTH_MAX.. => 4 + self.below(14),
            _ => self.below(18),
        };
        match kind {
            0..=2 => {
                let count = self.below(6);
                let mut entries: Vec<(Value, Value)> = Vec::new();
                for name in self.distinct_names(count) {
                    let key = if self.chance(1) { Value::Int32(entries.len() as i32) } else { Value::text(name) };
                    entries.push((key, self.schemaless(depth + 1)));
                }
                entries.into()
            }
            3 => {
                let items: Vec<Value> = (0..self.below(4)).map(|_| self.schemaless(depth + 1)).collect();
                items.into()
            }
            4 => Value::Null,
            5 => Value::Boolean(self.chance(50)),
            6 => Value::Int8(self.integer(8) as i8),
            7 => Value::Int16(self.integer(16) as i16),
            8 => Value::Int32(self.integer(32) as i32),
            9 => Value::Float32(self.float() as f32),
            10 => Value::Bytes(self.bytes()),
            11 if self.chance(10) => Decimal::new(self.integer(32), 2).into(),
            12 if self.chance(10) => Value::Timestamp(self.integer(40)),
            13 => Value::Float64(self.float()),
            14 | 15 => Value::Int64(self.integer(64)),
            _ => Value::text(self.one_of(&STRINGS)),
        }
    }

    /// Returns data with this schema, or schemaless data. Occasionally returns null or uses a different schema.
    pub fn data(&mut self, schema: Option<&SchemaRef>) -> SchemaAndValue {
        let other = if self.chance(5) { Some(self.schema(1)) } else { None };
        match other.as_ref().or(schema) {
            _ if self.chance(5) => SchemaAndValue::NULL,
            Some(schema) => SchemaAndValue::new(schema.clone(), self.value(schema)),
            None => SchemaAndValue::new(None, self.schemaless(0)),
        }
    }

    /// Returns a header string for type inference, at the given nesting depth.
    pub fn literal(&mut self, depth: usize) -> String {
        match self.below(if depth < DEPTH_MAX { 16 } else { 11 }) {
            0..=3 => {
                let bits = self.one_of(&[8, 16, 32, 64]);
                self.integer(bits).to_string()
            }
            4 => java_double(self.float()),
            5..=7 => format!("\"{}\"", self.one_of(&STRINGS).replace('"', "\\\"")),
            8 => self.one_of(&LITERALS).to_owned(),
            9 | 10 => self.one_of(&STRINGS).to_owned(),
            11..=13 => {
                let items: Vec<String> = (0..self.below(4)).map(|_| self.literal(depth + 1)).collect();
                format!("[{}{}", items.join(self.one_of(&[",", " , "])), self.one_of(&["]", "]", "]", ""]))
            }
            _ => {
                let entry = |_| format!("{}:{}", self.literal(depth + 1), self.literal(depth + 1));
                let entries: Vec<String> = (0..2).map(entry).collect();
                format!("{{{}}}", entries[..self.below(3)].join(","))
            }
        }
    }

    /// Changes a few characters if `bytes` is valid UTF-8, and otherwise returns random bytes.
    pub fn corrupted(&mut self, bytes: &[u8]) -> Bytes {
        let Ok(text) = std::str::from_utf8(bytes) else { return self.bytes() };
        let mut chars: Vec<char> = text.chars().collect();
        for _ in 0..=self.below(3) {
            let (index, replacement) = (self.below(chars.len() + 1), self.one_of(&JSON_CHARS));
            match self.below(4) {
                0 => chars.insert(index, replacement),
                1 | 2 if index < chars.len() => chars[index] = replacement,
                _ => chars.truncate(index),
            }
        }
        chars.into_iter().collect::<String>().into()
    }
}
