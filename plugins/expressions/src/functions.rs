//! Lists the functions that expressions can call, and implements those that the `cel` crate lacks.

mod decimals;
pub mod hash;
mod json;
pub mod library;
pub mod pattern;
pub mod time;

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect_api::Decimal;
use sha2::{Sha256, Sha512};

use crate::budget::Budget;
use crate::convert::exact_double;
use crate::decimal;
use crate::error::{Result, fail, failure};
use crate::operators::{Comparison, find_entry};
use crate::temporal::MILLISECOND;
use crate::val::Val;

/// The cost of a call, apart from the size of its arguments.
const CALL_STEPS: usize = 10;

/// The type of a function's result, from which the schema of a new field is derived.
#[derive(Clone, Copy)]
pub enum Returns {
    Bool,
    Int,
    Double,
    String,
    Bytes,
    Timestamp,
    Duration,
    Strings,
    /// The type that its arguments have in common.
    Common,
    /// The type of its first argument.
    First,
    /// A decimal with the scale of its argument.
    Decimal,
    /// A decimal whose scale is the last argument.
    Scaled,
    /// Like `Scaled`, but a double if its first argument is one.
    Rounded,
    /// A decimal without places if its argument is a decimal, and otherwise a double.
    Whole,
    /// The fields of both arguments.
    Merged,
    Schemaless,
}

/// Returns `None` to leave a call to the function of the same name in the `cel` crate.
type Native = fn(&[Val], &Budget) -> Result<Option<Val>>;

pub struct Function {
    pub name: &'static str,
    /// The number of arguments, including the receiver.
    arity: RangeInclusive<usize>,
    pub returns: Returns,
    native: Native,
}

const fn own(name: &'static str, arity: usize, returns: Returns, native: Native) -> Function {
    Function { name, arity: arity..=arity, returns, native }
}

const fn standard(name: &'static str, arity: RangeInclusive<usize>, returns: Returns) -> Function {
    Function { name, arity, returns, native: |_, _| Ok(None) }
}

