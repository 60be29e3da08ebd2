//! Implements schema resolution according to the Avro specification. It converts the bytes of a record from the
//! writer's schema, with which the record was written, to the reader's schema.
//!
//! The two schemas are compiled once into a graph of steps, which has cycles for recursive types. A mismatch becomes a
//! failing step, so it affects only the records that use the mismatched branch (alternative type) of a union, or the
//! mismatched enum symbol.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use connect_api::{ByteString, ConnectError, Decimal, Result};

use super::defaults;
use super::input::{Input, Warning, descend, with_field_name};
use super::logical_type::{LogicalType, Rescale, check_precision};
use super::matching::{Branches, has_name, match_fields};
use super::output::{END_OF_BLOCKS, put_bytes, put_count, put_long};
use super::read::Decoder;
use super::schema::{AvroType, Document, Field, Kind};
use super::write::Encoder;

/// The maximum number of steps, fields, symbols and default bytes in a resolution. The limit is needed because aliases
/// can pair each type of one schema with many types of the other.
const MAX_SIZE: usize = 2_000_000;

/// Converts records from one schema to another.
#[derive(Debug)]
pub struct Resolution {
    writer: Arc<Document>,
    root: Step,
    /// The steps for pairs of named types, which [`Step::Named`] refers to.
    named: Vec<Step>,
}

#[derive(Debug)]
enum Step {
    Null,
    Boolean,
    /// A `float`, `double` or `fixed` of this many bytes.
    Fixed(usize),
    /// `bytes` or `string`.
    Bytes,
    BytesToString,
    /// Copies an integer and converts its time unit.
    Integer {
        /// Whether the writer's type is `long` rather than `int`.
        is_long: bool,
        rescale: Rescale,
    },
    IntegerToFloat,
    IntegerToDouble,
    FloatToDouble,
    /// A decimal that must fit the reader's smaller precision. Holds the size in bytes if it is a `fixed`, and that
    /// precision.
    Decimal(Option<usize>, u32),
    /// For each of the writer's symbols, its index in the reader's enum, or the symbol as an error if it has none.
    Enum(Vec<std::result::Result<usize, ByteString>>),
    Array(Box<Step>),
    Map(Box<Step>),
    /// The writer's fields, and the source of each of the reader's fields.
    Record(Vec<(ByteString, Step)>, Vec<Source>),
    /// One step for each branch of the writer's union.
    FromUnion(Vec<Step>),
    /// Writes this branch of the reader's union.
    ToUnion(usize, Box<Step>),
    /// The step at this index of [`Resolution::named`].
    Named(usize),
    /// A value that the reader has no field for.
    Skip(Arc<AvroType>),
    /// Confluent's record for schemaless data.
    Schemaless,
    Fail(String),
}

#[derive(Debug)]
enum Source {
    /// The writer's field with this index.
    Field(usize),
    /// The encoded default.
    Default(Vec<u8>),
}

impl Resolution {
    /// Compiles the conversion. Mismatches are reported by [`Resolution::convert`].
    pub fn new(writer: &Arc<Document>, reader: &Document) -> Result<Resolution> {
        let mut compiler = Compiler { writer, reader, pairs: Vec::new(), indexes: HashMap::new(), size: 0 };
        let may_rename = true;
        let root = compiler.step(&writer.root, &reader.root, may_rename);
        // Use a work list instead of recursion, because a chain of record pairs can exceed the depth of both schemas.
        let mut named = Vec::new();
        while let Some(&(from, to)) = compiler.pairs.get(named.len()) {
            named.push(compiler.named_type_step(from, to));
            if compiler.size > MAX_SIZE {
                return Err(ConnectError::data(format!(
                    "resolving the Avro schema against the latest version takes more than {MAX_SIZE} steps; set \
                     use.latest.version=false to read records with the writer's schema"
                ))
                .with_setting("use.latest.version"));
            }
        }
        Ok(Resolution { writer: writer.clone(), root, named })
    }