/// Each function of the `cel` crate is listed only if [`library`] bounds its cost.
static FUNCTIONS: &[Function] = &[
    own("size", 1, Returns::Int, |arguments, _| Ok(arguments[0].item_count().map(|count| Val::Int(count as i64)))),
    own("type", 1, Returns::String, |arguments, _| Ok(Some(Val::string(arguments[0].type_name())))),
    own("dyn", 1, Returns::First, |arguments, _| Ok(Some(arguments[0].clone()))),
    own("merge", 2, Returns::Merged, merge),
    // Conversions
    standard("bool", 1..=1, Returns::Bool),
    standard("bytes", 1..=1, Returns::Bytes),
    standard("duration", 1..=1, Returns::Duration),
    standard("timestamp", 1..=1, Returns::Timestamp),
    own("decimal", 1, Returns::Decimal, to_decimal),
    own("double", 1, Returns::Double, decimal_to_double),
    own("int", 1, Returns::Int, decimal_to_int),
    own("string", 1, Returns::String, to_string),
    // Strings
    own("contains", 2, Returns::Bool, |arguments, _| Ok(test_text(arguments, |text, part| text.contains(part)))),
    own("endsWith", 2, Returns::Bool, |arguments, _| Ok(test_text(arguments, |text, part| text.ends_with(part)))),
    own("startsWith", 2, Returns::Bool, |arguments, _| Ok(test_text(arguments, |text, part| text.starts_with(part)))),
    own("lower", 1, Returns::String, |arguments, _| Ok(map_text(arguments, str::to_lowercase))),
    own("upper", 1, Returns::String, |arguments, _| Ok(map_text(arguments, str::to_uppercase))),
    standard("charAt", 2..=2, Returns::String),
    standard("format", 2..=2, Returns::String),
    standard("indexOf", 2..=3, Returns::Int),
    standard("join", 1..=2, Returns::String),
    standard("lastIndexOf", 2..=3, Returns::Int),
    standard("lowerAscii", 1..=1, Returns::String),
    standard("replace", 3..=4, Returns::String),
    standard("reverse", 1..=1, Returns::First),
    standard("sort", 1..=1, Returns::First),
    standard("split", 2..=3, Returns::Strings),
    standard("substring", 2..=3, Returns::String),
    standard("trim", 1..=1, Returns::String),
    standard("upperAscii", 1..=1, Returns::String),
    // Encodings
    own("base64.decode", 1, Returns::Bytes, decode_base64),
    own("base64.encode", 1, Returns::String, |arguments, _| Ok(map_bytes(arguments, |bytes| STANDARD.encode(bytes)))),
    own("hmacSha256", 2, Returns::String, hash::hmac::<Sha256>),
    own("hmacSha512", 2, Returns::String, hash::hmac::<Sha512>),
    own("parseJson", 1, Returns::Schemaless, json::parse),
    own("sha256", 1, Returns::String, |arguments, _| Ok(map_bytes(arguments, hash::sha256))),
    own("toJson", 1, Returns::String, json::write),
    // Numbers
    own("divide", 3, Returns::Scaled, divide),
    own("round", 2, Returns::Rounded, round),
    own("math.abs", 1, Returns::Common, decimal_abs),
    own("math.greatest", 2, Returns::Common, |arguments, budget| pick(Comparison::Greater, arguments, budget)),
    own("math.least", 2, Returns::Common, |arguments, budget| pick(Comparison::Less, arguments, budget)),
    own("math.ceil", 1, Returns::Whole, whole_number),
    own("math.floor", 1, Returns::Whole, whole_number),
    own("math.round", 1, Returns::Whole, whole_number),
    standard("math.bitAnd", 2..=2, Returns::Int),
    standard("math.bitOr", 2..=2, Returns::Int),
    standard("math.isNaN", 1..=1, Returns::Bool),
    standard("math.sqrt", 1..=1, Returns::Double),
    // Times
    Function { name: "formatTime", arity: 2..=3, returns: Returns::String, native: time::format },
    Function { name: "parseTime", arity: 2..=3, returns: Returns::Timestamp, native: time::parse },
    own("fromMillis", 1, Returns::Timestamp, from_millis),
    own("now", 0, Returns::Timestamp, now),
    own("toMillis", 1, Returns::Int, to_millis),
    own("truncate", 2, Returns::First, truncate),
    standard("getDate", 1..=2, Returns::Int),
    standard("getDayOfMonth", 1..=2, Returns::Int),
    standard("getDayOfWeek", 1..=2, Returns::Int),
    standard("getDayOfYear", 1..=2, Returns::Int),
    standard("getFullYear", 1..=2, Returns::Int),
    standard("getHours", 1..=2, Returns::Int),
    standard("getMilliseconds", 1..=2, Returns::Int),
    standard("getMinutes", 1..=2, Returns::Int),
    standard("getMonth", 1..=2, Returns::Int),
    standard("getSeconds", 1..=2, Returns::Int),
];

pub fn find(name: &str, argument_count: usize) -> Result<&'static Function> {
    match FUNCTIONS.iter().find(|function| function.name == name) {
        Some(function) => check_arity(name, &function.arity, argument_count).map(|()| function),
        None => fail!("unknown function {name}, or wrong number of arguments; the manual lists all functions"),
    }
}

fn check_arity(name: &str, arity: &RangeInclusive<usize>, count: usize) -> Result<()> {
    if arity.contains(&count) {
        return Ok(());
    }

    let expected = arity.clone().map(|count| count.to_string()).collect::<Vec<_>>().join(" or ");
    fail!("the number of arguments of {name}, including the one before the dot, must be {expected}, but is {count}")
}

impl Function {
    /// Returns whether the function has a result for null, so that `.?` does not skip it.
    pub fn takes_null(&self) -> bool {
        matches!(self.name, "dyn" | "toJson" | "type")
    }