    /// Converts a whole record to the standard encoding of the reader's schema.
    pub fn convert(&self, input: &mut Input) -> Result<Vec<u8>> {
        let mut out = Vec::new();
        if matches!(self.writer.root.kind, Kind::Bytes) {
            // Confluent's wire format omits the length of top-level bytes.
            let mut prefixed = Vec::new();
            put_bytes(&mut prefixed, &input.rest());
            *input = Input::new(prefixed.into());
        }
        self.run(&self.root, input, &mut out, 0)?;
        input.finish();
        Ok(out)
    }

    fn run(&self, step: &Step, input: &mut Input, out: &mut Vec<u8>, depth: usize) -> Result<()> {
        // Some steps only select another step. Follow them in a loop instead of recursively, so that they add no stack
        // frames.
        let mut step = step;
        loop {
            step = match step {
                Step::Named(index) => &self.named[*index],
                Step::FromUnion(branches) => input.branch(branches)?,
                Step::ToUnion(branch, inner) => {
                    put_count(out, *branch);
                    inner
                }
                Step::Array(items) => return self.collection(items, false, input, out, descend(depth)?),
                Step::Map(values) => return self.collection(values, true, input, out, descend(depth)?),
                Step::Record(fields, sources) => return self.record(fields, sources, input, out, descend(depth)?),
                Step::Skip(avro) => return skip(&self.writer, avro, input, depth),
                leaf => return convert_leaf(leaf, input, out),
            };
        }
    }

    fn collection(
        &self,
        step: &Step,
        has_keys: bool,
        input: &mut Input,
        out: &mut Vec<u8>,
        depth: usize,
    ) -> Result<()> {
        let mut elements = Vec::new();
        let converted = input.blocks(|input| {
            if has_keys {
                put_bytes(&mut elements, &input.length_prefixed()?);
            }
            self.run(step, input, &mut elements, depth)
        })?;
        if !converted.is_empty() {
            put_count(out, converted.len());
            out.extend_from_slice(&elements);
        }
        out.push(END_OF_BLOCKS);
        Ok(())
    }

    fn record(
        &self,
        fields: &[(ByteString, Step)],
        sources: &[Source],
        input: &mut Input,
        out: &mut Vec<u8>,
        depth: usize,
    ) -> Result<()> {
        // Fields are converted in the writer's order, and then copied in the reader's order.
        let (mut values, mut ranges) = (Vec::new(), Vec::with_capacity(fields.len()));
        for (name, step) in fields {
            let start = values.len();
            input
                .read_item(|input| self.run(step, input, &mut values, depth))
                .map_err(|error| with_field_name(name, error))?;
            ranges.push(start..values.len());
        }
        for source in sources {
            match source {
                Source::Field(index) => out.extend_from_slice(&values[ranges[*index].clone()]),
                Source::Default(bytes) => {
                    input.absent.add(bytes.len().max(1))?;
                    out.extend_from_slice(bytes);
                }
            }
        }
        Ok(())
    }
}

// Not inlined, to keep the stack frames of the recursion small.
#[inline(never)]
fn convert_leaf(step: &Step, input: &mut Input, out: &mut Vec<u8>) -> Result<()> {
    match step {
        Step::Boolean => out.push(input.boolean()?.into()),
        Step::Fixed(size) => out.extend_from_slice(&input.take(*size)?),
        Step::Bytes => put_bytes(out, &input.length_prefixed()?),
        Step::BytesToString => {
            let bytes = input.length_prefixed()?;
            if std::str::from_utf8(&bytes).is_err() {
                return Err(ConnectError::data("the bytes are not valid UTF-8, so they cannot be read as a string"));
            }
            put_bytes(out, &bytes);
        }
        Step::Integer { is_long, rescale } => {
            put_long(out, rescale.apply(if *is_long { input.long()? } else { input.int()?.into() })?);
        }
        Step::IntegerToFloat => {
            let number = promote(input, |number| f64::from(number as f32))?;
            out.extend_from_slice(&(number as f32).to_le_bytes());
        }
        Step::IntegerToDouble => out.extend_from_slice(&promote(input, |number| number as f64)?.to_le_bytes()),
        Step::FloatToDouble => out.extend_from_slice(&f64::from(f32::from_le_bytes(input.array()?)).to_le_bytes()),
        Step::Decimal(size, precision) => {
            let bytes = input.bytes_or_fixed(*size)?;
            check_precision(&Decimal::from_bytes(&bytes, 0)?, Some(*precision))?;
            if size.is_some() { out.extend_from_slice(&bytes) } else { put_bytes(out, &bytes) }
        }
        Step::Enum(symbols) => match input.symbol(symbols)? {
            Ok(index) => put_count(out, *index),
            Err(symbol) => {
                return Err(ConnectError::data(format!("the reader's enum has no symbol {symbol} and no default")));
            }
        },
        Step::Schemaless => Encoder::Schemaless.encode_record(out, &Decoder::Schemaless.read(None, input)?)?,
        Step::Fail(message) => return Err(ConnectError::data(message.as_str())),
        _ => {}
    }
    Ok(())
}

fn promote(input: &mut Input, convert: fn(i64) -> f64) -> Result<f64> {
    let number = input.long()?;
    let converted = convert(number);
    if converted as i128 != i128::from(number) {
        input.warn(Warning::RoundedInteger);
    }
    Ok(converted)
}

fn skip(document: &Document, avro: &Arc<AvroType>, input: &mut Input, depth: usize) -> Result<()> {
    let avro = if let Kind::Union(types) = &avro.kind { input.branch(types)? } else { avro };
    match &document.resolve(avro).kind {
        Kind::Array(items) => input.blocks(|input| skip(document, items, input, descend(depth)?)).map(drop),
        Kind::Map(values) => {
            let entry = |input: &mut Input| {
                input.length_prefixed()?;
                skip(document, values, input, descend(depth)?)
            };
            input.blocks(entry).map(drop)
        }
        Kind::Record(fields) => {
            for field in fields {
                input.read_item(|input| skip(document, &field.schema, input, descend(depth)?))?;
            }
            Ok(())
        }
        leaf => skip_leaf(leaf, input),
    }
}

#[inline(never)]
fn skip_leaf(kind: &Kind, input: &mut Input) -> Result<()> {
    match kind {
        Kind::Boolean => input.take(1).map(drop),
        Kind::Int | Kind::Long | Kind::Enum(..) => input.long().map(drop),
        Kind::Float => input.take(4).map(drop),
        Kind::Double => input.take(8).map(drop),
        Kind::Fixed(size) => input.take(*size).map(drop),
        Kind::Bytes | Kind::String => input.length_prefixed().map(drop),
        Kind::Schemaless => Decoder::Schemaless.read(None, input).map(drop),
        _ => Ok(()),
    }
}

struct Compiler<'a> {
    writer: &'a Document,
    reader: &'a Document,
    /// The pairs of records and of enums found so far, in the order of [`Resolution::named`].
    pairs: Vec<(&'a AvroType, &'a AvroType)>,
    indexes: HashMap<(*const AvroType, *const AvroType), usize>,
    size: usize,
}