    pub fn call(&self, arguments: &[Val], budget: &Budget) -> Result<Val> {
        budget.spend(CALL_STEPS)?;
        budget.spend_bytes(arguments.iter().filter_map(Val::as_bytes).map(<[u8]>::len).sum())?;

        match (self.native)(arguments, budget).map_err(|error| error.at(self.name))? {
            Some(result) => Ok(result),
            None if arguments.iter().any(decimals::has_decimal) => decimals::call(self.name, arguments, budget),
            None => library::call(self.name, arguments, budget),
        }
    }
}

/// Returns the error for arguments that a function does not accept.
fn wrong_types<T>(name: &str, arguments: &[Val]) -> Result<T> {
    let types = arguments.iter().map(Val::type_name).collect::<Vec<_>>().join(", ");
    let remedy = match arguments.iter().position(Val::is_null) {
        Some(0) => "test for null first, or select the field with .? to get null",
        Some(_) => "test for null first",
        None => "convert the arguments",
    };
    fail!("{name} cannot be applied to ({types}); {remedy}")
}

fn test_text(arguments: &[Val], test: fn(&str, &str) -> bool) -> Option<Val> {
    Some(Val::Bool(test(arguments[0].as_str()?, arguments[1].as_str()?)))
}

fn map_text(arguments: &[Val], map: fn(&str) -> String) -> Option<Val> {
    arguments[0].as_str().map(map).map(Val::string)
}

fn map_bytes(arguments: &[Val], map: fn(&[u8]) -> String) -> Option<Val> {
    arguments[0].as_bytes().map(map).map(Val::string)
}

/// Sets the entries of the second map in the first. Nested maps are replaced, and null has no entries.
fn merge(arguments: &[Val], budget: &Budget) -> Result<Option<Val>> {
    let Some(base) = arguments[0].entries(budget)? else { return Ok(None) };
    let Some(changes) = arguments[1].entries(budget)? else {
        return Ok(arguments[1].is_null().then_some(Val::Map(base)));
    };
    budget.spend_items(2 * (base.len() + changes.len()))?;

    let mut merged = Vec::with_capacity(base.len() + changes.len());
    for (key, value) in base.iter() {
        merged.push((key.clone(), find_entry(&changes, key, budget, 0)?.unwrap_or(value).clone()));
    }

    for entry in changes.iter() {
        if find_entry(&base, &entry.0, budget, 0)?.is_none() {
            merged.push(entry.clone());
        }
    }

    Ok(Some(Val::Map(Arc::new(merged))))
}

fn decode_base64(arguments: &[Val], _: &Budget) -> Result<Option<Val>> {
    match arguments[0].as_bytes().map(|text| STANDARD.decode(text)) {
        Some(Ok(bytes)) => Ok(Some(Val::Bytes(bytes.into()))),
        Some(Err(_)) => fail!("the string is not valid Base64"),
        None => Ok(None),
    }
}

fn to_decimal(arguments: &[Val], budget: &Budget) -> Result<Option<Val>> {
    match &arguments[0] {
        Val::String(text) => Ok(Some(decimal::parse(text, budget)?.into())),
        number => Ok(Some(Val::Decimal(decimal::of(number, budget)?))),
    }
}

/// Returns the only argument if it is a decimal, which the `cel` crate does not know.
fn decimal_argument(arguments: &[Val], budget: &Budget) -> Result<Option<Arc<Decimal>>> {
    matches!(arguments, [Val::Decimal(_)]).then(|| decimal::of(&arguments[0], budget)).transpose()
}

fn decimal_to_double(arguments: &[Val], budget: &Budget) -> Result<Option<Val>> {
    Ok(decimal_argument(arguments, budget)?.map(|number| Val::Double(decimal::to_double(&number))))
}