impl<'a> Compiler<'a> {
    /// Compiles the step that converts `from` to `to`. With `may_rename`, records match even if their names differ.
    /// `may_rename` is false in a union with several non-null branches, because there the name identifies the branch.
    fn step(&mut self, from: &'a Arc<AvroType>, to: &'a Arc<AvroType>, may_rename: bool) -> Step {
        self.size += 1;
        let (from, to) = (self.writer.resolve(from), self.reader.resolve(to));
        match (&from.kind, &to.kind) {
            (Kind::Union(sources), Kind::Union(targets)) => {
                let branches = Branches::new(self.reader, targets);
                let names: HashSet<&str> = sources.iter().map(|source| source.label()).collect();
                let may_rename = non_null_branch_count(sources) == 1 && non_null_branch_count(targets) == 1;
                Step::FromUnion(sources.iter().map(|from| self.branch(from, &branches, &names, may_rename)).collect())
            }
            (Kind::Union(sources), _) => {
                let may_rename = non_null_branch_count(sources) == 1;
                let is_taken = sources.iter().any(|source| source.name.is_some() && source.name == to.name);
                let step = |from: &'a Arc<AvroType>| match &from.name {
                    Some(name) if is_taken && from.name != to.name && !to.aliases.contains(name) => mismatch(from, to),
                    _ => self.step(from, to, may_rename),
                };
                Step::FromUnion(sources.iter().map(step).collect())
            }
            (_, Kind::Union(targets)) => self.branch(
                from,
                &Branches::new(self.reader, targets),
                &HashSet::new(),
                non_null_branch_count(targets) == 1,
            ),
            (Kind::Array(from), Kind::Array(to)) => self.elements(from, to, Step::Array),
            (Kind::Map(from), Kind::Map(to)) => self.elements(from, to, Step::Map),
            (Kind::Record(_), Kind::Record(_)) if may_rename || has_name(to, from.label()) => self.named(from, to),
            (Kind::Enum(..), Kind::Enum(..)) if has_name(to, from.label()) => self.named(from, to),
            _ => primitive(from, to).unwrap_or_else(|| mismatch(from, to)),
        }
    }

    fn elements(&mut self, from: &'a Arc<AvroType>, to: &'a Arc<AvroType>, wrap: fn(Box<Step>) -> Step) -> Step {
        let may_rename = true;
        match self.step(from, to, may_rename) {
            failure @ Step::Fail(_) => failure,
            step => wrap(Box::new(step)),
        }
    }

    /// Selects the branch of the reader's union. As in Avro's Java library, a branch of the same type is preferred to
    /// an earlier one that needs a promotion.
    fn branch(&mut self, from: &'a Arc<AvroType>, to: &Branches<'a>, names: &HashSet<&str>, may_rename: bool) -> Step {
        let from = self.writer.resolve(from);
        let mut candidates = match &from.name {
            Some(name) => to.named(name, |name| names.contains(name)),
            None => to.unnamed.clone(),
        };
        if candidates.is_empty() && may_rename {
            candidates.clone_from(&to.records);
        }
        // If a branch has the same type, try no promotions, even if its logical type turns out to conflict.
        if candidates.iter().any(|index| to.types[*index].keyword() == from.keyword()) {
            candidates.retain(|index| to.types[*index].keyword() == from.keyword());
        }
        let mut failure = None;
        for index in candidates {
            match self.step(from, to.types[index], may_rename) {
                step @ Step::Fail(_) if to.types[index].keyword() == from.keyword() => failure = Some(step),
                Step::Fail(_) => {}
                step => return Step::ToUnion(index, Box::new(step)),
            }
        }
        let hint = if from.name.is_some() { " (a renamed type needs an alias)" } else { "" };
        failure.unwrap_or_else(|| {
            Step::Fail(format!("no branch of the reader's union matches the writer's {}{hint}", from.describe()))
        })
    }

    fn named(&mut self, from: &'a AvroType, to: &'a AvroType) -> Step {
        let index = *self.indexes.entry((from, to)).or_insert(self.pairs.len());
        if index == self.pairs.len() {
            self.pairs.push((from, to));
        }
        Step::Named(index)
    }

    fn named_type_step(&mut self, from: &'a AvroType, to: &'a AvroType) -> Step {
        match (&from.kind, &to.kind) {
            (Kind::Enum(sources, _), Kind::Enum(targets, default)) => {
                self.size += sources.list.len();
                let default = default.as_ref().and_then(|symbol| targets.index(symbol));
                let index = |symbol: &ByteString| targets.index(symbol).or(default).ok_or_else(|| symbol.clone());
                Step::Enum(sources.list.iter().map(index).collect())
            }
            (Kind::Record(sources), Kind::Record(targets)) => {
                self.size += sources.len() + targets.len();
                let by_name = sources.iter().map(|field| &*field.name).zip(0..).collect();
                let aliases_rename = true;
                let matched = match_fields(targets, &by_name, aliases_rename);
                // The specification requires matching names, but Avro's Java library does not check them. A record
                // that was renamed without an alias is accepted as long as it loses no field.
                if !has_name(to, from.label()) && matched.iter().flatten().count() < sources.len() {
                    return mismatch(from, to);
                }
                self.record(sources, targets, &matched).unwrap_or_else(Step::Fail)
            }
            _ => mismatch(from, to),
        }
    }

    fn record(
        &mut self,
        sources: &'a [Field],
        targets: &'a [Field],
        matched: &[Option<usize>],
    ) -> std::result::Result<Step, String> {
        let mut fields: Vec<(ByteString, Step)> =
            sources.iter().map(|field| (field.name.clone(), Step::Skip(field.schema.clone()))).collect();
        let mut field_sources = Vec::with_capacity(targets.len());
        for (target, source) in targets.iter().zip(matched) {
            if self.size > MAX_SIZE {
                break;
            }
            if let Some(index) = *source {
                let may_rename = true;
                fields[index].1 = self.step(&sources[index].schema, &target.schema, may_rename);
                field_sources.push(Source::Field(index));
                continue;
            }
            let missing_field_error =
                |reason: &str| format!("the writer's schema has no field '{}', and {reason}", target.name);
            let json = target
                .default
                .as_ref()
                .ok_or_else(|| missing_field_error("the reader's schema has no default or alias for it"))?;
            let bytes = defaults::encode(self.reader, &target.schema, json)
                .ok_or_else(|| missing_field_error("the reader's default for it is not a valid value of its type"))?;
            self.size += bytes.len();
            field_sources.push(Source::Default(bytes));
        }
        Ok(Step::Record(fields, field_sources))
    }
}