fn decimal_to_int(arguments: &[Val], budget: &Budget) -> Result<Option<Val>> {
    let Some(number) = decimal_argument(arguments, budget)? else { return Ok(None) };
    let whole = i64::try_from(decimal::truncate(&number, budget)?).map_err(|_| failure!("integer overflow"))?;
    Ok(Some(Val::Int(whole)))
}

fn decimal_abs(arguments: &[Val], budget: &Budget) -> Result<Option<Val>> {
    let number = decimal_argument(arguments, budget)?;
    Ok(number.map(|number| Decimal::new(number.unscaled.magnitude().clone(), number.scale).into()))
}

fn to_string(arguments: &[Val], budget: &Budget) -> Result<Option<Val>> {
    match arguments {
        [text @ Val::String(_)] => Ok(Some(text.clone())),
        _ => Ok(decimal_argument(arguments, budget)?.map(|number| Val::string(number.to_plain_string()))),
    }
}

/// Lets the rounding functions accept an integer, which a JSON field holds whenever its number has no fraction.
fn whole_number(arguments: &[Val], budget: &Budget) -> Result<Option<Val>> {
    matches!(arguments, [Val::Int(_)]).then(|| exact_double(&arguments[0], budget).map(Val::Double)).transpose()
}

/// Returns the second argument if it compares this way with the first, and otherwise the first.
fn pick(comparison: Comparison, arguments: &[Val], budget: &Budget) -> Result<Option<Val>> {
    let is_second = comparison.apply(&arguments[1], &arguments[0], budget)?;
    Ok(Some(arguments[usize::from(is_second)].clone()))
}

fn rounded_quotient(left: &Val, right: &Val, digits: &Val, budget: &Budget) -> Result<Decimal> {
    let scale = if let Val::Int(digits) = digits { i16::try_from(*digits).ok() } else { None };
    let Some(scale) = scale else { return fail!("the number of digits must be a small integer") };
    decimal::divide_rounded(&*decimal::of(left, budget)?, &*decimal::of(right, budget)?, scale.into(), budget)
}

fn divide(arguments: &[Val], budget: &Budget) -> Result<Option<Val>> {
    Ok(Some(rounded_quotient(&arguments[0], &arguments[1], &arguments[2], budget)?.into()))
}

fn round(arguments: &[Val], budget: &Budget) -> Result<Option<Val>> {
    let rounded = rounded_quotient(&arguments[0], &Val::Int(1), &arguments[1], budget)?;
    Ok(Some(match arguments[0] {
        Val::Double(_) => Val::Double(decimal::to_double(&rounded)),
        _ => rounded.into(),
    }))
}

fn now(_: &[Val], _: &Budget) -> Result<Option<Val>> {
    let ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    Ok(Some(Val::Timestamp(ms as i128 * MILLISECOND)))
}

fn from_millis(arguments: &[Val], budget: &Budget) -> Result<Option<Val>> {
    let Val::Int(ms) = decimals::int_if_whole(&arguments[0], budget)? else { return Ok(None) };
    Ok(Some(Val::Timestamp(i128::from(ms) * MILLISECOND)))
}

fn to_millis(arguments: &[Val], _: &Budget) -> Result<Option<Val>> {
    let [Val::Timestamp(nanos) | Val::Duration(nanos)] = arguments else { return Ok(None) };
    let ms = i64::try_from(nanos.div_euclid(MILLISECOND)).map_err(|_| failure!("integer overflow"))?;
    Ok(Some(Val::Int(ms)))
}

fn truncate(arguments: &[Val], _: &Budget) -> Result<Option<Val>> {
    let [time, Val::Duration(unit)] = arguments else { return Ok(None) };
    if *unit <= 0 {
        return fail!("the unit must be positive");
    }

    Ok(match time {
        Val::Timestamp(nanos) => nanos.checked_sub(nanos.rem_euclid(*unit)).map(Val::Timestamp),
        Val::Duration(nanos) => nanos.checked_sub(nanos.rem_euclid(*unit)).map(Val::Duration),
        _ => None,
    })
}