/// Returns the number of non-null branches.
fn non_null_branch_count(types: &[Arc<AvroType>]) -> usize {
    types.iter().filter(|avro| !avro.is_null()).count()
}

/// Returns the step between two leaf types, if they match.
fn primitive(from: &AvroType, to: &AvroType) -> Option<Step> {
    let (source, target) = (LogicalType::from_avro(from), LogicalType::from_avro(to));
    Some(match (&from.kind, &to.kind) {
        (Kind::Null, Kind::Null) => Step::Null,
        (Kind::Boolean, Kind::Boolean) => Step::Boolean,
        (Kind::Int, Kind::Int | Kind::Long) => {
            Step::Integer { is_long: false, rescale: Rescale::between(source, target)? }
        }
        (Kind::Long, Kind::Long) => Step::Integer { is_long: true, rescale: Rescale::between(source, target)? },
        (Kind::Int | Kind::Long, Kind::Float) => Step::IntegerToFloat,
        (Kind::Int | Kind::Long, Kind::Double) => Step::IntegerToDouble,
        (Kind::Float, Kind::Float) => Step::Fixed(4),
        (Kind::Float, Kind::Double) => Step::FloatToDouble,
        (Kind::Double, Kind::Double) => Step::Fixed(8),
        (Kind::String, Kind::String) => Step::Bytes,
        (Kind::String, Kind::Bytes) if target.is_none() => Step::Bytes,
        (Kind::Bytes, Kind::String) if source.is_none() => Step::BytesToString,
        (Kind::Bytes, Kind::Bytes) => binary_step(source, target, None)?,
        (Kind::Fixed(size), Kind::Fixed(other)) if has_name(to, from.label()) => match size == other {
            true => binary_step(source, target, Some(*size))?,
            false => {
                Step::Fail(format!("the writer's {} has {size} bytes, but the reader's has {other}", from.describe()))
            }
        },
        (Kind::Schemaless, Kind::Schemaless) => Step::Schemaless,
        _ => return None,
    })
}

/// Returns the step between two `bytes`, or two `fixed` of this size, if their logical types are compatible.
fn binary_step(source: Option<LogicalType>, target: Option<LogicalType>, size: Option<usize>) -> Option<Step> {
    match (source, target) {
        (
            Some(LogicalType::Decimal { scale, precision }),
            Some(LogicalType::Decimal { scale: to, precision: limit }),
        ) => {
            if scale != to {
                let (scale, to) = (scale?, to?);
                return Some(Step::Fail(format!(
                    "the writer's decimal has scale {scale}, but the reader's has scale {to}"
                )));
            }
            if let Some(limit) = limit.filter(|limit| precision.is_none_or(|precision| precision > *limit)) {
                return Some(Step::Decimal(size, limit));
            }
        }
        (Some(source), Some(target)) if source != target => return None,
        _ => {}
    }
    Some(size.map_or(Step::Bytes, Step::Fixed))
}

fn mismatch(from: &AvroType, to: &AvroType) -> Step {
    let is_renamed = from.keyword() == to.keyword() && from.name.is_some() && !has_name(to, from.label());
    let hint = if is_renamed { " (a renamed type needs an alias)" } else { "" };
    Step::Fail(format!("the writer's {} does not match the reader's {}{hint}", from.describe(), to.describe()))
}
